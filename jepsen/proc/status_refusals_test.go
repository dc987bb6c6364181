package proc

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/resp/server/health"
)

// The cases of TestStatus in which all nodes are up, and status has something to say all the same.

// connect opens a connection to a node that lasts as long as the test.
func (o operator) connect(addr string) *client.Conn {
	conn, err := client.Open(o.t.Context(), Dial, addr, time.Minute)
	if err != nil {
		o.t.Fatal(err)
	}
	o.t.Cleanup(conn.Close)
	return conn
}

// The node that answers BUSY is the one that status and wait ask.
func statusOfBusyMaster(o operator) {
	t := o.t
	c := o.oneGroup(nodes(t, o.server, 3, "--busy-reply-threshold", "100"))
	master := leader(c)
	const endless = "redis.call('SET', KEYS[1], 1) while true do end"
	go o.connect(c.Addr(master)).Do("EVAL", endless, "1", "key")
	for i := range c.Len() {
		o.awaitVerdict(c.Addr(i), health.Degraded, c.Addr(master)+" answers BUSY", "SCRIPT KILL")
	}
	o.run(true, []string{"wait", "--addr", c.Addr(master)}, "But: "+c.Addr(master)+" answers BUSY")
	succeeds(t, c, master, "SCRIPT", "KILL")
	o.awaitVerdict(c.Addr(master), health.Healthy)
}

// withTLS lets node 0 serve TLS at the port of the last node, and returns the flags to reach that.
func (o operator) withTLS(c *Cluster) []string {
	newAuthority(o.t, c.Dir).sign(o.t, "node", 2)
	last := c.Len() - 1
	if err := c.Configure(0, fmt.Sprintf("tls-port %d\ntls-cert-file node.crt\n"+
		"tls-key-file node.key\ntls-ca-cert-file ca.crt\n", c.Port(last))); err != nil {
		o.t.Fatal(err)
	}
	file := func(name string) string { return filepath.Join(c.Dir, name) }
	return []string{"--addr", c.Addr(last), "--tls", "--cacert", file("ca.crt"),
		"--cert", file("node.crt"), "--key", file("node.key")}
}

// The node that turns clients away is the only one that status knows, with and without TLS.
func statusAtMaxClients(o operator) {
	t := o.t
	c := nodes(t, o.server, 2)
	secure := o.withTLS(c)
	if err := c.Start(0); err != nil {
		t.Fatal(err)
	}
	admin := o.connect(c.Addr(0))
	if err := admin.Do("CONFIG", "SET", "maxclients", "1").Err; err != nil {
		t.Fatal(err)
	}
	o.awaitVerdict(c.Addr(0), health.Degraded, c.Addr(0)+" turns new clients away")
	for _, args := range [][]string{secure, {"--addr", c.Addr(0)}} {
		s, codes := o.survey(args...)
		if s.Verdict != health.Degraded || !slices.Equal(codes, []health.Code{health.MaxClients}) {
			t.Errorf("status %v: %+v", args, s)
		}
	}
}

func statusNotesSettings(o operator) {
	t := o.t
	c := nodes(t, o.server, 2)
	secure := o.withTLS(c)
	if err := c.Start(0); err != nil {
		t.Fatal(err)
	}
	notes := func(args ...string) (texts string) {
		s, _ := o.survey(slices.Concat(secure, args)...)
		for _, f := range s.Findings {
			if f.Level == health.Note {
				texts += f.Text
			}
		}
		return texts
	}
	contains(t, "status", notes(), fmt.Sprintf("a password: %s (port %d)", c.Addr(0), c.Port(0)))
	admin := o.connect(c.Addr(0))
	if err := admin.Do("CONFIG", "SET", "requirepass", "first").Err; err != nil {
		t.Fatal(err)
	}
	if texts := notes("-a", "first"); strings.Contains(texts, "password") {
		t.Errorf("with a password: %s", texts)
	}
	if err := admin.Do("ACL", "SETUSER", "default", "resetpass", ">second").Err; err != nil {
		t.Fatal(err)
	}
	contains(t, "status", notes("-a", "second"),
		"another password than the configuration of "+c.Addr(0))
}
