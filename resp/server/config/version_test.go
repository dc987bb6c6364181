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
