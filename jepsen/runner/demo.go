package runner

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/redoubtdb/redoubt/jepsen/report"
)

// errNothingLost is returned when Redis Cluster kept everything, so the demonstration shows
// nothing.
var errNothingLost = errors.New("the Redis Cluster has lost nothing this time: try another -seed")

// Demo does the same to a Redis Cluster and to Redoubt, one after the other.
func Demo(ctx context.Context, s *Settings, out, progress io.Writer) error {
	var results []*report.Result
	var sums []report.Account
	var err error // of Redoubt's run, whose findings count even if it was not finished
	for _, system := range []report.System{report.Redis, report.Redoubt} {
		s.System = system
		var r *playedRun
		if r, err = play(ctx, s, progress); r == nil || err != nil && system == report.Redis {
			return fmt.Errorf("%v: %w", system, err)
		}
		sum := r.Total()
		sum.Name = system.String()
		results, sums = append(results, r.Result), append(sums, sum)
	}
	report.PrintAccounts(out, sums)
	if sums[1].Wrong() > 0 {
		report.PrintFindings(out, results[1].Findings)
	}
	if sums[0].Lost == 0 && err == nil {
		err = errNothingLost
	}
	if err := report.Write(out, s.Out, s.Args(), err, results...); err != nil {
		return err
	}
	fmt.Fprintf(out, "Redis Cluster lost %d writes that it had acknowledged, Redoubt none.\n",
		sums[0].Lost)
	return nil
}
