package aof

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/redoubtdb/redoubt/resp"
)

// A redis-server keeps its data in an RDB file, in an append-only file, or in both. Up to Redis 6.2
// the append-only file is one file: commands, perhaps with a snapshot in front. Since 7.0 it is a
// directory, whose manifest lists a base and then the files with the later commands:
//
//	file appendonly.aof.2.base.rdb seq 2 type b
//	file appendonly.aof.2.incr.aof seq 2 type i

const (
	manifestSuffix   = ".manifest"
	maxManifestBytes = 1 << 20
	tempPrefix       = "temp-" // of what a server has not finished writing
)

// Data are the files from which a server loads its keys.
type Data struct {
	Path   string   // of the manifest, or of the only file
	Files  []string // in the order of loading
	IsDump bool     // it is known to be an RDB file, so no commands may follow
}

// Names are the directives that say where a server's files are, relative to its dir.
type Names struct{ Dump, AppendFile, AppendDir string }

// IsManifest reports whether a path is named like a manifest.
func IsManifest(path string) bool { return strings.HasSuffix(path, manifestSuffix) }

// BeginsWithCommand reports whether a file begins like an append-only file without a snapshot.
func BeginsWithCommand(file io.ReaderAt) bool {
	var first [1]byte
	n, _ := file.ReadAt(first[:], 0)
	return n == 1 && (first[0] == '*' || first[0] == '#')
}

