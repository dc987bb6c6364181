package deploy

import (
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"go.yaml.in/yaml/v3"
)

// composeService has all settings that the compose file may use: the test refuses others.
type composeService struct {
	Build       struct{ Context, Dockerfile string }
	Command     []string
	Environment map[string]string
	Volumes     []string
	Tmpfs       []string
	Ports       []string
	Restart     string
	ReadOnly    bool     `yaml:"read_only"`
	CapDrop     []string `yaml:"cap_drop"`
	DependsOn   []string `yaml:"depends_on"`
	StopGrace   string   `yaml:"stop_grace_period"`
}

var passwordVariable = regexp.MustCompile(`\$\{REDISCLI_AUTH:\?[^}]*\}`)

// TestCompose does what "docker compose up" would, then "down" and "up" again.
func TestCompose(t *testing.T) { inLab(t, 4, playCompose) }

func playCompose(t *testing.T, l *lab) {
	const dir = checkout + "/deploy/docker"
	var file struct {
		Services map[string]composeService
		Volumes  map[string]any
		Others   map[string]any `yaml:",inline"`
	}
	decoder := yaml.NewDecoder(strings.NewReader(readFile(t, dir, "compose.yaml")))
	decoder.KnownFields(true)
	must(t, decoder.Decode(&file))
	create := file.Services["create"]
	nodes := create.DependsOn
	if len(nodes) != 3 || len(file.Services) != 4 || create.Restart != "on-failure" {
		t.Fatalf("want three nodes, and a create that is repeated if it fails: %+v", file.Services)
	}
	context := filepath.Join(dir, create.Build.Context)
	m := l.build(context, filepath.Join(context, create.Build.Dockerfile))

	containers := map[string]container{}
	for name, s := range file.Services {
		c := container{args: s.Command, readOnly: s.ReadOnly, volumes: map[string]string{}}
		for key, value := range s.Environment {
			c.env = append(c.env, key+"="+passwordVariable.ReplaceAllLiteralString(value, oddPassword))
		}
		for _, volume := range s.Volumes {
			source, inside, _ := strings.Cut(volume, ":")
			if _, ok := file.Volumes[source]; !ok || !slices.Contains(m.volumes, inside) {
				t.Fatalf("%s: the file or the image does not declare the volume %s", name, volume)
			}
			// A new volume is a copy of the image's directory.
			c.volumes[inside] = filepath.Join(l.dir, source)
			outside(t, "cp", "-a", m.path(inside), c.volumes[inside])
		}
		for _, inside := range s.Tmpfs {
			c.volumes[inside] = l.newTmp()
		}
		containers[name] = c
	}

	// up returns the containers of the nodes, and where the host's ports lead.
	up := func() (running []*system, published map[string]string) {
		var names [][]string
		for _, name := range nodes {
			names = append(names, []string{name})
		}
		l.publish(names)
		for i, name := range nodes {
			running = append(running, l.run(i, m, containers[name]))
		}
		l.runUntil(0, len(nodes), m, containers["create"])
		published = map[string]string{}
		for i, name := range nodes {
			for _, ports := range file.Services[name].Ports {
				host, inside, _ := strings.CutLast(ports, ":")
				port, err := strconv.Atoi(inside)
				must(t, err)
				l.checkExposed(i, m, port)
				published[host] = l.at(i, port)
			}
		}
		if len(published) != 2*len(nodes) {
			t.Fatalf("the host's ports are %v", slices.Sorted(maps.Keys(published)))
		}
		return running, published
	}

	running, published := up()
	writeKeys(t, published["127.0.0.1:7100"], oddPassword)
	checkWatched(t, published["127.0.0.1:7300"], oddPassword)
	if line := running[0].run("cat /proc/1/cmdline"); strings.Contains(line, "requirepass") {
		t.Errorf("ps shows the password: %q", line)
	}
	for _, s := range running {
		_ = s.cmd.Process.Signal(syscall.SIGTERM)
	}
	for i, s := range running {
		if status := s.wait(); status != 0 {
			t.Errorf("%s ends with %d", nodes[i], status)
		}
		must(t, l.Move(i, byte(100+i)))
	}
	_, published = up()
	checkKeys(t, published["127.0.0.1:7102"], oddPassword)
}
