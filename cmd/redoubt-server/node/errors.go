package node

import (
	"errors"

	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

// replyError is an error whose text is the reply that a client sees.
type replyError string

func (e replyError) Error() string { return string(e) }

// codedError adds its code to an error of slotmap, so that decodeError can restore the error at the
// other end of the bus.
type codedError struct{ err error }

func (e codedError) Error() string { return e.err.Error() }
func (e codedError) Code() string  { return slotmap.ErrorCode(e.err) }

// encodeError prepares an error for the bus.
func encodeError(err error) error {
	if slotmap.ErrorCode(err) == "" {
		return err
	}
	return codedError{err}
}

// codeNotJoined says that a request to join certainly came to nothing.
const codeNotJoined = "not-joined"

// notJoinedError is the answer to a request to join that certainly came to nothing.
type notJoinedError struct{ err error }

func (e notJoinedError) Error() string { return e.err.Error() }
func (notJoinedError) Code() string    { return codeNotJoined }

// decodeError turns what came over the bus back into the slot map's error.
func decodeError(err error) error {
	var remote *bus.RemoteError
	if errors.As(err, &remote) {
		if e := slotmap.ErrorFromCode(remote.Code, remote.Msg); e != nil {
			return e
		}
	}
	return err
}
