package main

import (
	"bytes"
	"io"
	"net"
	"regexp"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/cmd/redoubt-server/node"
)

// Both formats have the same values, and a client's text stays inside its line.
func TestLogFormats(t *testing.T) {
	for format, want := range map[logFormat]string{
		formatPairs: `level=VERBOSE msg=m addr=192.0.2.1:7000 after=1.5s error=EOF n=3 ` +
			`name="a\n\"b"` + "\n",
		formatJSON: `{"level":"VERBOSE","msg":"m","addr":"192.0.2.1:7000","after":"1.5s",` +
			`"error":"EOF","n":3,"name":"a\n\"b"}` + "\n",
	} {
		var out bytes.Buffer
		log := newLogger(&out, format, levelOf("verbose"))
		log.Debug("not shown")
		log.Log(t.Context(), node.LevelVerbose, "m",
			"addr", &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 7000},
			"after", 1500*time.Millisecond, "error", io.EOF, "n", 3, "name", []byte("a\n\"b"))
		got := regexp.MustCompile(`time=\S+ |"time":"[^"]+",`).ReplaceAllString(out.String(), "")
		if got != want {
			t.Errorf("%s: %s", format, got)
		}
	}
}
