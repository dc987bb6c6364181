package report

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// stored is a run in the list of all.
type stored struct {
	results
	Dir     string
	Sum     Account // of Redoubt, where there are two systems
	Mutants bool
	Unseen  int // mistakes that nobody has noticed
}

// Command is what was played.
func (s stored) Command() string { return CommandLine(s.Args) }

// What is the first word of it.
func (s stored) What() string { return s.Args[0] }

// Faults counts what happened to the nodes.
func (s stored) Faults() (n int) {
	for _, r := range s.Runs {
		n += len(r.Faults)
	}
	return n
}

// storedRuns returns all runs in a directory, the latest first.
func storedRuns(dir string) (all []stored, err error) {
	found, err := filepath.Glob(filepath.Join(dir, "*", resultsFile))
	if err != nil {
		return nil, err
	}
	parts, _ := filepath.Glob(filepath.Join(dir, "all", "*", resultsFile)) // of the command all
	for _, path := range append(found, parts...) {
		var s stored
		s.Dir, _ = filepath.Rel(dir, filepath.Dir(path)) // it is in dir
		if err := readJSON(path, &s.results); err != nil || len(s.Args) == 0 {
			continue // it is being written, or of something else
		}
		if len(s.Runs) > 0 {
			s.Sum = s.Runs[len(s.Runs)-1].Total()
		}
		var seen []*Sighting
		if readJSON(filepath.Join(dir, s.Dir, mutantsFile), &seen) == nil {
			s.Mutants, s.Unseen = true, Unnoticed(seen)
		}
		all = append(all, s)
	}
	slices.SortFunc(all, func(a, b stored) int { return b.Date.Compare(a.Date) })
	return all, nil
}

// store shows the results in a directory: a list of the runs, and their files.
func store(dir string) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /", http.FileServerFS(os.DirFS(dir)))
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, _ *http.Request) {
		all, err := storedRuns(dir)
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		w.Header().Set("Content-Type", "text/html; charset=utf-8")
		_ = render(w, "store.html", struct {
			Dir  string
			Runs []stored
		}{dir, all})
	})
	return mux
}

// Serve lets people browse the results of all runs in a directory, at an address, until ctx ends.
func Serve(ctx context.Context, listen, dir string, out io.Writer) error {
	if _, err := os.Stat(dir); err != nil {
		return fmt.Errorf("there are no results yet: %w", err)
	}
	l, err := net.Listen("tcp", listen)
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "http://%s shows %s until you press Ctrl-C\n", l.Addr(),
		strings.TrimSuffix(dir, "/"))
	s := &http.Server{Handler: store(dir), ReadHeaderTimeout: 10 * time.Second}
	defer context.AfterFunc(ctx, func() { _ = s.Close() })()
	if err := s.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}
