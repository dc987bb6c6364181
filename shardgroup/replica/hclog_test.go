package replica

import (
	"bytes"
	"io"
	"log/slog"
	"regexp"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

func TestHclog(t *testing.T) {
	var out bytes.Buffer
	base := slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: LevelVerbose}))
	var l hclog.Logger = newHclog(base)
	l = l.With("group", "g").Named("x")
	l.Error("lost", "peer", "b", "took", hclog.Fmt("%d ms", 7))
	l.Error("not there", "error", raft.ErrLogNotFound)
	l.Error("no snapshot", "error", raft.ErrNothingNewToSnapshot)
	l.Error("broken", "error", io.ErrUnexpectedEOF)
	l.Warn("behind")
	l.Debug("not shown")
	l.Trace("not shown")
	const want = `level=DEBUG+2 msg="raft: lost" group=g peer=b took="7 ms"
level=DEBUG+2 msg="raft: not there" group=g error="log not found"
level=DEBUG+2 msg="raft: no snapshot" group=g error="nothing new to snapshot"
level=WARN msg="raft: broken" group=g error="unexpected EOF"
level=DEBUG+2 msg="raft: behind" group=g
`
	if s := regexp.MustCompile(`time=\S+ `).ReplaceAllString(out.String(), ""); s != want {
		t.Error(s)
	}
	if l.IsDebug() || !l.IsInfo() || l.IsTrace() || l.GetLevel() != hclog.Info || l.Name() != "x" {
		t.Error("levels")
	}
}
