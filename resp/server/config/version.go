package config

import (
	"runtime/debug"
	"sync"
)

// Version is the version of Redoubt.
const Version = "0.1.0"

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
const RedisVersion = "7.0.15"
