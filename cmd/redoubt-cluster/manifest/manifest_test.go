package manifest

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/redoubtdb/redoubt/persistence/rdb"
	"github.com/redoubtdb/redoubt/slotmap"
)

var (
	low     = Group{ID: "low", Slots: Slots{{Start: 0, End: 8191}}, Index: 7}
	high    = Group{ID: "high", Slots: Slots{{Start: 8192, End: 16383}}, Index: 9}
	cluster = Cluster{
		Time: time.Date(2027, 1, 2, 3, 4, 5, 0, time.UTC), ID: "c1", Release: "0.3.0",
		Users:     []*slotmap.User{{Name: "app\xff", Rules: "on ~a\u00a0b (+get ~c)"}},
		Functions: []string{"#!lua name=l\n\xff"},
	}
)

// keys returns an RDB file with the keys a and d of high, and b and c of low; d is in database 5.
func keys() []byte {
	var file bytes.Buffer
	w := rdb.NewWriter(&file)
	w.Header(rdb.Version)
	for _, key := range []string{"a", "b", "c", "d"} {
		if key == "d" {
			w.SelectDB(5)
		}
		w.Begin(rdb.String, []byte(key), 1)
		w.Element(rdb.Element{A: []byte("value")})
	}
	_ = w.Footer()
	return file.Bytes()
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func write(t testing.TB, w *Writer) *Manifest {
	t.Helper()
	for _, g := range []Group{high, low} {
		_, err := w.AddGroup(g, bytes.NewReader(keys()))
		check(t, err)
	}
	m, err := w.Finish(cluster)
	check(t, errors.Join(err, w.Close()))
	return m
}

func newDirectory(t testing.TB) (string, *Manifest) {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "new", "backup")
	w, err := CreateDirectory(dir)
	check(t, err)
	return dir, write(t, w)
}

func newTar(t testing.TB) []byte {
	var out bytes.Buffer
	write(t, CreateTar(&out))
	return out.Bytes()
}

// verified verifies and closes a backup that was just opened.
func verified(b *Backup, err error) (*Backup, error) {
	if err != nil {
		return nil, err
	}
	defer b.Close()
	return b, b.Verify(context.Background(), func(int64) {})
}

func filesOf(t testing.TB, dir string) map[string][]byte {
	entries, err := os.ReadDir(dir)
	check(t, err)
	files := map[string][]byte{}
	for _, entry := range entries {
		files[entry.Name()], err = os.ReadFile(filepath.Join(dir, entry.Name()))
		check(t, err)
	}
	return files
}

// pack returns a tar file of files, whose names get a prefix.
func pack(t testing.TB, prefix string, files map[string][]byte) io.Reader {
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	if prefix != "" {
		check(t, w.WriteHeader(&tar.Header{Name: prefix, Typeflag: tar.TypeDir}))
	}
	for _, name := range slices.Sorted(maps.Keys(files)) {
		check(t, w.WriteHeader(&tar.Header{Name: prefix + name, Size: int64(len(files[name]))}))
		_, err := w.Write(files[name])
		check(t, err)
	}
	check(t, w.Close())
	return &out
}

func TestWhatIsWrittenIsRead(t *testing.T) {
	dir, want := newDirectory(t)
	if want.Keys() != 4 || want.Databases != 6 || want.Groups[0].ID != "low" {
		t.Errorf("the manifest is %+v", want)
	}
	file := filepath.Join(t.TempDir(), "backup.tar")
	check(t, os.WriteFile(file, newTar(t), 0o600))
	ctx, files := t.Context(), filesOf(t, dir)
	for name, open := range map[string]func() (*Backup, error){
		"directory":      func() (*Backup, error) { return Open(ctx, dir) },
		"tar file":       func() (*Backup, error) { return Open(ctx, file) },
		"stream":         func() (*Backup, error) { return OpenStream(ctx, bytes.NewReader(newTar(t))) },
		"tar -C dir .":   func() (*Backup, error) { return OpenStream(ctx, pack(t, "./", files)) },
		"tar of the dir": func() (*Backup, error) { return OpenStream(ctx, pack(t, "a/b/", files)) },
	} {
		b, err := verified(open())
		if err != nil {
			t.Errorf("%s: %v", name, err)
		} else if !reflect.DeepEqual(&b.Manifest, want) || !reflect.DeepEqual(b.Users, cluster.Users) ||
			!slices.Equal(b.Functions, cluster.Functions) {
			t.Errorf("%s: %+v", name, b)
		}
	}
}

