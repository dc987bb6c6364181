package deploy

import (
	"crypto/rand"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/ports"
	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/jepsen/tier"
)

// TestRecipes follows the recipes of docs/operations.md on the two nodes of the package.
func TestRecipes(t *testing.T) {
	tier.Need(t, "redis-cli", "openssl", "curl")
	server, tool := tier.Server(t, proc.Build), tier.Tool(t, proc.BuildTool)
	for name, play := range map[string]func(m *machine){
		"password": changePassword, "TLS": useTLS, "TLS in the files' comments": useCommentedTLS,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			play(newMachine(t, server, tool))
		})
	}
}

// changePassword changes the password by commands, and then in the file.
func changePassword(m *machine) {
	steps := recipe(m.t, "Changing the password")
	if len(steps) != 2 {
		m.t.Fatalf("the recipe has %d blocks of commands", len(steps))
	}
	m.env = []string{"REDISCLI_AUTH=first", "NEW=second"}
	m.run(`echo "requirepass $REDISCLI_AUTH" >> /etc/redoubt/redoubt.conf` + "\n" + restartBoth)
	m.run("redoubt-cluster create 127.0.0.1:7000 127.0.0.1:7001")

	m.run(steps[0])
	m.run("systemctl restart redoubt@7001")
	m.wantPasswords("first", "second")
	m.run(steps[1])
	m.wantPasswords("second")
	m.run("! grep requirepass /etc/redoubt/7001.conf")

	// What CONFIG REWRITE has written is no change, so it does not undo a later command.
	m.env = []string{"REDISCLI_AUTH=second"}
	m.run("redis-cli -e -p 7000 ACL SETUSER default resetpass '>first'")
	m.run(restartBoth)
	eventually(m.t, func() error { // a change of users follows whatever the start has changed
		_, err := m.try("for p in 7000 7001; do redis-cli -e -a first -p $p ACL SETUSER a; done")
		return err
	})
	m.wantPasswords("first")

	m.run("sed -i s/second/third/ /etc/redoubt/redoubt.conf\n" + restartBoth)
	m.wantPasswords("third")
}

// wantPasswords checks that these passwords open all ports, and no others do. A wrong one is
// refused only after a wait, so all are tried at once.
func (m *machine) wantPasswords(want ...string) {
	m.t.Helper()
	var all sync.WaitGroup
	for _, password := range []string{"first", "second", "third"} {
		for _, port := range []string{"7000", "7001", "7100", "7101", "7300", "7301"} {
			login := "redis-cli -e -a " + password + " -p " + port + " PING"
			if strings.HasPrefix(port, "73") {
				login = "curl -fsS -u default:" + password + " http://127.0.0.1:" + port + "/metrics"
			}
			all.Go(func() {
				if out, err := m.try(login); (err == nil) != slices.Contains(want, password) {
					m.t.Errorf("only %q may work; %s: %v\n%s", want, login, err, tail(out))
				}
			})
		}
	}
	if all.Wait(); m.t.Failed() {
		m.t.FailNow()
	}
}

// useTLS sets up a cluster whose clients need a certificate and no password.
func useTLS(m *machine) {
	m.makeCertificates()
	m.run("printf 'protected-mode no\\nmasterauth nodes\\n' >> /etc/redoubt/redoubt.conf")
	m.run(recipe(m.t, "TLS")[0])
	m.wantOnlyTLS()

	m.run("sed -i '/^standalone-port 0/d; /^standalone-tls-port/d' /etc/redoubt/*.conf")
	for _, unit := range []string{"redoubt", "redoubt@7001"} {
		contains(m.t, fmt.Sprint(m.restart(unit)), "standalone-port would let in anybody")
	}
}

// useCommentedTLS takes the comment signs off the lines about TLS in the package's files.
func useCommentedTLS(m *machine) {
	m.makeCertificates()
	m.env = []string{"REDISCLI_AUTH=secret"}
	m.run(`sed -i -E 's/^# ((standalone-)?(port 0|tls-))/\1/' /etc/redoubt/*.conf`)
	m.run("echo requirepass secret >> /etc/redoubt/redoubt.conf\n" + restartBoth)
	m.wantOnlyTLS()
}

// makeCertificates makes one certificate, which is the authority's, the nodes' and the clients'.
func (m *machine) makeCertificates() {
	m.run(`cd /etc/redoubt
		openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=node \
			-addext subjectAltName=IP:127.0.0.1 -keyout node.key -out node.crt
		cp node.crt ca.crt`)
}

// wantOnlyTLS creates the cluster, and checks that all its ports serve with a certificate, and none
// without.
func (m *machine) wantOnlyTLS() {
	const (
		trust = " --cacert /etc/redoubt/ca.crt "
		show  = trust + "--cert /etc/redoubt/node.crt --key /etc/redoubt/node.key "
	)
	m.run("redoubt-cluster create --tls" + show + "127.0.0.1:7000 127.0.0.1:7001")
	refused := func(command string) {
		if out, err := m.try(command); err == nil {
			m.t.Errorf("%s works:\n%s", command, tail(out))
		}
	}
	for _, port := range []string{"7000", "7001", "7100", "7101"} {
		command := "-c -e -p " + port + " INCR n"
		m.run("redis-cli --tls" + show + command)
		refused("redis-cli --tls" + trust + command)
		refused("redis-cli " + command)
	}
	for _, port := range []string{"7300", "7301"} {
		curl, page := `curl -fsS -u "default:$REDISCLI_AUTH"`, "://127.0.0.1:"+port+"/metrics"
		m.run(curl + show + "https" + page)
		refused(curl + trust + "https" + page)
		refused(curl + " http" + page)
	}
}

