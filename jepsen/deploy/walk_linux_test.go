package deploy

import (
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
)

// walkHosts are the machines of docs/operations.md: three, and the one that replaces the third.
var walkHosts = []string{"192.0.2.11", "192.0.2.12", "192.0.2.13", "192.0.2.14"}

const (
	dead, spare = 2, 3 // in walkHosts

	walkPassword = "secret"
	walkExport   = "export REDISCLI_AUTH=" + walkPassword // the page asks for it in every shell
)

var (
	commandBlock = regexp.MustCompile("(?ms)^ *```(\\w*)\n(.*?)^ *```")
	toolCommand  = regexp.MustCompile(`^redoubt-cluster (\w+)`)
)

// step is one command of the manual, with the machines on which it runs.
type step struct {
	command string
	on      []int
}

// readWalk returns the commands of the first section of docs/operations.md. A comment that begins
// with "# on" names the machines of the commands after it. Blocks of a named language are no
// commands.
func readWalk(t *testing.T) (steps []step) {
	sections := strings.Split(readFile(t, checkout, "docs/operations.md"), "\n## ")
	contains(t, sections[0], walkExport)
	on := []int{0}
	for _, block := range commandBlock.FindAllStringSubmatch(sections[1], -1) {
		if block[1] != "" {
			continue
		}
		for line := range strings.Lines(strings.ReplaceAll(block[2], "\\\n", "")) {
			switch line = strings.TrimSpace(line); {
			case strings.HasPrefix(line, "# on "):
				on = nil
				for i, host := range walkHosts {
					if strings.Contains(line, host) {
						on = append(on, i)
					}
				}
				if on == nil {
					t.Fatalf("%q names no machine", line)
				}
			case line != "" && line[0] != '#':
				steps = append(steps, step{line, on})
			}
		}
	}
	return steps
}

// walker is somebody who follows the manual, with a shell on each machine.
type walker struct {
	*lab
	machines []*system
}

// walk does what the first section of docs/operations.md says, from the package to a restored
// backup. The test adds only the keys, the deaths of machines, and checks.
func walk(t *testing.T, l *lab) {
	w := &walker{lab: l}
	for i := range walkHosts {
		must(t, l.Move(i, byte(11+i)))
		w.machines = append(w.machines, l.bootWithPackage(i))
	}
	var done []string
	for _, s := range readWalk(t) {
		if slices.Contains(s.on, spare) && !slices.Contains(done, "death") {
			done = append(done, "death")
			w.machines[dead].stop(syscall.SIGKILL)
			w.machines[0].await(w.status(), 1)
			checkKeys(t, l.at(0, 7100), walkPassword)
		}
		w.play(s)
		tool := toolCommand.FindStringSubmatch(s.command)
		if tool == nil || tool[1] == "status" {
			continue
		}
		done = append(done, tool[1])
		// Each command leaves a healthy cluster behind: nobody has to wait.
		w.machines[0].run(w.status())
		checkWatched(t, l.at(1, 7300), walkPassword)
		switch {
		case len(done) == 1:
			writeKeys(t, l.at(0, 7100), walkPassword)
		case tool[1] == "create":
			found, err := ask(l.at(0, 7100), walkPassword, []string{"EXISTS", "key:0"})
			if err != nil || found[0] != "0" {
				t.Fatalf("the cluster was not destroyed: EXISTS says %v, %v", found, err)
			}
		default:
			checkKeys(t, l.at(spare, 7100), walkPassword)
		}
	}
	want := []string{"create", "death", "replace", "backup", "create", "restore"}
	if !slices.Equal(done, want) {
		t.Fatalf("the manual's steps are %v, want %v", done, want)
	}

	w.machines[1].stop(syscall.SIGKILL)
	w.machines[spare].stop(syscall.SIGKILL)
	w.machines[0].await(w.status(), 2)
}

// play runs a command on its machines at the same time.
func (w *walker) play(s step) {
	var all sync.WaitGroup
	for _, i := range s.on {
		all.Go(func() {
			out, status := w.machines[i].try(walkExport + "\n" + w.here(s.command))
			w.t.Logf("%s# %s\n%s", walkHosts[i], s.command, tail(out))
			if status != 0 {
				w.t.Errorf("that has ended with %d", status)
			}
		})
	}
	if all.Wait(); w.t.Failed() {
		w.t.FailNow()
	}
}

// here puts the lab's addresses and this machine's architecture into a command.
func (w *walker) here(command string) string {
	network := strings.TrimSuffix(w.Addr(0), "11")
	return strings.NewReplacer("192.0.2.", network, "_amd64", "_"+runtime.GOARCH).Replace(command)
}

func (w *walker) status() string {
	return walkExport + "\n" + "redoubt-cluster status --addr " + w.at(0, 7000)
}
