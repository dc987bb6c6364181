// Package console serves the page at / of http-port, which shows how the cluster is doing.
//
// The page is the files in page/, as they are. It asks console/state for a health.Survey every two
// seconds, and judges nothing itself. Nothing runs in a node while no page is open.
//
// Package web lets users in. A user needs the right to CLUSTER HEALTH for the page, and to SLOWLOG
// GET for the slow commands in it.
package console

import (
	"cmp"
	"context"
	"embed"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/cmd/redoubt-server/web"
	"github.com/redoubtdb/redoubt/resp/server/health"
	"github.com/redoubtdb/redoubt/resp/server/measure"
)

//go:embed page
var page embed.FS

// policy lets the page load only its own files, and forbids the functions that parse markup.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; " +
	"img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; " +
	"require-trusted-types-for 'script'; trusted-types 'none'"

const maxSlowCommands = 32

// Deps is what the console shows.
type Deps struct {
	Survey func(context.Context) (*health.Survey, error)
	Events func() []health.Event         // the oldest first
	Slow   func(n int64) []measure.Entry // the newest first
}

// state is the answer of console/state.
type state struct {
	Survey *health.Survey `json:"survey"`
	Events []health.Event `json:"events"`
	Slow   []slow         `json:"slow,omitzero"` // nil if the user may not see it
	User   string         `json:"user"`
}

// slow is an entry of the slow log.
type slow struct {
	ID      int64     `json:"id"`
	Time    time.Time `json:"time"`
	Micros  int64     `json:"micros"`
	Command string    `json:"command"`
	Client  string    `json:"client"` // its address
	Name    string    `json:"name"`   // that the client has given itself
}

// Routes returns the page, its login, its files, and the state that it shows.
func Routes(d Deps) []web.Route {
	right := []string{"cluster", "health"}
	return []web.Route{
		{Pattern: "/{$}", Command: right, Handler: http.HandlerFunc(serveFile)},
		{Pattern: "/login", Command: right, Handler: http.HandlerFunc(web.ChangeUser)},
		{Pattern: "/console/{file}", Command: right, Handler: http.HandlerFunc(serveFile)},
		{Pattern: "/console/state", Command: right, Handler: http.HandlerFunc(d.serveState)},
	}
}

func serveFile(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Security-Policy", policy)
	http.ServeFileFS(w, r, page, "page/"+cmp.Or(r.PathValue("file"), "index.html"))
}

func (d Deps) serveState(w http.ResponseWriter, r *http.Request) {
	survey, err := d.Survey(r.Context())
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	s := state{Survey: survey, Events: d.Events(), User: web.User(r)}
	if web.May(r, "slowlog", "get") {
		s.Slow = slowCommands(d.Slow(maxSlowCommands))
	}
	w.Header().Set("Content-Type", "application/json")
	// This version of the package writes a nil slice as [], which the page relies on. Zones and
	// names of users may be any bytes.
	_ = json.MarshalWrite(w, s, jsontext.AllowInvalidUTF8(true)) // the browser has gone
}

func slowCommands(entries []measure.Entry) []slow {
	all := make([]slow, len(entries))
	for i, e := range entries {
		words := make([]string, len(e.Args))
		for n, arg := range e.Args {
			words[n] = quoted(arg)
		}
		all[i] = slow{ID: e.ID, Time: time.Unix(e.At, 0), Micros: e.Value,
			Command: strings.Join(words, " "), Client: e.Client, Name: e.Name}
	}
	return all
}

// quoted returns an argument so that its ends, and the bytes that cannot be printed, can be seen.
func quoted(arg string) string {
	q := strconv.Quote(arg)
	if arg == "" || strings.Contains(arg, " ") || q[1:len(q)-1] != arg {
		return q
	}
	return arg
}