// Open returns the data of a manifest, or of a single file.
func Open(path string) (*Data, error) {
	if !IsManifest(path) {
		return &Data{Path: path, Files: []string{path}}, nil
	}
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	text, err := io.ReadAll(io.LimitReader(file, maxManifestBytes+1))
	if err != nil {
		return nil, err
	}
	names, err := parseManifest(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	d := &Data{Path: path}
	for _, name := range names {
		listed := filepath.Join(filepath.Dir(path), name)
		// A server that moves its single file into the directory writes the manifest first.
		former := filepath.Join(filepath.Dir(path), "..", name)
		if !exists(listed) && name+manifestSuffix == filepath.Base(path) && exists(former) {
			listed = former
		}
		if !exists(listed) {
			return nil, fmt.Errorf("%s lists %q, which is missing", path, name)
		}
		d.Files = append(d.Files, listed)
	}
	return d, nil
}

// exists reports whether there may be a file: whoever opens one learns what else is wrong.
func exists(path string) bool {
	_, err := os.Stat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// parseManifest returns the names of the files to load, in order.
func parseManifest(text []byte) (names []string, err error) {
	if len(text) > maxManifestBytes {
		return nil, errors.New("it is too long for a manifest")
	}
	number, hasBase, lastSeq := 0, false, int64(0)
	for line := range bytes.Lines(text) {
		if number++; line[0] == '#' {
			continue
		}
		e, err := parseEntry(line)
		switch {
		case err != nil:
		case e.kind == 'b' && hasBase:
			err = errors.New("a second base")
		case e.kind == 'b':
			names, hasBase = slices.Insert(names, 0, e.name), true
		case e.kind == 'i' && e.seq <= lastSeq:
			err = errors.New("the files are out of order")
		case e.kind == 'i':
			names, lastSeq = append(names, e.name), e.seq
		case e.kind != 'h': // history, which the server was about to delete
			err = fmt.Errorf("unknown type %q", e.kind)
		}
		if err != nil {
			return nil, fmt.Errorf("line %d: %w: %w", number, ErrCorrupt, err)
		}
	}
	if len(names) == 0 {
		return nil, fmt.Errorf("%w: it lists no file", ErrCorrupt)
	}
	return names, nil
}

// entry is a line of a manifest.
type entry struct {
	name string
	seq  int64
	kind byte
}

// parseEntry reads pairs of words. Like redis-server, it passes over those that it does not know.
func parseEntry(line []byte) (e entry, err error) {
	if !bytes.HasSuffix(line, []byte("\n")) {
		return e, errors.New("it is cut short")
	}
	words, ok := resp.SplitWords(nil, bytes.TrimSpace(line))
	for i := 0; i+1 < len(words); i += 2 {
		switch key, value := words[i], words[i+1]; {
		case is(key, "file"):
			e.name = string(value)
		case is(key, "seq"):
			e.seq, _ = strconv.ParseInt(string(value), 10, 64)
		case is(key, "type") && len(value) > 0:
			e.kind = value[0]
		}
	}
	switch {
	case !ok || len(words)%2 != 0 || e.name == "" || e.seq == 0 || e.kind == 0:
		return e, errors.New("it needs file, seq and type, each with a value")
	case strings.ContainsAny(e.name, `/\`):
		return e, fmt.Errorf("%q is a path, and no name", e.name)
	}
	return e, nil
}

// OfServer returns the paths that Open takes for the RDB file and for the append-only file of a
// server with these names. Each is "" if it is not there.
func OfServer(dir string, n Names) (dump, appendOnly string) {
	first := func(paths ...string) string {
		if i := slices.IndexFunc(paths, exists); i >= 0 {
			return paths[i]
		}
		return ""
	}
	if n.Dump != "" {
		dump = first(filepath.Join(dir, n.Dump))
	}
	return dump, first(filepath.Join(dir, n.AppendDir, n.AppendFile+manifestSuffix),
		filepath.Join(dir, n.AppendFile))
}

// IsOnlyManifest reports whether path is a manifest, and the only one in its directory.
func IsOnlyManifest(path string) bool {
	return IsManifest(path) && len(find(filepath.Dir(path), "*"+manifestSuffix)) == 1
}

// InDirectory is OfServer for a server's dir, or its appenddirname, when the names are not known.
// It goes by their endings, and fails if there are several files of a kind.
func InDirectory(dir string) (dump, appendOnly string, err error) {
	dumps, appendOnlys := find(dir, "*.rdb"), find(dir, "*"+manifestSuffix)
	if len(appendOnlys) > 0 {
		dumps = nil // they are bases
	} else {
		appendOnlys = find(dir, "*/*"+manifestSuffix)
		for _, single := range find(dir, "*.aof") {
			if !slices.ContainsFunc(appendOnlys, func(manifest string) bool { // that one counts
				return filepath.Base(manifest) == filepath.Base(single)+manifestSuffix
			}) {
				appendOnlys = append(appendOnlys, single)
			}
		}
	}
	if len(dumps) > 1 || len(appendOnlys) > 1 {
		return "", "", fmt.Errorf("%s has several files that a server may have used: "+
			"name those to load, of %q", dir, append(dumps, appendOnlys...))
	}
	if parts := slices.Concat(find(dir, "*.incr.aof"), find(dir, "*/*.incr.aof")); len(parts) > 0 &&
		!slices.ContainsFunc(appendOnlys, IsManifest) {
		return "", "", fmt.Errorf("%s is a part of an append-only file whose manifest is missing",
			parts[0])
	}
	return strings.Join(dumps, ""), strings.Join(appendOnlys, ""), nil
}

// ManifestOf returns the manifest beside a file that lists it with others, or "".
func ManifestOf(path string) string {
	for _, manifest := range find(filepath.Dir(path), "*"+manifestSuffix) {
		d, err := Open(manifest)
		if err == nil && len(d.Files) > 1 && slices.Contains(d.Files, filepath.Clean(path)) {
			return manifest
		}
	}
	return ""
}

// find returns the finished files in dir that match a pattern.
func find(dir, pattern string) (paths []string) {
	matches, _ := fs.Glob(os.DirFS(dir), pattern) // it fails only for a malformed pattern
	for _, match := range matches {
		if !strings.HasPrefix(filepath.Base(match), tempPrefix) {
			paths = append(paths, filepath.Join(dir, match))
		}
	}
	return paths
}
