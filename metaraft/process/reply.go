package process

import (
	"errors"
	"fmt"
	"strings"

	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Errors as clients see them.

// ReplyError is an error whose text is the reply that a client sees.
type ReplyError string

func (e ReplyError) Error() string { return string(e) }

// ErrTimedOut is returned when a change may still take effect.
var ErrTimedOut = ReplyError("ERR the cluster has not done this in time, and may still do it: " +
	"see whether it has before you repeat it")

// ErrChanging is returned while the node is on its way from one cluster to another.
var ErrChanging = ReplyError("ERR this node is joining or leaving a cluster, try again")

// ClientError turns the error of a change of the map into a reply. The frontend rewords the errors
// for which Redis has a text of its own.
func ClientError(err error) error {
	switch {
	case err == nil, errors.Is(err, ErrChanging):
		return err
	case errors.Is(err, slotmap.ErrLibrary): // clients see what follows the colon
		_, text, _ := strings.Cut(err.Error(), slotmap.ErrLibrary.Error()+": ")
		return ReplyError("ERR " + text)
	case errors.Is(err, metaraft.ErrNoLeader):
		return fmt.Errorf("ERR %w: start the nodes that are down; CLUSTER GROUPS lists the voters. "+
			"If most of those are gone for good, run redoubt-cluster recover (CLUSTER RECOVER)", err)
	}
	return fmt.Errorf("ERR %w", err)
}
