package proc

import (
	"fmt"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redoubtdb/redoubt/jepsen/tier"
)

// A node whose only standalone port speaks TLS does so on its Sentinel port too. Its clients need
// the password only for the master.
func TestSentinelWithTLS(t *testing.T) {
	c := nodes(t, tier.Server(t, Build), 2) // the second lends its port
	c.Sentinel = true
	ca := newAuthority(t, c.Dir)
	ca.sign(t, "node", 2)
	if err := c.Configure(0, fmt.Sprintf("standalone-tls-port %d\ntls-cert-file node.crt\n"+
		"tls-key-file node.key\ntls-ca-cert-file ca.crt\n", c.Port(1))); err != nil {
		t.Fatal(err)
	}
	if err := c.Start(0); err != nil {
		t.Fatal(err)
	}
	if !Until(time.Minute, func() bool { return Serve(c.Addr(0)) }) {
		t.Fatal("the node does not serve")
	}
	ask(t, c.Addr(0), "CONFIG", "SET", "requirepass", "secret")
	db := redis.NewFailoverClient(&redis.FailoverOptions{
		MasterName: "any", SentinelAddrs: []string{c.SentinelAddr(0)}, Password: "secret",
		TLSConfig: ca.client(t, "node"),
	})
	defer db.Close()
	eventually(t, "a write", func() bool { return db.Set(t.Context(), "a", 1, 0).Err() == nil })
	if r := call(c.SentinelAddr(0), []string{"PING"}); r.Err == nil {
		t.Error("the Sentinel port answers without TLS")
	}
}
