package health

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// The notes about configurations. An operator may have chosen these, so they leave the verdict
// alone. Nodes tend to share a configuration, and one note names all that it concerns.

func (j *judge) findSettings() {
	j.noteSetting(PlainPortOpen,
		"TLS demands certificates, but a plain port takes anybody without a password: %s",
		"Set that port or standalone-port to 0, or set a password",
		func(s Settings) (string, bool) {
			ports := strings.Trim(fmt.Sprint(s.OpenPorts), "[]")
			return " (port " + strings.ReplaceAll(ports, " ", " and ") + ")", ports != ""
		})
	j.findPasswords()
	j.noteSetting(PasswordDiffers, "The cluster has another password than the configuration of %s",
		"The cluster's holds. Write it into the files and restart, or send CONFIG SET requirepass; "+
			"ACL LOAD takes over a changed aclfile",
		func(s Settings) (string, bool) { return "", s.PasswordDiffers })
	j.noteSetting(WeakFsync, "A loss of power can lose acknowledged writes, by the appendfsync of %s",
		"To rule that out, restart with appendfsync always",
		func(s Settings) (string, bool) {
			return " (" + s.AppendFsync + ")", s.AppendFsync != "" && s.AppendFsync != "always"
		})
	for i := range j.s.Groups {
		j.findDifferences(&j.s.Groups[i])
	}
}

// findPasswords notes nodes with different passwords. Until a cluster has users, each node has the
// password of its own configuration.
func (j *judge) findPasswords() {
	f := Finding{Code: PasswordDiffers,
		Next: "Each opens the cluster. Give all nodes the same one in their files, and restart them"}
	sharing := map[string][]string{} // addresses by tag
	for _, n := range j.s.Nodes {
		if r := j.Reports[n.ID]; r != nil && r.Settings.PasswordTag != "" {
			f.Nodes = append(f.Nodes, n.ID)
			sharing[r.Settings.PasswordTag] = append(sharing[r.Settings.PasswordTag], n.Addr)
		}
	}
	var texts []string
	for _, addrs := range sharing {
		texts = append(texts, "one at "+list(addrs, ", "))
	}
	slices.Sort(texts)
	if len(texts) > 1 {
		f.Text = "The nodes have different passwords: " + list(texts, "; ")
		j.add(f)
	}
}

// noteSetting adds a note if a setting concerns any node. format gets their addresses, each with
// the detail that concerns returns.
func (j *judge) noteSetting(
	code Code, format, next string, concerns func(Settings) (detail string, yes bool),
) {
	f := Finding{Code: code, Next: next}
	var names []string
	for _, n := range j.s.Nodes {
		if n.Report == nil {
			continue
		}
		if detail, yes := concerns(n.Report.Settings); yes {
			f.Nodes, names = append(f.Nodes, n.ID), append(names, n.Addr+detail)
		}
	}
	if f.Text = fmt.Sprintf(format, list(names, ", ")); len(names) > 0 {
		j.add(f)
	}
}

// findDifferences notes the directives about keys that a failover in a group would change. Groups
// may differ from each other, as when their machines do.
func (j *judge) findDifferences(g *Group) {
	type setting struct{ value, addr string }
	settings := map[string][]setting{} // by directive
	f := Finding{Code: DirectivesDiffer, Next: "Set them alike, with CONFIG SET and in the files"}
	for _, m := range g.Members {
		if r := j.Reports[m.Node]; r != nil && r.Settings.Keys != nil && !m.Witness && !m.Lost {
			f.Nodes = append(f.Nodes, m.Node)
			for name, value := range r.Settings.Keys {
				settings[name] = append(settings[name], setting{value, m.Addr})
			}
		}
	}
	var texts []string
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		all := settings[name]
		if !slices.ContainsFunc(all, func(s setting) bool { return s.value != all[0].value }) {
			continue
		}
		var values []string
		for _, s := range all {
			values = append(values, fmt.Sprintf("%q at %s", s.value, s.addr))
		}
		texts = append(texts, name+" is "+list(values, ", "))
	}
	if f.Text = "A failover may change how keys are treated: " + list(texts, "; "); len(texts) > 0 {
		j.add(f)
	}
}