// recipe returns the blocks of commands under a heading of docs/operations.md.
func recipe(t *testing.T, heading string) (blocks []string) {
	_, section, _ := strings.Cut(readFile(t, checkout, "docs/operations.md"), "\n### "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n##")
	for _, block := range commandBlock.FindAllStringSubmatch(section, -1) {
		blocks = append(blocks, block[2])
	}
	if blocks == nil {
		t.Fatalf("there are no commands under %q", heading)
	}
	return blocks
}

// machine has the package's files in a directory, and its nodes on free ports of 127.0.0.1. It does
// what "systemctl restart" would.
type machine struct {
	t     *testing.T
	dir   string
	tool  string
	here  *strings.Replacer // puts this machine's paths and ports into a text
	env   []string
	units map[string]func() // stops the unit's process
}

const restartBoth = "systemctl restart redoubt redoubt@7001"

var (
	restartLine = regexp.MustCompile(`(?m)^systemctl restart (.*)\n?\z`)
	execStart   = regexp.MustCompile(`(?m)^ExecStart=(.*)$`)
)

func newMachine(t *testing.T, server, tool string) *machine {
	row, err := ports.Claim(2)
	must(t, err)
	t.Cleanup(row.Release)
	m := &machine{t: t, dir: t.TempDir(), tool: tool, units: map[string]func(){}}
	// The name of the second node's file and unit is no port.
	pairs := []string{"7001.conf", "7001.conf", "/usr/bin/redoubt-server", server,
		"/etc/redoubt", m.dir + "/etc", "/var/lib/redoubt", m.dir + "/lib"}
	for i, port := range row.Numbers {
		for packaged, offset := range map[int]int{7000: 0, 7100: ports.Standalone, 7300: ports.HTTP} {
			pairs = append(pairs, strconv.Itoa(packaged+i), strconv.Itoa(port+offset))
		}
	}
	m.here = strings.NewReplacer(pairs...)
	must(t, os.Mkdir(m.dir+"/etc", 0o700))
	for _, name := range []string{"redoubt.conf", "7001.conf"} {
		text := m.here.Replace(readFile(t, checkout, "deploy/package", name))
		must(t, os.WriteFile(filepath.Join(m.dir, "etc", name), []byte(text), 0o600))
	}
	return m
}

// try runs lines of bash, and returns their output.
func (m *machine) try(script string) (string, error) {
	cmd := proc.Command("bash", "-e", "-c", m.here.Replace(script))
	cmd.Env = append([]string{"PATH=" + filepath.Dir(m.tool) + ":" + os.Getenv("PATH")}, m.env...)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// run is try for lines that must succeed. The last one may restart units.
func (m *machine) run(script string) {
	m.t.Helper()
	if out, err := m.try(restartLine.ReplaceAllString(script, "")); err != nil {
		m.t.Fatalf("%s\n%v:\n%s", script, err, out)
	}
	if units := restartLine.FindStringSubmatch(script); units != nil {
		for unit := range strings.FieldsSeq(units[1]) {
			must(m.t, m.restart(unit))
		}
	}
}

// restart runs the command of a unit, and returns when the node is ready, or with its log if it has
// ended.
func (m *machine) restart(unit string) error {
	if stop := m.units[unit]; stop != nil {
		stop()
	}
	line := execStart.FindStringSubmatch(readFile(m.t, checkout, "deploy/package/redoubt.service"))[1]
	if _, name, ok := strings.Cut(unit, "@"); ok { // as scripts/dist.sh makes redoubt@.service
		own := strings.NewReplacer("/redoubt.conf", "/"+name+".conf", "/default", "/"+name)
		line = own.Replace(line)
	}
	words := strings.Fields(m.here.Replace(line))
	must(m.t, os.MkdirAll(words[len(words)-1], 0o700))
	cmd := proc.Command(words[0], append(words[1:], "--bind", "127.0.0.1")...)
	ready, done := m.start(cmd)
	m.units[unit] = func() {
		_ = cmd.Process.Signal(syscall.SIGTERM)
		<-done
	}
	select {
	case <-ready:
		return nil
	case <-done:
		return fmt.Errorf("%s has ended:\n%s", unit, tail(fmt.Sprint(cmd.Stderr)))
	case <-time.After(patience):
		return fmt.Errorf("%s is not ready after %v", unit, patience)
	}
}

// start starts a unit of Type=notify. The channels are closed when it says that it is ready, and
// when it has ended.
func (m *machine) start(cmd *exec.Cmd) (ready, done chan struct{}) {
	name := "@redoubt-test-" + rand.Text()
	socket, err := net.ListenPacket("unixgram", name)
	must(m.t, err)
	log := &strings.Builder{}
	cmd.Env, cmd.Stdout, cmd.Stderr = []string{"NOTIFY_SOCKET=" + name}, log, log
	must(m.t, cmd.Start())
	ready, done = make(chan struct{}), make(chan struct{})
	go func() {
		_ = cmd.Wait()
		_ = socket.Close()
		close(done)
	}()
	go func() {
		for message := make([]byte, 1024); ; {
			n, _, err := socket.ReadFrom(message)
			if err != nil {
				return
			} else if strings.Contains(string(message[:n]), "READY=1") {
				close(ready)
				return
			}
		}
	}()
	m.t.Cleanup(func() {
		_ = cmd.Process.Kill()
		if <-done; m.t.Failed() {
			m.t.Logf("the log of %s:\n%s", cmd.Args[1], tail(log.String()))
		}
	})
	return ready, done
}
