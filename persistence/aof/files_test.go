package aof

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestManifest(t *testing.T) {
	for _, c := range []struct{ text, want string }{
		{"file b seq 2 type b\nfile i seq 2 type i startoffset 7\n", "[b i]"},
		{"# note\nfile i seq 1 type i\r\nTYPE b\tSEQ 1 FILE \"a b\"\n", "[a b i]"},
		{"file old seq 1 type h\nfile i seq 2 type i\nfile j seq 3 type i\n", "[i j]"},
		{"file j seq 3 type i\nfile i seq 2 type i\n", "line 2: damaged: the files are out of order"},
		{"file a seq 1 type b\nfile b seq 2 type b\n", "line 2: damaged: a second base"},
		{"file a seq 1 type b\nfile i seq 1 type i", "line 2: damaged: it is cut short"},
		{"file ../a seq 1 type b\n", "is a path"},
		{"file a seq 1 type x\n", "unknown type"},
		{"file a type b\n", "it needs file, seq and type"},
		{"", "lists no file"},
	} {
		text, want := c.text, c.want
		names, err := parseManifest([]byte(text))
		if got := fmt.Sprint(names, err); !strings.Contains(got, want) {
			t.Errorf("%q: %s, want %s", text, got, want)
		}
	}
}

// No manifest names a file outside of its directory.
func FuzzManifest(f *testing.F) {
	f.Add([]byte("file \"a\\x2fb\" seq 1 type b\nfile i seq 1 type i\n"))
	f.Fuzz(func(t *testing.T, text []byte) {
		names, err := parseManifest(text)
		if (err == nil) != (len(names) > 0) || strings.Contains(strings.Join(names, ""), "/") {
			t.Errorf("%q, %v", names, err)
		}
	})
}

func TestInDirectory(t *testing.T) {
	for files, want := range map[string]string{
		"redis.conf temp-7.rdb":                "|",
		"dump.rdb temp-rewriteaof-1.aof":       "dump.rdb|",
		"dump.rdb a.aof":                       "dump.rdb|a.aof",
		"x.rdb a.aof d/a.aof.manifest":         "x.rdb|d/a.aof.manifest",
		"a.manifest a.1.base.rdb a.1.incr.aof": "|a.manifest",
		"dump.rdb backup.rdb":                  "several files",
		"b.aof d/a.aof.manifest":               "several files",
		"d/a.manifest d/b.manifest":            "several files",
		"dump.rdb d/a.1.incr.aof":              "manifest is missing",
		"a.aof.1.base.rdb a.aof.1.incr.aof":    "manifest is missing",
	} {
		dir := t.TempDir()
		if err := os.Mkdir(filepath.Join(dir, "d"), 0o700); err != nil {
			t.Fatal(err)
		}
		for name := range strings.FieldsSeq(files) {
			if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		dump, appendOnly, err := InDirectory(dir)
		got := strings.ReplaceAll(dump+"|"+appendOnly, dir+"/", "")
		if err == nil && got != want || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %s, %v; want %s", files, got, err, want)
		}
	}
}
