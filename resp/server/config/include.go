package config

import (
	"cmp"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// An include has to read the same files as in Redis: one that it misses may have the password. So
// paths go to the operating system as they were written. filepath's Join and Glob would cut ".."
// short, which leads elsewhere after a symbolic link.

// maxIncludeDepth bounds nested include directives.
const maxIncludeDepth = 16

// wildcards are the characters that make a name a pattern.
const wildcards = "*?["

// include reads further files. A pattern stands for those that match now, in order, maybe none.
func (l *loader) include(name string) error {
	if l.circles { // going on would read the files again and again
		return nil
	}
	if l.circles = l.depth == maxIncludeDepth; l.circles {
		return errIncludeDepth
	}
	l.depth++
	defer func() { l.depth-- }()
	l.noteOverrides()
	prefix, err := l.includePrefix(name)
	if err != nil {
		return &OpenError{File: name, Err: err}
	}
	files := []string{prefix + name}
	if strings.ContainsAny(name, wildcards) {
		if files, err = glob(prefix, name); err != nil {
			return &OpenError{File: prefix + name, Err: err}
		}
	}
	if len(files) == 0 {
		l.config.notice("include", "has no effect: no file matches "+prefix+name)
	}
	for _, file := range files {
		content, err := l.read(file)
		if err != nil {
			l.faults = append(l.faults, err)
			continue
		}
		l.load(file, content)
	}
	return nil
}

// includePrefix returns what goes before a name. A relative one begins at the dir that has been
// read so far, which is noted for a rewrite.
func (l *loader) includePrefix(name string) (string, error) {
	if filepath.IsAbs(name) {
		return "", nil
	}
	dir := cmp.Or(l.config.str("dir"), ".")
	if l.base != "" && !filepath.IsAbs(dir) { // the node has changed to dir since its start
		dir = l.base + "/" + dir
	}
	rewritten, err := filepath.Abs(dir)
	if err != nil {
		return "", err
	}
	if leadsElsewhere(dir, rewritten) {
		rewritten = dir // so a rewrite keeps this line of dir
	}
	l.config.includeDirs = append(l.config.includeDirs, rewritten)
	if dir == "." {
		return "", nil
	}
	return strings.TrimSuffix(dir, "/") + "/", nil
}

// leadsElsewhere reports whether name exists, and is not the same file as other.
func leadsElsewhere(name, other string) bool {
	first, err := os.Stat(name)
	second, _ := os.Stat(other)
	return err == nil && !os.SameFile(first, second)
}

// glob returns the sorted paths that consist of prefix and a match of pattern. It reads the pattern
// as the C library does for Redis; Go has another sign for negation, and no named classes.
func glob(prefix, pattern string) ([]string, error) {
	if strings.Contains(strings.ReplaceAll(pattern, `\[`, "x"), "[:") {
		return nil, errNamedClass
	}
	parts := strings.Split(strings.NewReplacer(`\[`, `\[`, "[!", "[^").Replace(pattern), "/")
	for _, part := range parts {
		if _, err := path.Match(part, ""); err != nil {
			return nil, err
		}
	}
	return slices.Sorted(slices.Values(expand(prefix, parts))), nil
}

// expand returns the existing paths that consist of prefix and a name for each of the parts.
func expand(prefix string, parts []string) (paths []string) {
	for _, name := range matchingNames(prefix, parts[0]) {
		if len(parts) > 1 {
			paths = append(paths, expand(prefix+name+"/", parts[1:])...)
		} else if _, err := os.Lstat(prefix + name); err == nil {
			paths = append(paths, prefix+name)
		}
	}
	return paths
}

// matchingNames returns the names in dir for one part of a valid pattern. No wildcard matches a
// leading dot.
func matchingNames(dir, part string) (names []string) {
	if !strings.ContainsAny(part, wildcards+`\`) {
		return []string{part}
	}
	dotted := strings.HasPrefix(strings.TrimPrefix(part, `\`), ".")
	entries, _ := os.ReadDir(cmp.Or(dir, ".")) // as in Redis, one that cannot be read has no match
	for _, e := range entries {
		if ok, _ := path.Match(part, e.Name()); ok && (dotted || e.Name()[0] != '.') {
			names = append(names, e.Name())
		}
	}
	return names
}

// noteOverrides runs before an include. It looks at the directives whose present value an included
// file may build on, and notes those that the main file has changed since an earlier one set them.
func (l *loader) noteOverrides() {
	c := l.config
	for _, name := range []string{"client-output-buffer-limit", "save", "dir"} {
		i, _ := c.reg.find(name)
		if value, ok := c.included[i]; ok && value != c.text[i] {
			c.overridden = append(c.overridden, i)
		}
	}
}
