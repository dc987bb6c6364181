package verify

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/bus"
)

// The methods on the bus.
const (
	samplesMethod  = "samples"
	divergedMethod = "diverged"
	digestMethod   = "digest"
	verifyMethod   = "verify"
)

var (
	// errRefused answers a malformed call, or one of a node that is no data member.
	errRefused = errors.New("verify: the call is malformed, or not from a data member")
	// errNoMembers is returned when the map lacks the group.
	errNoMembers = errors.New("verify: the map has no data member of this group")
)

// Deps is what a Verifier needs of its data member.
type Deps struct {
	Self    string // the member's server id
	Log     *slog.Logger
	Samples *Samples
	Digests *Digests

	// DataMembers returns the server ids of the group's data members by the map.
	DataMembers func() []string
	// Call calls a method of another member.
	Call func(ctx context.Context, serverID, method string, body []byte) ([]byte, error)
	// WaitApplied reports whether the entry at index is applied here before done closes.
	WaitApplied func(index uint64, done <-chan struct{}) bool
	// ProposeDigest commits an entry of fsm.KindDigest, and returns its index when it is applied
	// here. It fails unless the member leads.
	ProposeDigest func(ctx context.Context) (index uint64, err error)
	// Diverged stops the member, whose state must not be read any more.
	Diverged func(error)
}

// Verifier compares one data member with the others. It is ready once Deps is filled.
type Verifier struct {
	Deps

	checked    atomic.Uint64
	mismatches atomic.Uint64
	agreed     atomic.Uint64 // the last entry at which this leader found all data members equal

	mu      sync.Mutex // guards alarmed
	alarmed time.Time  // when a difference was last logged
}

// Handlers returns the methods that the member has to answer.
func (v *Verifier) Handlers() map[string]bus.Handler {
	return map[string]bus.Handler{
		samplesMethod: v.serveSamples, divergedMethod: v.serveDiverged,
		digestMethod: v.serveDigest, verifyMethod: v.serveVerify,
	}
}
