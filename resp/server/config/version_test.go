package config

import (
	"runtime/debug"
	"testing"
)

func TestCommitOf(t *testing.T) {
	stamped := &debug.BuildInfo{Settings: []debug.BuildSetting{
		{Key: "vcs.revision", Value: "0123456789abcdef"}, {Key: "vcs.modified", Value: "true"},
	}}
	if hash, dirty := commitOf(stamped, true); hash != "01234567" || !dirty {
		t.Errorf("a build from a changed checkout: %q, %v", hash, dirty)
	}
	for _, build := range []*debug.BuildInfo{nil, {}} {
		if hash, dirty := commitOf(build, build != nil); hash != "00000000" || dirty {
			t.Errorf("a build without a commit: %q, %v", hash, dirty)
		}
	}
}

func TestVersionLine(t *testing.T) {
	const pseudo = "v0.3.1-0.20270108120000-0123456789ab"
	for module, want := range map[string]string{
		"(devel)": "sha=00000000 (follows Redis 7.4.7)",
		"v0.3.0":  "sha=00000000 (follows Redis 7.4.7) module=v0.3.0",
		pseudo:    "sha=01234567 (follows Redis 7.4.7) module=" + pseudo,
	} {
		want = "Redoubt server v=" + Version + " " + want
		build := &debug.BuildInfo{Main: debug.Module{Version: module}}
		if got := versionLine("server", build, true); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
