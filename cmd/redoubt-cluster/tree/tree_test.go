package tree

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/urfave/cli/v3"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
)

// read parses a command line without running it. It returns the command, its arguments, and the
// flags that are set; or what the program prints.
func read(t *testing.T, line string) (string, error) {
	var got strings.Builder
	root := Root()
	root.Writer = &got
	for _, c := range root.Commands {
		c.Action = func(_ context.Context, cmd *cli.Command) error {
			fmt.Fprint(&got, cmd.Name, cmd.Args().Slice())
			for _, f := range cmd.Flags {
				if name := f.Names()[0]; f.IsSet() {
					fmt.Fprint(&got, " ", name, "=", cmd.Value(name))
				}
			}
			return nil
		}
	}
	err := root.Run(t.Context(), strings.Fields(Program+" "+line))
	return got.String(), err
}

// These lines stand in the manual of release 0.2.0, or were accepted by it.
func TestReleasedCommandLines(t *testing.T) {
	for line, want := range map[string]string{
		"up":                          "up[]",
		"up -port 8000 -dir data":     "up[] port=8000 dir=data",
		"up --port=8000 --dir data":   "up[] port=8000 dir=data",
		"up -- --databases 16":        "up[--databases 16]",
		"up -a secret -- --port 1 -h": "up[--port 1 -h] pass=secret",
		"up -masters 1 -replicas 0":   "up[] masters=1 replicas=0",
		"up -wait 2m -server s":       "up[] server=s wait=2m0s",
		"up -tls -cert c -key k":      "up[] tls=true cert=c key=k",
		"down -port 6379 -dir single": "down[] port=6379 dir=single",
		"status -dir d -masters 1":    "status[] dir=d masters=1",
		"add -replicas 2":             "add[] replicas=2",
		"drain 7002 -port 7100":       "drain[7002] port=7100",
		"remove -wait 5s 7004":        "remove[7004] wait=5s",
		"rebalance -weights 7000=2":   "weights=",

		"import dump.rdb --addr 192.0.2.11:7000":    "import[dump.rdb] addr=[192.0.2.11:7000]",
		"import a --replace b -addr a:1,b:1":        "import[a b] addr=[a:1 b:1] replace=true",
		"import keys.rdb --replace --slots 0-9,100": "import[keys.rdb] replace=true slots=",

		"--version": "Redoubt", "-version": "Redoubt",
		"-h": "Usage:", "-help": "Usage:", "--help": "Usage:", "help": "Usage:",
		"up -h": "--standalone-offset", "remove -h": "--dir", "help status": "--json",
	} {
		if got, err := read(t, line); err != nil || !strings.Contains(got, want) {
			t.Errorf("%s: %q, %v; want %q", line, got, err, want)
		}
	}
}

// shownLine matches a command line up to a comment, a pipe, a redirection or the end of its quotes.
var shownLine = regexp.MustCompile("(?m)(?:^[ $]*|`|\\| |&& )" + Program + " ([a-z-][^#|>`&;\n]*)")

// Every command line that the manual or the help shows is understood.
func TestShownCommandLines(t *testing.T) {
	texts := map[string]string{}
	pages, _ := filepath.Glob("../../../docs/*.md")
	for _, page := range append(pages, "../../../README.md") {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		texts[page] = string(text)
	}
	for _, c := range Root().Commands {
		_, examples, _ := strings.Cut(c.Description, "\nExample")
		if texts[c.Name] = examples; !strings.Contains(examples, Program+" "+c.Name) {
			t.Errorf("the help of %s has no example", c.Name)
		}
	}
	for where, text := range texts {
		for _, m := range shownLine.FindAllStringSubmatch(strings.ReplaceAll(text, "\\\n", " "), -1) {
			// A sentence may name a flag without its value.
			if _, err := read(t, m[1]); err != nil && !strings.Contains(err.Error(), "needs an arg") {
				t.Errorf("%s: %s: %v", where, m[1], err)
			}
		}
	}
}

func TestUsageErrors(t *testing.T) {
	for line, want := range map[string]string{
		"":                   "a command is needed",
		"stauts":             "did you mean status?",
		"rebalanse":          "did you mean rebalance?",
		"xyzzy":              `unknown command "xyzzy": redoubt-cluster -h`,
		"--addr a:1 status":  "the command comes first",
		"down -nonsense":     "not defined: -nonsense: redoubt-cluster down -h",
		"down now":           `no use for "now"`,
		"wait --timeout 5":   "missing unit",
		"wait --timout 5s":   "did you mean --timeout?",
		"wait h:1":           "name a node with --addr h:1",
		"wait h":             `no use for "h"`,
		"up --maxmemory 1gb": "stand behind --",
		"up --addr a:1":      "not defined",
	} {
		_, err := read(t, line)
		if coder, ok := errors.AsType[cli.ExitCoder](err); !ok || coder.ExitCode() != 2 ||
			!strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want status 2 and %q", line, err, want)
		}
	}
}

func TestUpRefuses(t *testing.T) {
	t.Setenv(access.PasswordVariable, "")
	dir := filepath.Join(t.TempDir(), "data")
	for line, want := range map[string]string{
		"-masters 0":                "at least one master",
		"-port 60000":               "do not exist",
		"-tls":                      "-tls needs --cert",
		"-tls -cacert /nonexistent": "no such file",
		"-standalone-offset 5":      "from the number of nodes",
		"maxmemory 1gb":             "stand behind --",

		"-server /nonexistent/redoubt-server -port 19990 -standalone-offset 0": "starting /nonexistent",
	} {
		args := append([]string{Program, "up", "-dir", dir}, strings.Fields(line)...)
		if err := Root().Run(t.Context(), args); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", line, err, want)
		}
	}
}

func TestCompletion(t *testing.T) {
	for line, want := range map[string]string{
		"--generate-shell-completion":             "rebalance",
		"status --js --generate-shell-completion": "--json",
	} {
		if got, err := read(t, line); err != nil || !strings.Contains(got, want) {
			t.Errorf("%s: %q, %v", line, got, err)
		}
	}
}
