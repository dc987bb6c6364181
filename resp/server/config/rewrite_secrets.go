package config

import (
	"fmt"
	"maps"
)

// A secret stays in the included file that has it. A copy in the main file would go on counting
// after the secret was changed in its place, and may be readable for more people.

// ForRewrite returns the configuration whose Rewrite is to replace old, the main file: it knows the
// secrets that the included files have now, since another node may have rewritten one. It refuses
// if such a file would give the next start another secret than the present one.
func (c *Config) ForRewrite(old []byte) (*Config, error) {
	files, err := c.reload(string(old))
	if err != nil {
		return nil, err
	}
	next := c.clone()
	next.included = maps.Clone(c.included)
	for i, d := range c.reg.list {
		if d.flags&sensitive == 0 {
			continue
		}
		value, included := files.included[i]
		if value != "" && value == files.text[i] && value != c.text[i] {
			return nil, fmt.Errorf("an included file has another %s, and secrets are not copied out "+
				"of such files: make it the same there, or with CONFIG SET", d.name)
		}
		if included {
			next.included[i] = value
		} else {
			delete(next.included, i)
		}
	}
	return next, nil
}

// isIncludedSecret reports whether directive i is a secret that an included file has as it is.
func (c *Config) isIncludedSecret(i int) bool {
	return c.reg.list[i].flags&sensitive != 0 && c.text[i] != "" && c.included[i] == c.text[i]
}

// noticeOverriddenSecrets tells of secrets whose change in an included file has no effect.
func (c *Config) noticeOverriddenSecrets() {
	for i, d := range c.reg.list {
		if d.flags&sensitive != 0 && c.included[i] != "" && c.included[i] != c.text[i] {
			c.notice(d.name, "is set in an included file too, and that value does NOT count")
		}
	}
}
