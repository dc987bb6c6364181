package manifest

import (
	"archive/tar"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"

	"github.com/redoubtdb/redoubt/slotmap"
)

// What can be wrong with a file of a backup. The errors of this package wrap them, with its name.
var (
	// ErrMissing is returned when the manifest, or a file that it lists, is not there.
	ErrMissing = errors.New("it is missing")
	// ErrChanged is returned when a file's size or checksum is not that in the manifest.
	ErrChanged = errors.New("it was changed or damaged after the backup was written")
	// ErrForeign is returned for a file that the manifest does not list.
	ErrForeign = errors.New("it is no part of the backup")
	// ErrCutShort is returned when a tar file ends too early.
	ErrCutShort = errors.New("the tar file is cut short")
)

// Backup is an open backup whose manifest is sound, and which has exactly the files that the
// manifest lists, in their sizes. Verify checks what is in them.
type Backup struct {
	Manifest
	Users     []*slotmap.User // set by Verify
	Functions []string        // the codes of the libraries; set by Verify

	files  map[string]*io.SectionReader
	opened []*os.File
}

// Open opens a backup's directory or tar file.
func Open(ctx context.Context, name string) (*Backup, error) {
	file, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	info, err := file.Stat()
	switch {
	case err != nil:
		return nil, errors.Join(err, file.Close())
	case info.IsDir():
		return open(file, (*Backup).listDirectory)
	case info.Mode().IsRegular():
		return open(file, (*Backup).listTar)
	}
	defer file.Close()
	return OpenStream(ctx, file) // a named pipe
}

// OpenStream opens a tar file that can be read only once, by copying it to a temporary file.
func OpenStream(ctx context.Context, r io.Reader) (*Backup, error) {
	file, err := temporaryFile()
	if err != nil {
		return nil, err
	}
	copied := make(chan error, 1)
	go func() { // a read of a pipe cannot be interrupted; the next write fails
		_, err := io.Copy(file, struct{ io.Reader }{r})
		copied <- err
	}()
	select {
	case err = <-copied:
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	if err != nil {
		file.Close()
		return nil, fmt.Errorf("copying the backup to a temporary file in TMPDIR: %w", err)
	}
	return open(file, (*Backup).listTar)
}

// IsBackup reports whether there is a directory with a manifest at dir.
func IsBackup(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, ManifestFile))
	return err == nil
}

// open makes a Backup of the files that list finds in from, and takes over closing from.
func open(from *os.File, list func(*Backup, *os.File) error) (*Backup, error) {
	b := &Backup{files: map[string]*io.SectionReader{}, opened: []*os.File{from}}
	err := list(b, from)
	if err == nil {
		err = b.readManifest()
	}
	if err != nil {
		b.Close()
		return nil, err
	}
	return b, nil
}

// Close closes the backup's files.
func (b *Backup) Close() {
	for _, file := range b.opened {
		file.Close()
	}
}

// Reader returns a new reader of a file that the manifest lists.
func (b *Backup) Reader(name string) *io.SectionReader {
	return io.NewSectionReader(b.files[name], 0, b.files[name].Size())
}

func fault(name string, err error) error { return fmt.Errorf("file %q: %w", name, err) }

var errNoManifest = fmt.Errorf("%w, so this is no backup, or one that was not finished", ErrMissing)

func (b *Backup) listDirectory(dir *os.File) error {
	if !IsBackup(dir.Name()) {
		return fault(ManifestFile, errNoManifest)
	}
	entries, err := dir.ReadDir(maxFiles + 1) // with one more, some file is foreign
	if err != nil {
		return err
	}
	for _, entry := range entries {
		if !entry.Type().IsRegular() {
			return fault(entry.Name(), fmt.Errorf("%w, which has only regular files", ErrForeign))
		}
		file, err := os.Open(filepath.Join(dir.Name(), entry.Name()))
		if err != nil {
			return err
		}
		b.opened = append(b.opened, file)
		info, err := file.Stat()
		if err != nil {
			return err
		}
		b.files[entry.Name()] = io.NewSectionReader(file, 0, info.Size())
	}
	return nil
}

// tarEndBytes is the size of the zeros that end a tar file. archive/tar does not insist on them.
const tarEndBytes = 1024

