package main

import (
	"fmt"
	"testing"
	"time"
)

func TestParseSteal(t *testing.T) {
	const text = "cpu  2 2 2 2 2 2 2 12 0 0\ncpu0 1 1 1 1 1 1 1 5 0 0\ncpu1 1 1 1 1 1 1 1 7 0 0\n" +
		"intr 1 2 3 4 5 6 7 8 9\n"
	if got := fmt.Sprint(parseSteal(text)); got != "[50ms 70ms]" {
		t.Errorf("got %s", got)
	}
}

func TestBetweenStalls(t *testing.T) {
	parts := []latencies{{due: []time.Duration{9, 10, 19, 20}, all: []time.Duration{4, 3, 2, 1}}}
	if got := fmt.Sprint(betweenStalls(parts, []stall{{10, 20}})); got != "[1ns 4ns]" {
		t.Errorf("got %s", got)
	}
}
