// Command manual prints the manual page of redoubt-cluster, which it makes from the help of its
// commands. It is a program of its own so that redoubt-cluster needs no library for Markdown.
package main

import (
	"cmp"
	"fmt"
	"log"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/cpuguy83/go-md2man/v2/md2man"
	"github.com/urfave/cli/v3"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/tree"
	"github.com/redoubtdb/redoubt/resp/server/config"
)

func main() {
	if _, err := os.Stdout.Write(page()); err != nil {
		log.Fatal(err)
	}
}

const foot = `# ENVIRONMENT

**` + access.AddrVariable + `**
: Stands in for **--addr**, unless **--port** or **--dir** name the local cluster.

**` + access.PasswordVariable + `**
: Stands in for **--pass**, which other users of the machine could see.

**NO_COLOR**
: Turns colours off.

# EXIT STATUS

0 on success, 1 on failure, and 2 for an unknown command or flag. **status** ends with its verdict.

# SEE ALSO

**redoubt-server**(1), **redis-cli**(1)
`

func page() []byte {
	var b strings.Builder
	root := tree.Root()
	fmt.Fprintf(&b, "%s 1 \"\" \"Redoubt %s\" \"User Commands\"\n===\n\n",
		strings.ToUpper(root.Name), config.Version)
	fmt.Fprintf(&b, "# NAME\n\n%s - %s\n\n# SYNOPSIS\n\n%s\n\n# DESCRIPTION\n\n%s\n# COMMANDS\n\n",
		root.Name, root.Usage, escape(root.UsageText), prose(root.Description))
	connection := new(access.Access).Flags()
	for _, c := range root.Commands {
		fmt.Fprintf(&b, "## %s\n\n%s", escape(c.Name+" [FLAG...] "+c.ArgsUsage), prose(c.Description))
		writeFlags(&b, slices.DeleteFunc(c.VisibleFlags(), func(f cli.Flag) bool {
			return slices.ContainsFunc(connection, func(shared cli.Flag) bool {
				return shared.Names()[0] == f.Names()[0]
			})
		}))
	}
	b.WriteString("## completion bash|zsh|fish\n\nPrints the script that completes command lines in " +
		"that shell.\n\n# CONNECTION\n\nAll commands take these flags, but **up** and **down** have " +
		"no **--addr**.\n\n")
	writeFlags(&b, connection)
	return md2man.Render([]byte(b.String() + foot))
}

var (
	markup      = regexp.MustCompile("[\\\\`*_<>\\[\\]]")
	placeholder = regexp.MustCompile("`([^`]*)`")
)

func escape(text string) string { return markup.ReplaceAllString(text, `\$0`) }

// prose turns a description into Markdown. Its indented lines stay as they are.
func prose(text string) string {
	var b strings.Builder
	verbatim := false
	for line := range strings.Lines(text + "\n\n") {
		if strings.HasPrefix(line, " ") != verbatim {
			if verbatim = !verbatim; verbatim {
				b.WriteString("\n")
			}
			b.WriteString("```\n")
		}
		if !verbatim {
			line = escape(line)
		}
		b.WriteString(line)
	}
	return b.String()
}

// writeFlags writes a list of definitions. A usage names its flag's value between backticks.
func writeFlags(b *strings.Builder, flags []cli.Flag) {
	for _, f := range flags {
		var names []string
		for _, name := range f.Names() {
			names = append(names, "**"+"--"[:min(len(name), 2)]+name+"**")
		}
		doc := f.(cli.DocGenerationFlag)
		head, usage := strings.Join(names, ", "), doc.GetUsage()
		if doc.TakesValue() {
			value := "VALUE"
			if m := placeholder.FindStringSubmatch(usage); m != nil {
				value = m[1]
			}
			head += " *" + escape(value) + "*"
			if text := cmp.Or(doc.GetDefaultText(), doc.GetValue()); text != "" && text != `""` &&
				doc.IsDefaultVisible() {
				usage += " (default: " + text + ")"
			}
		}
		fmt.Fprintf(b, "%s\n: %s\n\n", head, escape(strings.ReplaceAll(usage, "`", "")))
	}
}