// listTar notes where the files are; it unpacks nothing. They may be in one directory of any name,
// as when somebody has packed a backup's directory.
func (b *Backup) listTar(file *os.File) error {
	info, err := file.Stat()
	if err != nil {
		return err
	}
	whole := io.NewSectionReader(file, 0, info.Size())
	var dir string
	var end int64 // of the last file
	for in := tar.NewReader(whole); ; {
		h, err := in.Next()
		at, _ := whole.Seek(0, io.SeekCurrent)
		switch {
		case err == io.EOF && at-end >= tarEndBytes:
			return nil
		case info.Size() == 0:
			return errors.New("it is empty")
		case err != nil && end == 0:
			return errors.New("it is neither a backup's directory nor a whole tar file: " +
				"decompress a compressed one first, and load an RDB file with import")
		case err == io.EOF, errors.Is(err, io.ErrUnexpectedEOF):
			return ErrCutShort
		case err != nil:
			return fmt.Errorf("the tar file is damaged: %w", err)
		case h.Typeflag == tar.TypeDir:
			continue
		case h.Size > info.Size()-at:
			return fault(h.Name, ErrCutShort)
		}
		within, name := path.Split(path.Clean(h.Name))
		if len(b.files) == 0 {
			dir = within
		}
		if h.Typeflag != tar.TypeReg || !filepath.IsLocal(h.Name) || within != dir ||
			b.files[name] != nil || len(b.files) == maxFiles {
			return fault(h.Name, ErrForeign)
		}
		b.files[name], end = io.NewSectionReader(file, at, h.Size), at+h.Size
	}
}

// readManifest reads the manifest, and compares its list with the files that are there.
func (b *Backup) readManifest() error {
	if b.files[ManifestFile] == nil {
		return fault(ManifestFile, errNoManifest)
	}
	data, err := io.ReadAll(io.LimitReader(b.Reader(ManifestFile), maxManifestBytes))
	if err != nil {
		return fault(ManifestFile, err)
	}
	m, err := decode(data)
	if err != nil {
		return fault(ManifestFile, err)
	}
	b.Manifest = *m
	listed := map[string]bool{ManifestFile: true}
	for _, f := range m.Files {
		listed[f.Name] = true
		switch file := b.files[f.Name]; {
		case file == nil:
			return fault(f.Name, ErrMissing)
		case file.Size() != f.Size:
			return fault(f.Name,
				fmt.Errorf("%w: it has %d bytes, and had %d", ErrChanged, file.Size(), f.Size))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(b.files)) {
		if !listed[name] {
			return fault(name, fmt.Errorf("%w: move it away", ErrForeign))
		}
	}
	return nil
}

// Verify reads all files once. It checks their checksums, that they can be parsed, and that each
// group has as many keys as the manifest says. It tells progress how many bytes it has read.
func (b *Backup) Verify(ctx context.Context, progress func(done int64)) error {
	w := &watched{ctx: ctx, progress: progress}
	for _, f := range b.Files {
		sum := sha256.New()
		w.r = b.Reader(f.Name)
		in := io.TeeReader(w, sum)
		parsed := b.parse(f.Name, in)
		if _, err := io.Copy(io.Discard, in); err != nil {
			return fault(f.Name, err)
		}
		if hex.EncodeToString(sum.Sum(nil)) != f.SHA256 {
			return fault(f.Name, fmt.Errorf("%w: its SHA-256 is not the manifest's", ErrChanged))
		}
		if parsed != nil {
			return fault(f.Name, parsed)
		}
	}
	return nil
}

func (b *Backup) parse(name string, in io.Reader) error {
	switch name {
	case UsersFile:
		data, err := io.ReadAll(in)
		if err == nil {
			b.Users, err = decodeUsers(data)
		}
		return err
	case FunctionsFile:
		has, err := readRDB(in, nil)
		b.Functions = has.functions
		return err
	}
	g := b.Groups[slices.IndexFunc(b.Groups, func(g Group) bool { return g.File == name })]
	has, err := readRDB(in, g.Slots)
	if err == nil && (has.keys != g.Keys || has.databases > b.Databases) {
		err = fmt.Errorf("it has %d keys and needs %d databases, but the manifest says %d and %d",
			has.keys, has.databases, g.Keys, b.Databases)
	}
	return err
}

// watched counts the bytes that are read, and ends with its context.
type watched struct {
	ctx      context.Context
	r        io.Reader
	done     int64
	progress func(done int64)
}

func (w *watched) Read(p []byte) (int, error) {
	if w.ctx.Err() != nil {
		return 0, context.Cause(w.ctx)
	}
	n, err := w.r.Read(p)
	w.done += int64(n)
	w.progress(w.done)
	return n, err
}
