package proc

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/ports"
	"github.com/redoubtdb/redoubt/jepsen/tier"
	"github.com/redoubtdb/redoubt/resp/client"
)

const modulePath = "github.com/redoubtdb/redoubt"

// TestInstall installs the programs as the README says, from a git repository outside the checkout,
// and brings a cluster up with them. A replace line in go.mod would stop that, and so would a file
// that may not be part of a module.
func TestInstall(t *testing.T) {
	tier.Need(t, "git")
	repository, commit := publish(t)
	bin := t.TempDir()
	programs := []string{"server", "cluster", "bench", "jepsen"}
	install := []string{"install"}
	for _, name := range programs {
		install = append(install, modulePath+"/cmd/redoubt-"+name+"@"+commit)
	}
	outputIn(t, t.TempDir(), installEnv(t, repository, bin), "go", install...)
	for _, name := range programs {
		line := outputIn(t, bin, nil, filepath.Join(bin, "redoubt-"+name), "--version")
		contains(t, "--version", line, "Redoubt "+name+" v=", " sha="+commit[:8], "-"+commit[:12])
	}

	t.Run("side by side", func(t *testing.T) { upAndDown(t, bin, t.TempDir()) })
	t.Run("server in PATH", func(t *testing.T) {
		path := t.TempDir()
		err := os.Rename(filepath.Join(bin, "redoubt-server"), filepath.Join(path, "redoubt-server"))
		if err != nil {
			t.Fatal(err)
		}
		upAndDown(t, bin, path)
	})
}

// outputIn runs a program in dir, with env added to its environment, and returns what it prints.
func outputIn(t *testing.T, dir string, env []string, program string, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.Command(program, args...)
	cmd.Dir, cmd.Env, cmd.Stderr = dir, append(os.Environ(), env...), &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %v\n%s%s", cmd.Args, err, out, &stderr)
	}
	return strings.TrimSpace(string(out))
}

// plainGit keeps the user's settings away from git, and git away from the network.
var plainGit = []string{"GIT_CONFIG_GLOBAL=" + os.DevNull, "GIT_CONFIG_NOSYSTEM=1",
	"GIT_ALLOW_PROTOCOL=file"}

// publish commits the files of the checkout, as they are now, to a new bare repository.
func publish(t *testing.T) (repository, commit string) {
	t.Helper()
	root := filepath.Dir(outputIn(t, "", nil, "go", "env", "GOMOD"))
	repository = t.TempDir()
	env := append([]string{"GIT_DIR=" + repository,
		"GIT_INDEX_FILE=" + filepath.Join(repository, "index")}, plainGit...)
	git := func(args ...string) string { return outputIn(t, root, env, "git", args...) }
	git("init", "--bare")
	git("--work-tree=.", "add", "--all")
	git("--work-tree=.", "-c", "user.name=test", "-c", "user.email=test@example.invalid",
		"commit", "--quiet", "--message=test")
	return repository, git("rev-parse", "HEAD")
}

// installEnv has go fetch this module from a local repository, and install into bin. The module
// cache is a temporary one. Other modules come from the user's cache, or else from the user's
// proxy: no other host is asked.
func installEnv(t *testing.T, repository, bin string) []string {
	t.Helper()
	goEnv := func(name string) string { return outputIn(t, "", nil, "go", "env", name) }
	proxies := strings.FieldsFunc(goEnv("GOPROXY"), func(r rune) bool { return r == ',' || r == '|' })
	proxies = slices.DeleteFunc(proxies, func(p string) bool { return p == "direct" || p == "off" })
	proxies = slices.Insert(proxies, 0, "file://"+goEnv("GOMODCACHE")+"/cache/download")
	return append([]string{
		"GOBIN=" + bin, "GOMODCACHE=" + t.TempDir(), "GOTOOLCHAIN=local",
		"GOFLAGS=-modcacherw -trimpath", // a cache that can be removed; dependencies compiled once
		"GOPROXY=" + strings.Join(proxies, ","), "GONOPROXY=github.com/redoubtdb", "GOSUMDB=off",
		"GOVCS=github.com/redoubtdb:git,*:off",
		"GIT_CONFIG_COUNT=1", "GIT_CONFIG_KEY_0=url.file://" + repository + ".insteadOf",
		"GIT_CONFIG_VALUE_0=https://" + modulePath,
	}, plainGit...)
}

// upAndDown runs the redoubt-cluster in bin from an empty directory, and uses its cluster.
func upAndDown(t *testing.T, bin, path string) {
	const count = 6
	row, err := ports.Claim(count)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(row.Release)
	work, port := t.TempDir(), row.Numbers[0]
	run := func(command string) string {
		return outputIn(t, work, []string{"PATH=" + path}, filepath.Join(bin, "redoubt-cluster"),
			command, "-port", strconv.Itoa(port), "-standalone-offset", strconv.Itoa(ports.Standalone))
	}
	t.Cleanup(func() {
		run("down")
		for _, port := range row.Numbers {
			if !ports.Free(port) {
				t.Errorf("port %d is in use after down", port)
			}
		}
	})
	contains(t, "up", run("up"), "The cluster is ok")

	c := client.NewCluster(Dial, []string{ports.Local(port)}, clientTimeout)
	defer c.Close()
	if r := c.Do(t.Context(), "SET", "greeting", "hello"); r.Value.String() != "OK" {
		t.Fatalf("SET: %+v", r)
	}
	if r := c.Do(t.Context(), "GET", "greeting"); r.Value.String() != "hello" {
		t.Errorf("GET: %+v", r)
	}
}
