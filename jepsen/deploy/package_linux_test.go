package deploy

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/jepsen/tier"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/resp/server/config"
)

// distVariable tells the processes of the labs where the packages are.
const distVariable = "REDOUBT_TEST_DIST"

// debName is the name of the .deb for this machine.
const debName = "redoubt_" + config.Version + "_" + runtime.GOARCH + ".deb"

// TestPackage runs make dist for this machine, and uses what comes out.
func TestPackage(t *testing.T) {
	needLab(t)
	tier.Need(t, "make", "dpkg", "systemctl", "man", "rpm", "redis-cli", "curl")
	ownCgroup(t)
	if !proc.OwnNetwork() {
		dist := t.TempDir()
		outside(t, "make", "-C", checkout, "dist", "PLATFORMS=linux/"+runtime.GOARCH, "DIST="+dist)
		t.Setenv(distVariable, dist)
	}
	t.Run("files", checkFiles)
	t.Run("life", func(t *testing.T) { inLab(t, 1, lifeOfThePackage) })
	t.Run("walk", func(t *testing.T) { inLab(t, len(walkHosts), walk) })
}

// checkFiles looks into the archive and the .rpm, which no test installs.
func checkFiles(t *testing.T) {
	dist, dir := os.Getenv(distVariable), t.TempDir()
	sums := outside(t, "env", "-C", dist, "sha256sum", "--check", "SHA256SUMS")
	name := "redoubt-" + config.Version + "-linux-" + runtime.GOARCH
	contains(t, sums, debName+": OK", ".rpm: OK", name+".tar.gz: OK")

	outside(t, "tar", "-C", dir, "-xf", filepath.Join(dist, name+".tar.gz"))
	for _, program := range []string{"redoubt-server", "redoubt-cluster"} {
		contains(t, outside(t, filepath.Join(dir, name, "bin", program), "--version"), config.Version)
	}
	contains(t, readFile(t, dir, name, "doc/copyright"), "hashicorp/raft@", "Mozilla Public License")

	rpms, _ := filepath.Glob(filepath.Join(dist, "*.rpm"))
	files := outside(t, "rpm", "--dbpath", dir, "-qp", "--scripts", "--queryformat",
		"[%{FILENAMES} %{FILEMODES:perms} %{FILEUSERNAME} %{FILEFLAGS:fflags}\n]", rpms[0])
	contains(t, files, "/usr/bin/redoubt-server -rwxr-xr-x root", "/redoubt@.service -rw-r--r-- root",
		"/etc/redoubt/redoubt.conf -rw-r----- redoubt cn\n", "useradd")
	if strings.Contains(files, "\n/var/") {
		t.Errorf("the .rpm owns files under /var, and would remove them:\n%s", files)
	}
}

// bootWithPackage boots machine i, with the .deb in /root.
func (l *lab) bootWithPackage(i int) *system {
	s := l.boot(i)
	outside(l.t, "cp", filepath.Join(os.Getenv(distVariable), debName),
		fmt.Sprintf("/proc/%d/root/root", s.cmd.Process.Pid))
	// Images often leave out manuals. The index of man pages takes long to update.
	s.run("rm -f /etc/dpkg/dpkg.cfg.d/* /var/lib/man-db/auto-update")
	return s
}

// lifeOfThePackage installs, uses, upgrades and purges the .deb on one machine.
func lifeOfThePackage(t *testing.T, l *lab) {
	const (
		install = "dpkg -i " + debName
		units   = " redoubt redoubt@7001"
		pids    = "systemctl show -P MainPID" + units
	)
	s := l.bootWithPackage(0)
	s.run(install)
	contains(t, s.run("systemctl show redoubt"), "ActiveState=inactive", "UnitFileState=disabled")
	if out := s.run("systemd-analyze verify redoubt.service redoubt@7001.service"); out != "" {
		t.Errorf("systemd-analyze: %s", out)
	}
	contains(t, s.run("man redoubt-server"), "standalone-port")
	contains(t, s.run("man redoubt-cluster"), "rebalance", "--addr")
	contains(t, s.run(". /usr/share/bash-completion/completions/redoubt-cluster; complete -p"),
		" redoubt-cluster")

	// As shipped, a node serves its own machine alone.
	s.run("systemctl enable --now" + units)
	contains(t, s.run("redis-cli -p 7000 PING"), "PONG")
	for _, port := range []int{7000, 7100, 7001, 7101} {
		conn, err := client.Open(t.Context(), proc.Dial, l.at(0, port), patience)
		must(t, err)
		_, err = conn.Ask("PING")
		conn.Close()
		contains(t, fmt.Sprint(err), "DENIED")
	}
	for _, port := range []int{7300, 7301} {
		_, err := get(l.at(0, port), "/metrics", "")
		contains(t, fmt.Sprint(err), "403")
	}
	contains(t, s.run("cat /proc/$(systemctl show -P MainPID redoubt)/status"),
		"Uid:\t"+s.run("id -u redoubt")+"\t", "CapBnd:\t0000000000000000", "Seccomp:\t2")

	// A password that CONFIG REWRITE has stored outlasts a kill, and systemd starts the node again.
	s.run("redis-cli -e -p 7000 CLUSTER ADDSLOTSRANGE 0 16383")
	s.run(`printf 'CONFIG SET requirepass secret\nCONFIG REWRITE\n' | redis-cli -p 7000`)
	writeKeys(t, l.at(0, 7100), "secret")
	s.run("systemctl kill --signal KILL" + units)
	for _, port := range []int{7000, 7001} {
		s.await(fmt.Sprintf("redis-cli -e -a secret -p %d PING", port), 0)
		contains(t, s.run(fmt.Sprintf("redis-cli -p %d PING", port)), "NOAUTH")
	}
	checkKeys(t, l.at(0, 7100), "secret")
	for _, secret := range []string{"/etc/redoubt/redoubt.conf", "/var/lib/redoubt/7001/nodes.conf"} {
		out, _ := s.try("setpriv --reuid nobody --regid nogroup --clear-groups cat " + secret)
		contains(t, out, "Permission denied")
	}

	// An upgrade restarts nothing, and keeps the configuration.
	before := s.run(pids)
	s.run(install)
	if after := s.run(pids); after != before {
		t.Errorf("the processes were %q, and are %q after an upgrade", before, after)
	}
	s.run("systemctl is-enabled" + units + " && systemctl restart" + units)
	checkKeys(t, l.at(0, 7100), "secret")

	// A purge stops the nodes, and leaves their data.
	s.run("dpkg --purge redoubt")
	if left := s.run("ls /etc/systemd/system/*/redoubt* /etc/redoubt 2>/dev/null || true; " +
		"grep -l redoubt /proc/[0-9]*/comm 2>/dev/null || true"); left != "" {
		t.Errorf("left after the purge:\n%s", left)
	}
	s.run(install + "; echo requirepass new >>/etc/redoubt/redoubt.conf; systemctl start redoubt")
	checkKeys(t, l.at(0, 7100), "new")
}
