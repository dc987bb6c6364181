package persistence

import (
	"errors"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// backend is a Storage that can be stopped and started again.
type backend struct {
	name string
	open func(t *testing.T) (reopen func() Storage)
}

// backends are all that must behave alike.
func backends() []backend {
	return []backend{
		{"dir", func(t *testing.T) func() Storage {
			work := t.TempDir()
			return func() Storage { return openTestDir(t, work) }
		}},
		{"memory", func(*testing.T) func() Storage {
			m := NewMemory()
			return func() Storage { return m }
		}},
	}
}

func openTestDir(t *testing.T, work string) *Dir {
	t.Helper()
	d, err := OpenDir(work, "node-7000.conf", slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { d.Close() })
	return d
}

// forEachGroup runs a test with every backend and engine. reopen closes all and
// opens it again.
func forEachGroup(
	t *testing.T, o GroupOptions, test func(t *testing.T, reopen func() *GroupStore),
) {
	for _, b := range backends() {
		for _, engine := range []string{EngineWAL, EngineBolt} {
			t.Run(b.name+" "+engine, func(t *testing.T) {
				start := b.open(t)
				o.Engine = engine
				var s Storage
				test(t, func() *GroupStore {
					if s != nil {
						if err := s.Close(); err != nil {
							t.Fatal(err)
						}
					}
					s = start()
					g, err := s.OpenGroup("g", o)
					if err != nil {
						t.Fatal(err)
					}
					return g
				})
			})
		}
	}
}

func TestConfigAndFiles(t *testing.T) {
	for _, b := range backends() {
		t.Run(b.name, func(t *testing.T) {
			reopen := b.open(t)
			s := reopen()
			if _, err := s.LoadConfig(); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("no configuration: %v", err)
			}
			if _, err := s.ReadFile("identity"); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("no file: %v", err)
			}
			for _, content := range []string{"one", "", "two"} {
				check(t, s.SaveConfig([]byte("c"+content)))
				check(t, s.WriteFile("identity", []byte(content)))
			}
			check(t, s.Close())
			s = reopen()
			config, err := s.LoadConfig()
			check(t, err)
			file, err := s.ReadFile("identity")
			check(t, err)
			if string(config) != "ctwo" || string(file) != "two" {
				t.Errorf("got %q and %q", config, file)
			}
		})
	}
}

func TestNamesAreChecked(t *testing.T) {
	for _, b := range backends() {
		t.Run(b.name, func(t *testing.T) {
			s := b.open(t)()
			for _, name := range []string{"", ".", "..", "a/b", "../a", ".hidden", "a\x00b",
				strings.Repeat("a", 200)} {
				_, readErr := s.ReadFile(name)
				_, openErr := s.OpenGroup(name, GroupOptions{})
				for _, err := range []error{readErr, openErr, s.WriteFile(name, nil), s.RemoveGroup(name)} {
					if !errors.Is(err, ErrBadName) {
						t.Errorf("%q: %v", name, err)
					}
				}
			}
		})
	}
}

func TestGroupsComeAndGo(t *testing.T) {
	for _, b := range backends() {
		t.Run(b.name, func(t *testing.T) {
			reopen := b.open(t)
			s := reopen()
			for _, name := range []string{"b", "a"} {
				g, err := s.OpenGroup(name, GroupOptions{})
				check(t, err)
				check(t, g.Log.StoreLog(entry(1, 1, name)))
				if _, err := s.OpenGroup(name, GroupOptions{}); !errors.Is(err, ErrGroupOpen) {
					t.Errorf("opened twice: %v", err)
				}
				if err := s.RemoveGroup(name); !errors.Is(err, ErrGroupOpen) {
					t.Errorf("removed while open: %v", err)
				}
				if name == "b" {
					check(t, g.Close())
					check(t, g.Close())
				}
			}
			check(t, s.RemoveGroup("b"))
			check(t, s.RemoveGroup("never"))
			check(t, s.Close())
			s = reopen()
			names, err := s.GroupNames()
			check(t, err)
			if !slices.Equal(names, []string{"a"}) {
				t.Errorf("groups %q", names)
			}
			g, err := s.OpenGroup("b", GroupOptions{})
			check(t, err)
			checkLog(t, g.Log, 0, 0)
		})
	}
}

func TestUnknownEngine(t *testing.T) {
	for _, b := range backends() {
		_, err := b.open(t)().OpenGroup("g", GroupOptions{Engine: "paper"})
		if !errors.Is(err, ErrUnknownEngine) {
			t.Errorf("%s: %v", b.name, err)
		}
	}
}

// groupDir is where openTestDir's storage keeps group g.
func groupDir(work string) string { return filepath.Join(work, "node-7000.data", "groups", "g") }
