package main

import (
	"fmt"
	"io"
	"log/slog"

	"github.com/redoubtdb/redoubt/cmd/redoubt-server/node"
)

// logFormat is the value of log-format.
type logFormat string

const (
	formatPairs logFormat = "logfmt"
	formatJSON  logFormat = "json"
)

// newLogger returns a logger that writes each line with one call of out.Write.
func newLogger(out io.Writer, format logFormat, level slog.Leveler) *slog.Logger {
	options := &slog.HandlerOptions{Level: level, ReplaceAttr: readable}
	if format == formatJSON {
		return slog.New(slog.NewJSONHandler(out, options))
	}
	return slog.New(slog.NewTextHandler(out, options))
}

// readable names the level verbose, and gives a value the same text in both formats. In JSON a
// duration would otherwise be nanoseconds, and an address a structure.
func readable(_ []string, a slog.Attr) slog.Attr {
	switch v := a.Value; {
	case v.Kind() != slog.KindAny && v.Kind() != slog.KindDuration:
	case v.Any() == node.LevelVerbose:
		a.Value = slog.StringValue("VERBOSE")
	default:
		if text, ok := v.Any().([]byte); ok {
			return slog.String(a.Key, string(text))
		}
		a.Value = slog.StringValue(fmt.Sprintf("%+v", v.Any()))
	}
	return a
}

// levelOf maps Redis' log levels.
func levelOf(name string) slog.Level {
	switch name {
	case "debug":
		return slog.LevelDebug
	case "verbose":
		return node.LevelVerbose
	case "warning":
		return slog.LevelWarn
	}
	return slog.LevelInfo
}
