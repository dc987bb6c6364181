package acl

import (
	"slices"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/resp"
)

// Log holds this node's denials for ACL LOG. A repeat within a minute raises an entry's count.
type Log struct {
	mu      sync.Mutex
	entries []logEntry // the newest first
	nextID  int64
}

type logEntry struct {
	what   Event
	count  int64
	id     int64
	first  time.Time
	at     time.Time
	client string
}

// Event is one denial. Equal events share an entry of the log.
type Event struct {
	Why     Denial
	Context string // toplevel, multi or lua
	Object  string // the command, key, channel or name
	User    string
}

// Limits on merging equal events.
const (
	logSameMinutes = 1
	logLooksBack   = 10 // entries
)

// Add records an event. client describes the connection; most is the log's maximum length.
func (l *Log) Add(event Event, client string, most int) {
	now := time.Now()
	e := logEntry{what: event, first: now, at: now, client: client}
	l.mu.Lock()
	defer l.mu.Unlock()
	recent := l.entries[:min(len(l.entries), logLooksBack)]
	i := slices.IndexFunc(recent, func(o logEntry) bool {
		return o.what == e.what && now.Sub(o.at) <= logSameMinutes*time.Minute
	})
	if i >= 0 {
		e.count, e.id, e.first = recent[i].count, recent[i].id, recent[i].first
		l.entries = slices.Delete(l.entries, i, i+1)
	} else {
		e.id = l.nextID
		l.nextID++
	}
	e.count++
	l.entries = slices.Insert(l.entries, 0, e)
	l.entries = slices.Delete(l.entries, min(len(l.entries), most), len(l.entries))
}

// Reset forgets all entries.
func (l *Log) Reset() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.entries = nil
}

// Write writes the newest entries.
func (l *Log) Write(w *resp.Writer, count int64) {
	l.mu.Lock()
	entries := slices.Clone(l.entries[:min(int64(len(l.entries)), max(count, 0))])
	l.mu.Unlock()
	reasons := [...]string{"", "command", "key", "channel", "auth"}
	w.Array(len(entries))
	for _, e := range entries {
		w.Map(10)
		w.BulkString("count")
		w.Int(e.count)
		w.Pair("reason", reasons[e.what.Why])
		w.Pair("context", e.what.Context)
		w.Pair("object", e.what.Object)
		w.Pair("username", e.what.User)
		w.BulkString("age-seconds")
		w.Double(float64(time.Since(e.at).Milliseconds()) / 1000)
		w.Pair("client-info", e.client)
		w.BulkString("entry-id")
		w.Int(e.id)
		w.BulkString("timestamp-created")
		w.Int(e.first.UnixMilli())
		w.BulkString("timestamp-last-updated")
		w.Int(e.at.UnixMilli())
	}
}