// A stream has the files of a directory, the manifest last, and nobody else may read either.
func TestStreamIsADirectory(t *testing.T) {
	dir, _ := newDirectory(t)
	files, last := filesOf(t, dir), ""
	for in := tar.NewReader(bytes.NewReader(newTar(t))); len(files) > 0; delete(files, last) {
		h, err := in.Next()
		check(t, err)
		last = h.Name
		data, _ := io.ReadAll(in)
		info, err := os.Stat(filepath.Join(dir, h.Name))
		check(t, err)
		if !bytes.Equal(data, files[h.Name]) || h.Mode != 0o600 || info.Mode().Perm() != 0o600 {
			t.Errorf("%s differs, or has the modes %o and %v", h.Name, h.Mode, info.Mode())
		}
	}
	if info, _ := os.Stat(dir); last != ManifestFile || info.Mode().Perm() != 0o700 {
		t.Errorf("the last file is %s, and the directory has the mode %v", last, info.Mode())
	}
}

func TestStreamThatIsCutShort(t *testing.T) {
	whole := newTar(t)
	for size := range whole {
		if size%512 > 1 && size%512 < 511 && size%61 != 0 { // around each block's end, and a few more
			continue
		}
		_, err := verified(OpenStream(t.Context(), bytes.NewReader(whole[:size])))
		if err == nil || size >= 512 && !errors.Is(err, ErrCutShort) {
			t.Errorf("%d of %d bytes: %v", size, len(whole), err)
		}
	}
}

// Each fault is found in a directory and in a tar file, and the error names the file.
func TestFaults(t *testing.T) {
	type files = map[string][]byte
	const group = "group-low.rdb"
	dir, _ := newDirectory(t)
	replace := func(name, old, text string) func(files) {
		return func(f files) { f[name] = bytes.Replace(f[name], []byte(old), []byte(text), 1) }
	}
	// rewrite changes the manifest as a program would that knows its checksum.
	rewrite := func(change func(*Manifest, files)) func(files) {
		return func(f files) {
			m, err := decode(f[ManifestFile])
			check(t, err)
			change(m, f)
			f[ManifestFile], _ = m.encode()
		}
	}
	for _, c := range []struct {
		change     func(files)
		file, want string
	}{
		{func(f files) { delete(f, group) }, group, "is missing"},
		{func(f files) { delete(f, UsersFile) }, UsersFile, "is missing"},
		{func(f files) { delete(f, ManifestFile) }, ManifestFile, "not finished"},
		{func(f files) { f["notes.txt"] = nil }, "notes.txt", "no part of the backup"},
		{func(f files) { f[group] = f[group][:20] }, group, "it has 20 bytes"},
		{replace(group, "value", "Value"), group, "its SHA-256 is not"},
		{replace(UsersFile, "~c", "~*"), UsersFile, "its SHA-256 is not"},
		{replace(FunctionsFile, "name=l", "name=m"), FunctionsFile, "its SHA-256 is not"},
		{replace(ManifestFile, "0-8191", "0-8190"), ManifestFile, "was changed"},
		{replace(ManifestFile, `"format": 1`, `"format": 2`), ManifestFile, "use a newer"},
		{func(f files) { f[ManifestFile] = []byte(`{"name":"app"}`) }, ManifestFile, "not of a backup"},
		{func(f files) { f[ManifestFile] = f[ManifestFile][:99] }, ManifestFile, "damaged"},
		{rewrite(func(m *Manifest, _ files) { m.Files[1].Name = "../x" }), ManifestFile, `"../x"`},
		{rewrite(func(m *Manifest, _ files) { m.Groups[0].File = "/x" }), ManifestFile, "no checksum"},
		{rewrite(func(m *Manifest, _ files) { m.Groups = m.Groups[1:] }), ManifestFile, "no group"},
		{rewrite(func(m *Manifest, _ files) { m.Groups[1].Slots = low.Slots }), ManifestFile, "twice"},
		{rewrite(func(m *Manifest, _ files) { m.Groups[0].Keys++ }), group, "it has 2 keys"},
		{rewrite(func(m *Manifest, f files) {
			replace(group, "value", "Value")(f)
			m.Files[2].SHA256 = sumOf(f[group])
		}), group, "checksum does not match"},
	} {
		f, changed := filesOf(t, dir), t.TempDir()
		c.change(f)
		for name, data := range f {
			check(t, os.WriteFile(filepath.Join(changed, name), data, 0o600))
		}
		_, inDirectory := verified(Open(t.Context(), changed))
		_, inTar := verified(OpenStream(t.Context(), pack(t, "", f)))
		for _, err := range []error{inDirectory, inTar} {
			text := fmt.Sprint(err)
			if !strings.HasPrefix(text, fmt.Sprintf("file %q", c.file)) || !strings.Contains(text, c.want) {
				t.Errorf("want %q of %s, got %v", c.want, c.file, err)
			}
		}
	}
}

