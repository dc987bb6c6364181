package sim

import (
	"context"
	"sync/atomic"

	"github.com/redoubtdb/redoubt/shardgroup/migrate"
)

// probe is how tests take part in the migrations of all nodes. Where nothing is set it does
// nothing.
type probe struct {
	OnStep     atomic.Pointer[func(migrate.Step)]
	OnTransfer atomic.Pointer[TransferFunc]
	Robbed     atomic.Int32 // pieces whose keys a test has taken away
}

// TransferFunc is migrate.Probe.Transfer.
type TransferFunc func(context.Context, func(context.Context) ([]byte, error)) ([]byte, error)

var _ migrate.Probe = &probe{}

// At implements migrate.Probe.
func (p *probe) At(s migrate.Step) {
	if f := p.OnStep.Load(); f != nil {
		(*f)(s)
	}
}

// Transfer implements migrate.Probe.
func (p *probe) Transfer(
	ctx context.Context, send func(context.Context) ([]byte, error),
) ([]byte, error) {
	if f := p.OnTransfer.Load(); f != nil {
		return (*f)(ctx, send)
	}
	return send(ctx)
}
