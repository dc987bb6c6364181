package target

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"

	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/slotmap"
)

// keyCommands has an example of each command with keys that a restore may send. KEY is the key.
var keyCommands = []string{
	"EXISTS KEY", "RESTORE KEY 0 v", "SET KEY v", "PEXPIRETIME KEY", "DUMP KEY",
	// for large values
	"DEL KEY", "APPEND KEY v", "RPUSH KEY v", "SADD KEY v", "HSET KEY f v", "ZADD KEY 0 v",
	"XADD KEY 1 f v", "XSETID KEY 1", "XGROUP CREATE KEY g 1", "XGROUP CREATECONSUMER KEY g c",
	"XCLAIM KEY g c 0 1", "XDEL KEY 1", "XTRIM KEY MAXLEN 0", "STRLEN KEY", "LLEN KEY", "SCARD KEY",
	"HLEN KEY", "ZCARD KEY", "XLEN KEY", "HPEXPIREAT KEY 0 FIELDS 1 f", "PEXPIREAT KEY 0",
	"RENAME KEY KEY", "RENAMENX KEY KEY",
}

// CheckRights returns an error unless the user may run keyCommands on any key, and the other
// commands. It queues them in a transaction that it never runs: unlike ACL DRYRUN, that needs no
// administrator's rights.
func (t *Cluster) CheckRights(ctx context.Context, others ...string) error {
	key := "redoubt-import:" + rand.Text()
	_, err := t.Talk(ctx, func(c *client.Conn) client.Reply {
		if reply := c.Do("MULTI"); reply.Err != nil { // the others would run
			return reply
		}
		for _, line := range slices.Concat(keyCommands, others) {
			reply := c.Do(strings.Fields(strings.ReplaceAll(line, "KEY", key))...)
			if client.Broken(reply) || IsRefused(reply.Err) { // rights are checked before MOVED
				return reply
			}
		}
		return client.Reply{} // the transaction ends with the connection
	})
	if IsRefused(err) {
		return fmt.Errorf("the user %q lacks rights for a restore, which may write to any key: %w",
			cmp.Or(t.access.User, slotmap.DefaultUser), err)
	}
	return err
}

// IsRefused reports whether err has a node's answer to a user who lacks a right.
func IsRefused(err error) bool { return err != nil && strings.Contains(err.Error(), "NOPERM ") }