func TestNamesThatLeadElsewhere(t *testing.T) {
	dir, _ := newDirectory(t)
	for _, prefix := range []string{"../", "/"} {
		_, err := verified(OpenStream(t.Context(), pack(t, prefix, filesOf(t, dir))))
		if !errors.Is(err, ErrForeign) {
			t.Errorf("names that begin with %s: %v", prefix, err)
		}
	}
	users, moved := filepath.Join(dir, UsersFile), filepath.Join(t.TempDir(), UsersFile)
	check(t, errors.Join(os.Rename(users, moved), os.Symlink(moved, users)))
	if _, err := verified(Open(t.Context(), dir)); !errors.Is(err, ErrForeign) {
		t.Errorf("a symbolic link: %v", err)
	}
}

func TestDirectoryInUse(t *testing.T) {
	full, _ := newDirectory(t)
	begun := t.TempDir()
	w, err := CreateDirectory(begun)
	check(t, err)
	defer w.Close()
	for _, dir := range []string{full, begun} {
		before := filesOf(t, dir)
		if _, err := CreateDirectory(dir); !strings.Contains(fmt.Sprint(err), "is not empty") {
			t.Errorf("the error is %v", err)
		}
		if !reflect.DeepEqual(filesOf(t, dir), before) {
			t.Error("the directory was changed")
		}
	}
}

func TestFailedBackupLeavesNothing(t *testing.T) {
	for name, second := range map[string]struct {
		Group
		io.Reader
	}{
		"a file is cut short": {high, bytes.NewReader(keys()[:30])},
		"an error at its end": {high,
			io.MultiReader(bytes.NewReader(keys()), iotest.ErrReader(errors.New("lost")))},
		"a slot is there twice": {Group{ID: "other", Slots: low.Slots}, bytes.NewReader(keys())},
	} {
		parent := t.TempDir()
		w, err := CreateDirectory(filepath.Join(parent, "new", "backup"))
		check(t, err)
		_, err = w.AddGroup(low, bytes.NewReader(keys()))
		check(t, err)
		_, _ = w.AddGroup(second.Group, second.Reader) // Finish must fail by itself
		if _, err := w.Finish(cluster); err == nil {
			t.Errorf("%s: the backup is finished", name)
		}
		check(t, w.Close())
		if left, err := os.ReadDir(parent); len(left) > 0 || err != nil {
			t.Errorf("%s: %v is left: %v", name, left, err)
		}
	}
}

// FuzzBackup: no input panics, and what is accepted has the contents that were written. The second
// input becomes a manifest with a right checksum, so that the checks behind that are reached.
func FuzzBackup(f *testing.F) {
	dir, want := newDirectory(f)
	files := filesOf(f, dir)
	f.Add(newTar(f), bytes.Replace(files[ManifestFile], []byte(want.SHA256), []byte(noSum), 1))
	f.Fuzz(func(t *testing.T, stream, manifest []byte) {
		b, err := verified(OpenStream(t.Context(), bytes.NewReader(stream)))
		if err == nil && !reflect.DeepEqual(&b.Manifest, want) {
			t.Errorf("another backup was accepted: %+v", b.Manifest)
		}
		files := maps.Clone(files)
		files[ManifestFile] = bytes.Replace(manifest, []byte(noSum), []byte(sumOf(manifest)), 1)
		b, err = verified(OpenStream(t.Context(), pack(t, "", files)))
		if err == nil && (b.Keys() > want.Keys() || !reflect.DeepEqual(b.Users, cluster.Users)) {
			t.Errorf("%d keys and the users %v were accepted", b.Keys(), b.Users)
		}
	})
}
