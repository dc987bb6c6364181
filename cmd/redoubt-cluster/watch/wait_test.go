package watch

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
	"github.com/redoubtdb/redoubt/resp/server/health"
)

func TestAwait(t *testing.T) {
	// phase is what the cluster answers from a time on.
	type phase struct {
		from time.Duration
		view access.View
		err  error
	}
	settled := access.View{Survey: &health.Survey{Settled: true, Slots: health.Slots{Served: 1}}}
	behind := access.View{Survey: &health.Survey{Unsettled: []string{"a:1 is behind"}}}
	empty := access.View{Survey: &health.Survey{Settled: true}}
	full := access.View{Survey: &health.Survey{Settled: true, Slots: settled.Slots,
		Findings: []health.Finding{{Code: health.DiskFull, Text: "a:1 has a full disk."}}}}
	const s = time.Second
	for name, c := range map[string]struct {
		phases []phase
		limit  time.Duration
		ends   time.Duration
		err    string
	}{
		"only a check": {phases: []phase{{view: settled}}, ends: steadyTime},
		"a node has been told to stop, and still answers": {
			phases: []phase{{view: settled}, {from: s / 2, err: errors.New("nothing listens")},
				{from: 3 * s, err: access.ErrLoading}, {from: 5 * s, view: behind},
				{from: 8 * s, view: settled}},
			limit: time.Minute, ends: 8*s + steadyTime},
		"it does not catch up": {phases: []phase{{view: behind}}, limit: 4 * s, ends: 4 * s,
			err: "a:1 is behind"},
		"it is back as a cluster of its own": {phases: []phase{{view: empty}}, err: "no slots"},
		"a disk is full":                     {phases: []phase{{view: full}}, err: "a:1 has a full"},
		"it is cut off": {phases: []phase{{view: access.View{Survey: settled.Survey, CutOff: "a:1"}}},
			err: "cut off"},
		"a wrong password": {phases: []phase{{err: access.ErrPassword}}, limit: time.Minute,
			err: "password"},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			_, err := await(t.Context(), func(context.Context) (v access.View, err error) {
				for _, p := range c.phases {
					if time.Since(began) >= p.from {
						v, err = p.view, p.err
					}
				}
				return v, err
			}, c.limit)
			if took := time.Since(began); took != c.ends || (err == nil) != (c.err == "") ||
				err != nil && !strings.Contains(err.Error(), c.err) {
				t.Errorf("%s: %v after %v", name, err, took)
			}
		})
	}
}
