package load

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"strings"

	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/slotmap"
)

// keyCommands has an example of each command with keys that a restore may send. KEY is the key.
var keyCommands = []string{
	"EXISTS KEY", "RESTORE KEY 0 v", "PEXPIRETIME KEY", "DUMP KEY",
	// for large values
	"DEL KEY", "APPEND KEY v", "RPUSH KEY v", "SADD KEY v", "HSET KEY f v", "ZADD KEY 0 v",
	"XADD KEY 1 f v", "XSETID KEY 1", "XGROUP CREATE KEY g 1", "XGROUP CREATECONSUMER KEY g c",
	"XCLAIM KEY g c 0 1", "XDEL KEY 1", "XTRIM KEY MAXLEN 0", "STRLEN KEY", "LLEN KEY", "SCARD KEY",
	"HLEN KEY", "ZCARD KEY", "XLEN KEY", "HPEXPIREAT KEY 0 FIELDS 1 f", "PEXPIREAT KEY 0",
	"RENAME KEY KEY", "RENAMENX KEY KEY",
}

// checkRights returns an error unless the user may run keyCommands on any key, and the other
// commands. It queues them in a transaction that it never runs: unlike ACL DRYRUN, that needs no
// administrator's rights.
func (t *target) checkRights(ctx context.Context, others ...string) error {
	c, err := t.dial(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	key := "redoubt-import:" + rand.Text()
	for _, line := range append(append([]string{"MULTI"}, keyCommands...), others...) {
		reply := c.Do(strings.Fields(strings.ReplaceAll(line, "KEY", key))...)
		switch {
		case client.Broken(reply):
			return reply.Err
		case reply.Err == nil:
		case isRefused(reply.Err):
			return fmt.Errorf("the user %q lacks rights for a restore, which may write to any key: %w",
				cmp.Or(t.access.User, slotmap.DefaultUser), reply.Err)
		case line == "MULTI": // the others would run
			return fmt.Errorf("MULTI: %w", reply.Err)
		}
	}
	return nil
}

// isRefused reports whether err has a node's answer to a user who lacks a right.
func isRefused(err error) bool { return strings.Contains(err.Error(), "NOPERM ") }
