package main

import (
	"context"
	"errors"
	"fmt"
	"io"
)

// errNothingLost is returned when Redis Cluster kept everything, so the demonstration shows
// nothing.
var errNothingLost = errors.New("the Redis Cluster has lost nothing this time: try another -seed")

// demo does the same to a Redis Cluster and to Redoubt, one after the other.
func demo(ctx context.Context, s *settings, out, progress io.Writer) error {
	var results []*result
	var sums []account
	var err error // of Redoubt's run, whose findings count even if it was not finished
	for _, system := range []system{redis, redoubt} {
		s.system = system
		var r *playedRun
		if r, err = play(ctx, s, progress); r == nil || err != nil && system == redis {
			return fmt.Errorf("%v: %w", system, err)
		}
		sum := r.total()
		sum.Name = system.String()
		results, sums = append(results, r.result), append(sums, sum)
	}
	printAccounts(out, sums)
	if sums[1].wrong() > 0 {
		printFindings(out, results[1].Findings)
	}
	if sums[0].Lost == 0 && err == nil {
		err = errNothingLost
	}
	if err := writeRun(out, s.out, s.again(), err, results...); err != nil {
		return err
	}
	fmt.Fprintf(out, "Redis Cluster lost %d writes that it had acknowledged, Redoubt none.\n",
		sums[0].Lost)
	return nil
}
