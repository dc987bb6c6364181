package manifest

import (
	"archive/tar"
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

// A backup has all keys and the hashes of all passwords, so only its owner may read it.
const (
	fileMode      = 0o600
	directoryMode = 0o700
)

// Writer writes one backup: AddGroup for each group, and then Finish. Close must follow in any
// case.
type Writer struct {
	to destination

	mu       sync.Mutex // guards what is below
	manifest Manifest
	files    map[string]*os.File
	finished bool
}

// destination is where a Writer puts its files.
type destination interface {
	// create makes an empty file.
	create(name string) (*os.File, error)
	// commit makes a backup of the files, and of the manifest's own.
	commit(m *Manifest, files map[string]*os.File, manifest []byte) error
	// discard removes what was made.
	discard(files map[string]*os.File) error
}

func newWriter(to destination) *Writer {
	return &Writer{
		to: to, files: map[string]*os.File{},
		manifest: Manifest{Kind: kind, Format: Format, Databases: 1},
	}
}

// AddGroup copies a group's RDB file from r, up to the end of r. It fails unless that is one whole
// file. It takes ID, Slots and Index of g, and returns g with the rest. Several goroutines may call
// it at once.
func (w *Writer) AddGroup(g Group, r io.Reader) (Group, error) {
	g.File = "group-" + g.ID + ".rdb"
	if !plainName.MatchString(g.File) || len(g.Slots) == 0 {
		return g, fmt.Errorf("the group %q has a bad id, or no slots", g.ID)
	}
	var has *contents
	err := w.add(g.File, func(file io.Writer) (err error) {
		has, err = readRDB(io.TeeReader(r, file), g.Slots)
		return err
	})
	if err != nil {
		return g, err
	}
	g.Keys = has.keys
	w.mu.Lock()
	defer w.mu.Unlock()
	w.manifest.Groups = append(w.manifest.Groups, g)
	w.manifest.Databases = max(w.manifest.Databases, has.databases)
	return g, nil
}

// add makes a file of what fill writes.
func (w *Writer) add(name string, fill func(io.Writer) error) error {
	file, err := w.create(name)
	if err != nil {
		return err
	}
	sum := sha256.New()
	if err := fill(io.MultiWriter(file, sum)); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	size, err := file.Seek(0, io.SeekCurrent)
	if err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.manifest.Files = append(w.manifest.Files, File{name, size, hex.EncodeToString(sum.Sum(nil))})
	return nil
}

func (w *Writer) create(name string) (*os.File, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.files[name] != nil {
		return nil, fmt.Errorf("the backup has a file %s already", name)
	}
	file, err := w.to.create(name)
	if err == nil {
		w.files[name] = file
	}
	return file, err
}

func (w *Writer) addBytes(name string, data []byte) error {
	return w.add(name, func(file io.Writer) error {
		_, err := file.Write(data)
		return err
	})
}

// Cluster is what a backup holds besides its groups.
type Cluster struct {
	Time      time.Time // of the moment that the backup shows
	ID        string
	Release   string
	Users     []*slotmap.User
	Functions []string // the codes of the libraries
}

// Finish writes the users, the functions, and last the manifest, which it returns. It fails if an
// AddGroup has failed, or if two groups have the same slot.
func (w *Writer) Finish(c Cluster) (*Manifest, error) {
	if err := w.addBytes(FunctionsFile, encodeFunctions(c.Functions)); err != nil {
		return nil, err
	}
	if err := w.addBytes(UsersFile, encodeUsers(c.Users)); err != nil {
		return nil, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	m := &w.manifest
	if len(m.Files) != len(w.files) {
		return nil, errors.New("a file of the backup is not whole")
	}
	m.Time, m.ClusterID, m.Release = c.Time.UTC(), c.ID, c.Release
	slices.SortFunc(m.Files, func(a, b File) int { return cmp.Compare(a.Name, b.Name) })
	slices.SortFunc(m.Groups, func(a, b Group) int {
		return cmp.Compare(a.Slots[0].Start, b.Slots[0].Start)
	})
	if err := m.check(); err != nil {
		return nil, fmt.Errorf("%s: %w", ManifestFile, err)
	}
	data, err := m.encode()
	if err != nil {
		return nil, err
	}
	if err := w.to.commit(m, w.files, data); err != nil {
		return nil, err
	}
	w.finished = true
	return m, nil
}

// Close closes the files. Unless Finish has succeeded it removes all that the Writer has made, so
// that another one can begin at the same place. No AddGroup may be running.
func (w *Writer) Close() (err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, file := range w.files {
		err = errors.Join(err, file.Close())
	}
	if !w.finished {
		err = errors.Join(err, w.to.discard(w.files))
	}
	w.files, w.finished = nil, true
	return err
}

// unfinishedFile becomes the manifest. It is made first, which keeps a second Writer out.
const unfinishedFile = "unfinished"

// directory is the destination of CreateDirectory.
type directory struct {
	path     string
	made     []string // the directories that did not exist, the innermost first
	manifest *os.File
}

// CreateDirectory begins a backup in a directory that is empty, or does not exist yet.
func CreateDirectory(path string) (*Writer, error) {
	d := &directory{path: filepath.Clean(path)}
	entries, err := os.ReadDir(path)
	switch {
	case errors.Is(err, fs.ErrNotExist) && path != "":
		err = d.make(d.path)
	case err == nil && len(entries) > 0:
		err = fmt.Errorf("%s is not empty (it has %q): a backup needs a new or empty directory",
			path, entries[0].Name())
	}
	if err == nil {
		d.manifest, err = d.create(unfinishedFile)
	}
	if err != nil {
		return nil, errors.Join(err, d.discard(nil))
	}
	return newWriter(d), nil
}

// make is os.MkdirAll that notes what it has made.
func (d *directory) make(path string) error {
	err := os.Mkdir(path, directoryMode)
	if parent := filepath.Dir(path); errors.Is(err, fs.ErrNotExist) && parent != path {
		if err = d.make(parent); err == nil {
			err = os.Mkdir(path, directoryMode)
		}
	}
	if err == nil {
		d.made = slices.Insert(d.made, 0, path)
	}
	return err
}

func (d *directory) create(name string) (*os.File, error) {
	return os.OpenFile(filepath.Join(d.path, name), os.O_WRONLY|os.O_CREATE|os.O_EXCL, fileMode)
}

func (d *directory) commit(_ *Manifest, files map[string]*os.File, manifest []byte) error {
	for _, file := range files {
		if err := file.Sync(); err != nil {
			return err
		}
	}
	if _, err := d.manifest.Write(manifest); err != nil {
		return err
	}
	if err := errors.Join(d.manifest.Sync(), d.manifest.Close(), syncDirectory(d.path)); err != nil {
		return err
	}
	if err := os.Rename(d.manifest.Name(), filepath.Join(d.path, ManifestFile)); err != nil {
		return err
	}
	err := syncDirectory(d.path)
	for _, made := range d.made {
		err = errors.Join(err, syncDirectory(filepath.Dir(made)))
	}
	return err
}

func syncDirectory(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

func (d *directory) discard(files map[string]*os.File) (err error) {
	var paths []string
	if d.manifest != nil {
		_ = d.manifest.Close() // commit may have closed it
		paths = append(paths, filepath.Join(d.path, ManifestFile), d.manifest.Name())
	}
	for _, file := range files {
		paths = append(paths, file.Name())
	}
	for _, path := range append(paths, d.made...) {
		if removed := os.Remove(path); !errors.Is(removed, fs.ErrNotExist) {
			err = errors.Join(err, removed)
		}
	}
	return err
}

// stream is the destination of CreateTar.
type stream struct{ out io.Writer }

// CreateTar begins a backup that Finish writes to out as a tar file; before that, nothing is
// written there. A tar file has the size of each file before its bytes, so the files wait in the
// directory for temporary files, which needs room for the backup.
func CreateTar(out io.Writer) *Writer { return newWriter(stream{out}) }

func (stream) create(string) (*os.File, error)   { return temporaryFile() }
func (stream) discard(map[string]*os.File) error { return nil }

func (s stream) commit(m *Manifest, files map[string]*os.File, manifest []byte) error {
	out := tar.NewWriter(s.out)
	put := func(name string, size int64, from io.ReaderAt) error {
		err := out.WriteHeader(&tar.Header{Name: name, Size: size, Mode: fileMode, ModTime: m.Time})
		if err == nil {
			_, err = io.Copy(out, io.NewSectionReader(from, 0, size))
		}
		return err
	}
	for _, f := range m.Files {
		if err := put(f.Name, f.Size, files[f.Name]); err != nil {
			return err
		}
	}
	if err := put(ManifestFile, int64(len(manifest)), bytes.NewReader(manifest)); err != nil {
		return err
	}
	return out.Close()
}

// temporaryFile returns a file without a name: nothing stays behind, however the program ends.
func temporaryFile() (*os.File, error) {
	file, err := os.CreateTemp("", "redoubt-backup-")
	if err != nil {
		return nil, fmt.Errorf("%w: set TMPDIR to a directory with room for the backup", err)
	}
	if err := os.Remove(file.Name()); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}
