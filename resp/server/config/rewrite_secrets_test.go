package config_test

import (
	"os"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/resp/server/config"
)

// CONFIG REWRITE copies no secret of an included file, and never says OK where the next start would
// take another one from there. The include is relative, and the node has changed its directory.
func TestRewriteLeavesSecretsInIncludedFiles(t *testing.T) {
	const refused = "refused"
	for _, c := range []struct{ name, own, included, set, includedNow, want string }{
		{name: "unchanged", included: "a", includedNow: "a"},
		{name: "changed in both", included: "a", set: "b", includedNow: "b"},
		{name: "new in both", set: "b", includedNow: "b"},
		{name: "a copy is removed", own: "a", included: "a", set: "b", includedNow: "b"},
		{name: "changed by command", included: "a", set: "b", includedNow: "a", want: refused},
		{name: "changed in the file", included: "a", includedNow: "b", want: refused},
		{name: "its own", own: "b", included: "a", set: "c", includedNow: "a", want: "c"},
		{name: "gone from the file", included: "a", want: "a"},
	} {
		for _, directive := range []string{"requirepass", "masterauth", "tls-key-file-pass"} {
			t.Run(c.name+"/"+directive, func(t *testing.T) {
				line := func(value string) string {
					if value == "" {
						return ""
					}
					return directive + " " + config.Quote(value) + "\n"
				}
				write := func(name, text string) {
					if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
						t.Fatal(err)
					}
				}
				t.Chdir(t.TempDir())
				main := "include base.conf\n" + line(c.own)
				write("node.conf", main)
				write("base.conf", line(c.included))
				cfg, _, err := config.Parse([]string{"node.conf"}, os.ReadFile)
				if err == nil && c.set != "" {
					cfg, err = cfg.Set([][2]string{{directive, c.set}}, config.SetOptions{})
				}
				if err != nil {
					t.Fatal(err)
				}
				write("base.conf", line(c.includedNow))
				t.Chdir(t.TempDir())

				if cfg, err = cfg.ForRewrite([]byte(main)); (err != nil) != (c.want == refused) {
					t.Fatalf("the error is %v", err)
				} else if err != nil {
					return
				}
				got := ""
				for l := range strings.Lines(string(cfg.Rewrite([]byte(main)))) {
					if strings.HasPrefix(l, directive) {
						got += l
					}
				}
				if got != line(c.want) {
					t.Errorf("the file has %q, want %q", got, line(c.want))
				}
			})
		}
	}
}

// A copy that hides the secret of an included file is named at the start.
func TestOverriddenSecretIsNoticed(t *testing.T) {
	t.Parallel()
	for own, want := range map[string]int{"same": 0, "other": 1} {
		_, notices, err := config.Parse([]string{"--include", "/base.conf", "--requirepass", own},
			func(string) ([]byte, error) { return []byte("requirepass same"), nil })
		if err != nil || len(notices) != want {
			t.Errorf("with the %s password: %v, %v", own, notices, err)
		}
	}
}
