package config

import (
	"fmt"
	"regexp"
	"runtime/debug"
	"sync"
)

// Version is the version of Redoubt.
const Version = "0.4.0"

// VersionLine returns what a program prints for --version. It begins as that of redis-server does.
// Program is the part of the name after "redoubt-".
func VersionLine(program string) string {
	build, known := debug.ReadBuildInfo()
	return versionLine(program, build, known)
}

func versionLine(program string, build *debug.BuildInfo, known bool) string {
	commit, _ := commitOf(build, known)
	line := fmt.Sprintf("Redoubt %s v=%s sha=%s (follows Redis %s)",
		program, Version, commit, RedisVersion)
	if known && build.Main.Version != "" && build.Main.Version != "(devel)" {
		line += " module=" + build.Main.Version
	}
	return line
}

// pseudoVersion matches the version that go install gives a commit without a tag.
var pseudoVersion = regexp.MustCompile(`\d{14}-([0-9a-f]{8})[0-9a-f]{4}$`)

// Commit returns the commit that this program was built from, and whether files had been changed.
var Commit = sync.OnceValues(func() (hash string, dirty bool) {
	return commitOf(debug.ReadBuildInfo())
})

// commitOf returns the first eight digits of a build's commit; zeros if it names none, as in Redis.
func commitOf(build *debug.BuildInfo, known bool) (hash string, dirty bool) {
	hash = "00000000"
	if !known {
		return hash, false
	}
	if match := pseudoVersion.FindStringSubmatch(build.Main.Version); match != nil {
		hash = match[1]
	}
	for _, s := range build.Settings {
		switch s.Key {
		case "vcs.revision":
			hash = s.Value[:min(len(s.Value), len(hash))]
		case "vcs.modified":
			dirty = s.Value == "true"
		}
	}
	return hash, dirty
}

// RedisVersion is the version of Redis whose commands, texts and directives the server follows.
const RedisVersion = "7.4.7"
