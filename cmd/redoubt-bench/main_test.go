package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"strings"
	"testing"
)

// parsed reads a command line in which /bin/sh passes for the servers.
func parsed(line string) (*bench, error) {
	b := &bench{progress: io.Discard}
	return b, b.parse(strings.Fields("-redoubt /bin/sh -redis /bin/sh " + line))
}

func TestSettings(t *testing.T) {
	const both = "[{redis-server /bin/sh} {Redoubt /bin/sh}]"
	for line, want := range map[string]string{
		"": "throughput 1 3 3 [] [] " + both,
		"-n 0.5 -rounds 2 -only get50,set1 -- --a b": "throughput 0.5 2 2 [get50 set1] [--a b] " + both,

		"-failover 7":                 "failover 1 3 7 [] [] " + both,
		"-what failover -failover 20": "failover 1 3 20 [] [] " + both,
		"-what failover -n 2.2":       "failover 2.2 3 7 [] [] " + both,
		"-what failover -n 0.01":      "failover 0.01 3 1 [] [] " + both,
		"-what families -only xadd":   "families 1 3 3 [xadd] [] " + both,
		"-what memory -only strings":  "memory 1 3 3 [strings] [] " + both,
		"-redis none":                 "throughput 1 3 3 [] [] [{Redoubt /bin/sh}]",
		"-what largekey -redis /no":   "largekey 1 3 3 [] [] [{Redoubt /bin/sh}]",

		"-valkey /no":                   "throughput 1 3 3 [] [] " + both,
		"-what cluster -valkey /bin/sh": "cluster 1 3 3 [] [] [{Valkey /bin/sh} {Redoubt /bin/sh}]",

		"-redoubt none -other /bin/sh": "throughput 1 3 3 [] [] " +
			"[{redis-server /bin/sh} {the other build /bin/sh}]",
	} {
		b, err := parsed(line)
		got := fmt.Sprintln(b.mode.name, b.scale, b.rounds, b.failovers, b.only, b.extra, b.systems)
		if err != nil || got != want+"\n" {
			t.Errorf("%s: %v, %swant %s", line, err, got, want)
		}
	}
}

func TestSettingsRefused(t *testing.T) {
	for _, c := range []struct{ args, says string }{
		{"-n 0", "-n 0"},
		{"-n -1", "-n -1"},
		{"-n NaN", "-n NaN"},
		{"-n +Inf", "-n +Inf"},
		{"-n x", "invalid value"},
		{"-rounds 0", "-rounds 0"},
		{"-rounds 1001", "-rounds 1001"},
		{"-failover -1", "-failover -1"},
		{"-failover 1 -only set1", "-only has no meaning"},
		{"-only set2", "set2"},
		{"-only set1,", `""`},
		{"-redis /nonexistent/redis", "redis-server: "},
		{"-redoubt /nonexistent/redoubt", "Redoubt: "},
		{"-other /nonexistent/redoubt", "the other build: "},
		{"-redoubt none -redis none", "nothing to measure"},
		{"-failover 0", "-failover 0"},
		{"-failover 1 -n 2", "-failover and -n"},
		{"-failover 1 -what cluster", "-failover has no meaning with -what cluster"},
		{"-what speed", "-what: there is no \"speed\""},
		{"-what memory -n 1001", "up to 1000"},
		{"-what memory -only xadd", "hashes"},
		{"-what memory -rounds 2", "-rounds has no meaning with -what memory"},
		{"-what reads -only set1", "-only has no meaning"},
		{"-what sweep -only (", "missing closing )"},
		{"-seed 2", "-seed has no meaning"},
		{"-whatever", "not defined"},
	} {
		_, err := parsed(c.args)
		if err == nil || !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s: error %v, want one with %q", c.args, err, c.says)
		}
	}
	if _, err := parsed("-h"); !errors.Is(err, flag.ErrHelp) {
		t.Errorf("-h: %v", err)
	}
}
