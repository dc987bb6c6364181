package config_test

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/resp/server/config"
)

// parseFiles reads /main.conf of files that are given by their names.
func parseFiles(files map[string]string) (*config.Config, []config.Notice, error) {
	return config.Parse([]string{"/main.conf"}, func(name string) ([]byte, error) {
		if content, ok := files[name]; ok {
			return []byte(content), nil
		}
		return nil, os.ErrNotExist
	})
}

func parseText(text string) (*config.Config, []config.Notice, error) {
	return parseFiles(map[string]string{"/main.conf": text})
}

func TestForeignDirectivesAreNamedOnceAndKept(t *testing.T) {
	t.Parallel()
	const text = "gopher-enabled no\nGopher-Enabled no\nlist-max-ziplist-entries 512\n" +
		"off-cpu-tracking yes\nsearch-workers 4\njson.max-path-limit 9\nts-num-threads 3\n" +
		"ts-topology-events yes\n" +
		"tls-auth-clients-user OFF\nloadmodule ./modules/redisjson/rejson.so\nrole r +get\n"
	c, notices, err := parseText(text)
	if err != nil {
		t.Fatal(err)
	}
	want := [][]string{{"gopher-enabled", "list-max-ziplist-entries", "off-cpu-tracking",
		"search-workers", "json.max-path-limit", "ts-num-threads", "ts-topology-events",
		"tls-auth-clients-user"},
		{"loadmodule rejson"}}
	if !slices.EqualFunc(notices, want, func(n config.Notice, names []string) bool {
		return slices.Equal(n.Names, names) && strings.HasPrefix(n.Text, "has no effect")
	}) {
		t.Errorf("notices: %v", notices)
	}
	if got := string(c.Rewrite([]byte(text))); !strings.HasPrefix(got, text) {
		t.Errorf("rewritten:\n%s", got)
	}
}

func TestValuesOfOtherServers(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"loglevel NOTHING":                      "warning",
		"maxmemory-policy allkeys-lrm":          "allkeys-lru",
		"maxmemory-policy volatile-lrm":         "volatile-lru",
		"repl-diskless-load flush-before-load":  "disabled",
		"shutdown-on-sigterm failover":          "default",
		`shutdown-on-sigterm "safe save"`:       "save",
		"rdbcompression zstd":                   "yes",
		"cluster-slot-stats-enabled cpu net":    "yes",
		"cluster-replica-no-failover if-empty":  "no",
		"notify-keyspace-events KEocx":          "xKE",
		"cluster-node-timeout 100":              "300",
		"cluster-node-timeout 3600000000000000": "600000",
		"io-threads 200":                        "128",
	} {
		c, notices, err := parseText(line)
		if err != nil {
			t.Errorf("%s: %v", line, err)
			continue
		}
		got, _ := c.Value(strings.Fields(line)[0])
		if got != want || !strings.Contains(notices[0].Text, "in place of") {
			t.Errorf("%s: %q, %v", line, got, notices)
		}
	}
	if c := parse(t, "--primaryauth", "pw"); c.Security.MasterAuth != "pw" ||
		!c.Sensitive("primaryauth") {
		t.Error("primaryauth is not masterauth")
	}
}

func TestWhatCannotBeNeglectedIsRefused(t *testing.T) {
	t.Parallel()
	for line, reason := range map[string]string{
		"tls-auth-clients-user CN":     "would be the default user",
		"tls-expected-peer-name n.org": "no name in a certificate",
		"preload-file rdb:/dump.rdb":   "redoubt-cluster import",
		"import-mode yes":              "would expire",
		"loadmodule libvalkey_ldap.so": "no module interface",
		"ldap.servers ldap://x":        "no module interface",
		"ts-port 6380":                 "Did you mean 'tls-port'?",
		"\ufeffrequirepass x":          "byte order mark",
		"hash-seed":                    "wrong number of arguments",
	} {
		if _, _, err := parseText(line); err == nil || !strings.Contains(err.Error(), reason) {
			t.Errorf("%s: %v", line, err)
		}
	}
}

func TestAllWrongLinesAreNamed(t *testing.T) {
	t.Parallel()
	_, _, err := parseFiles(map[string]string{
		"/main.conf": "maxmemroy 1gb\ninclude /a\ninclude /gone\nappendfsync everysek\n" +
			"rename-comand config s3cret\nxyzzy 1\ninclude /loop\n",
		"/a":    "port 1\nrequirepas x\nport \"",
		"/loop": "include /loop\ninclude /loop\ninclude /loop\n",
	})
	faults, _ := errors.AsType[config.Faults](err)
	var got []string
	for _, fault := range faults {
		if f, ok := errors.AsType[*config.FileError](fault); ok {
			got = append(got, fmt.Sprintf("%s:%d %s", f.File, f.Line, f.Nearest))
		} else if f, ok := errors.AsType[*config.OpenError](fault); ok {
			got = append(got, f.File)
		}
	}
	want := []string{":1 maxmemory", "/a:2 requirepass", "/a:3 ", "/gone", ":4 everysec",
		":5 rename-command", ":6 ", "/loop:1 "}
	if !slices.Equal(got, want) {
		t.Errorf("got %q\nwant %q", got, want)
	}
	if text := err.Error(); strings.Contains(text, "s3cret") || strings.Count(text, "FATAL") != 1 {
		t.Error(text)
	}
}

func TestLineEndsTabsAndCase(t *testing.T) {
	t.Parallel()
	c, _, err := parseText("\t# a\r\nPrimaryAuth\tPw\r\n  LOOKAHEAD \t 16\r\nRENAME-COMMAND\ta\tB")
	if err != nil || c.Security.MasterAuth != "Pw" ||
		!slices.Equal(c.Extras[0].Words, []string{"rename-command", "a", "B"}) {
		t.Error(err)
	}
}

func TestSocketWithoutPortIsASingleServer(t *testing.T) {
	t.Parallel()
	for text, alone := range map[string]bool{
		"port 0\nunixsocket s": true, "unixsocket s": false,
		"port 0\nunixsocket s\ncluster-enabled yes": false,
	} {
		if c, _, err := parseText(text); err != nil || c.Standalone.Alone != alone ||
			(c.Clients.Databases == 16) != alone {
			t.Errorf("%q: %v", text, err)
		}
	}
}

func TestDatabasesOfEachMode(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]int{
		"databases 16\ncluster-databases 2\ncluster-enabled no": 16,
		"cluster-databases 2\ndatabases 16":                     2,
	} {
		if c, _, err := parseText(text); err != nil || c.Clients.Databases != want {
			t.Errorf("%q: %v", text, err)
		}
	}
}
