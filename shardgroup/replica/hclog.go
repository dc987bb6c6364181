package replica

import (
	"context"
	"fmt"
	"io"
	"log"
	"log/slog"
	"slices"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// LevelVerbose is Redis' log level between debug and notice.
const LevelVerbose = slog.LevelInfo - 2

// hclogger is the library's logger over ours. The library warns of what happens in every group: an
// election, a log that is behind. It also logs errors whenever a peer is unreachable. Both get
// LevelVerbose here, since the node tells of outages itself. Its other errors are warnings, since
// what ends a replica is delivered by Failed.
type hclogger struct {
	log  *slog.Logger
	name string
	args []any
	// peers: all of its errors are about connections to peers.
	peers bool
}

var _ hclog.Logger = (*hclogger)(nil)

func newHclog(l *slog.Logger) *hclogger { return &hclogger{log: l} }

func slogLevel(l hclog.Level) slog.Level {
	switch l {
	case hclog.Error:
		return slog.LevelWarn
	case hclog.Warn, hclog.Info:
		return LevelVerbose
	}
	return slog.LevelDebug
}

// expected reports whether an error with these arguments is usual in a healthy group: a peer
// cannot be reached, or needs entries that are in the snapshot by now, or a witness has declined to
// take a snapshot (ExchangeLog).
func expected(args []any) bool {
	return slices.ContainsFunc(args, func(a any) bool {
		return a == "peer" || a == "target" || a == raft.ErrLogNotFound ||
			a == raft.ErrNothingNewToSnapshot
	})
}

func (h *hclogger) Log(level hclog.Level, msg string, args ...any) {
	if level == hclog.Error && (h.peers || expected(args)) {
		level = hclog.Info
	}
	if level == hclog.Off || level == hclog.Trace || !h.enabled(level) {
		return
	}
	for i, a := range args {
		if f, ok := a.(hclog.Format); ok && len(f) > 0 {
			args[i] = fmt.Sprintf(f[0].(string), f[1:]...)
		}
	}
	h.log.Log(context.Background(), slogLevel(level), "raft: "+msg, args...)
}

func (h *hclogger) enabled(level hclog.Level) bool {
	return h.log.Enabled(context.Background(), slogLevel(level))
}

func (h *hclogger) Trace(msg string, args ...any) { h.Log(hclog.Trace, msg, args...) }
func (h *hclogger) Debug(msg string, args ...any) { h.Log(hclog.Debug, msg, args...) }
func (h *hclogger) Info(msg string, args ...any)  { h.Log(hclog.Info, msg, args...) }
func (h *hclogger) Warn(msg string, args ...any)  { h.Log(hclog.Warn, msg, args...) }
func (h *hclogger) Error(msg string, args ...any) { h.Log(hclog.Error, msg, args...) }

func (h *hclogger) IsTrace() bool { return false }
func (h *hclogger) IsDebug() bool { return h.enabled(hclog.Debug) }
func (h *hclogger) IsInfo() bool  { return h.enabled(hclog.Info) }
func (h *hclogger) IsWarn() bool  { return h.enabled(hclog.Warn) }
func (h *hclogger) IsError() bool { return h.enabled(hclog.Error) }

func (h *hclogger) ImpliedArgs() []any { return h.args }
func (h *hclogger) Name() string       { return h.name }

func (h *hclogger) With(args ...any) hclog.Logger {
	return &hclogger{log: h.log.With(args...), name: h.name, peers: h.peers,
		args: append(append([]any{}, h.args...), args...)}
}

func (h *hclogger) Named(name string) hclog.Logger {
	return &hclogger{log: h.log, name: name, args: h.args, peers: h.peers}
}

func (h *hclogger) ResetNamed(name string) hclog.Logger { return h.Named(name) }

// SetLevel does nothing: the level is that of the slog handler.
func (h *hclogger) SetLevel(hclog.Level) {}

func (h *hclogger) GetLevel() hclog.Level {
	for _, l := range []hclog.Level{hclog.Debug, hclog.Info, hclog.Warn} {
		if h.enabled(l) {
			return l
		}
	}
	return hclog.Error
}

func (h *hclogger) StandardLogger(*hclog.StandardLoggerOptions) *log.Logger {
	return slog.NewLogLogger(h.log.Handler(), LevelVerbose)
}

func (h *hclogger) StandardWriter(o *hclog.StandardLoggerOptions) io.Writer {
	return h.StandardLogger(o).Writer()
}
