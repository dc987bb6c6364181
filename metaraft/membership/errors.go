package membership

import (
	"errors"
	"fmt"
	"strings"

	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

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

// codeRefused is the code of ErrRefused, and of all errors that wrap it.
const codeRefused = "join-refused"

// refusedError is the type of ErrRefused.
type refusedError struct{}

func (refusedError) Error() string { return "the other side refuses" }
func (refusedError) Code() string  { return codeRefused }

// decodeError turns what came over the bus back into ErrRefused or the slot map's error.
func decodeError(err error) error {
	if remote, ok := errors.AsType[*bus.RemoteError](err); ok {
		if remote.Code == codeRefused {
			return fmt.Errorf("%w%s", ErrRefused, strings.TrimPrefix(remote.Msg, ErrRefused.Error()))
		}
		if e := slotmap.ErrorFromCode(remote.Code, remote.Msg); e != nil {
			return e
		}
	}
	return err
}

// ErrRefused ends an attempt to join for good; the text says why.
var ErrRefused error = refusedError{}

// refuse returns ErrRefused with its reason.
func refuse(why error) error { return fmt.Errorf("%w: %w", ErrRefused, why) }
