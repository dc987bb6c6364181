package deploy

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// image is a stage of the Dockerfile. This machine's files stand in for its base.
type image struct {
	scratch          string // its files are in upper
	user, dir        string
	entrypoint       []string
	volumes, exposed []string
}

func (m *image) path(inside string) string {
	if !filepath.IsAbs(inside) {
		inside = filepath.Join(m.dir, inside)
	}
	return filepath.Join(m.scratch, "upper", inside)
}

var cacheMount = regexp.MustCompile(`--mount=type=cache,\S+`)

// build carries out the instructions of a Dockerfile, and returns the last stage.
func (l *lab) build(context, dockerfile string) *image {
	t := l.t
	stages := map[string]*image{}
	var m *image
	for line := range strings.Lines(strings.ReplaceAll(readFile(t, dockerfile), "\\\n", "")) {
		instruction, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		words := strings.Fields(rest)
		switch instruction {
		case "", "#":
		case "FROM":
			m = &image{scratch: l.newDir(), user: "0:0", dir: "/"}
			stages[words[len(words)-1]] = m
			if version, ok := strings.CutPrefix(words[0], "golang:"); ok {
				contains(t, readFile(t, checkout, "go.mod"), "\ngo "+version+".")
			}
		case "WORKDIR":
			m.dir = rest
			must(t, os.MkdirAll(m.path("."), 0o755))
		case "COPY":
			from := context
			if stage, ok := strings.CutPrefix(words[0], "--from="); ok {
				from, words = stages[stage].path("/"), words[1:]
			}
			copyInto(t, filepath.Join(from, words[0]), m.path(words[1]), dockerfile+".dockerignore")
		case "RUN":
			l.runIn(m, cacheMount.ReplaceAllString(rest, ""))
		case "USER":
			m.user = rest
		case "VOLUME":
			m.volumes = words
		case "EXPOSE":
			m.exposed = words
		case "ENTRYPOINT":
			must(t, json.Unmarshal([]byte(rest), &m.entrypoint))
		default:
			t.Fatalf("the test does not know the instruction %s", instruction)
		}
	}
	return m
}

// copyInto copies a file, or what a directory holds, into a directory.
func copyInto(t *testing.T, from, dir, ignoreFile string) {
	must(t, os.MkdirAll(dir, 0o755))
	if file, err := os.Stat(from); err == nil && !file.IsDir() {
		outside(t, "cp", from, dir)
		return
	}
	args := []string{"-ec", `from=$1 to=$2; shift 2; tar -C "$from" "$@" -c . | tar -C "$to" -x`,
		"sh", from, dir, "--exclude=./.git"}
	for pattern := range strings.FieldsSeq(readFile(t, ignoreFile)) {
		args = append(args, "--exclude=./"+pattern)
	}
	outside(t, "sh", args...)
}

// runIn carries out RUN, with this machine's Go and its caches.
func (l *lab) runIn(m *image, script string) {
	dirs := strings.Fields(outside(l.t, "go", "env", "GOROOT", "GOCACHE", "GOMODCACHE"))
	r := root{scratch: m.scratch}
	for _, dir := range dirs {
		r.binds = append(r.binds, dir+":"+dir)
	}
	s := l.start(0, r, "env", "-C", m.dir, systemPath+":"+dirs[0]+"/bin", "GOCACHE="+dirs[1],
		"GOMODCACHE="+dirs[2], "GOPROXY=off", "sh", "-c", script)
	if status := s.wait(); status != 0 {
		l.t.Fatalf("RUN %s ends with %d", script, status)
	}
}

// container is what an engine is told to run.
type container struct {
	args, env []string
	volumes   map[string]string // directories of the lab, by their paths inside
	readOnly  bool
}

// run starts a container of an image on machine i, as the image's user and without privileges.
func (l *lab) run(i int, m *image, c container) *system {
	r := root{image: m.path("/"), readOnly: c.readOnly, binds: []string{l.hostsFile() + ":/etc/hosts"}}
	for inside, dir := range c.volumes {
		r.binds = append(r.binds, dir+":"+inside)
	}
	user, group, _ := strings.Cut(m.user, ":")
	return l.start(i, r, slices.Concat(
		[]string{"setpriv", "--reuid", user, "--regid", group, "--clear-groups", "--no-new-privs",
			"--bounding-set", "-all", "--pdeathsig", "keep", "env", "-i", "-C", m.dir, systemPath},
		c.env, m.entrypoint, c.args)...)
}

// runUntil runs a container again and again until it ends with a status, as restart policies do.
func (l *lab) runUntil(status, i int, m *image, c container) {
	l.t.Helper()
	eventually(l.t, func() error {
		if s := l.run(i, m, c); s.wait() != status {
			return fmt.Errorf("%v: %s", c.args, s.output())
		}
		return nil
	})
}

// newTmp makes a volume that everybody may write to.
func (l *lab) newTmp() string {
	dir := l.newDir()
	must(l.t, os.Chmod(dir, 0o777))
	return dir
}

func (l *lab) hostsFile() string { return filepath.Join(l.dir, "hosts") }

// publish stands in for DNS: in all containers, names[i] lead to machine i from now on.
func (l *lab) publish(names [][]string) {
	hosts := "127.0.0.1 localhost\n"
	for i := range names {
		hosts += l.Addr(i) + " " + strings.Join(names[i], " ") + "\n"
	}
	must(l.t, os.WriteFile(l.hostsFile(), []byte(hosts), 0o644))
}

// checkExposed fails unless the image declares a port, and something listens there on machine i.
func (l *lab) checkExposed(i int, m *image, port int) {
	l.t.Helper()
	if !slices.Contains(m.exposed, strconv.Itoa(port)) {
		l.t.Errorf("the image does not expose port %d", port)
	}
	conn, err := l.Dial(l.t.Context(), i, l.at(i, port))
	must(l.t, err)
	_ = conn.Close()
}

// oddPassword has all that a shell or a configuration file could misread.
const oddPassword = `a "b" 'c' \x41 $HOME #ü` + "`id`"
