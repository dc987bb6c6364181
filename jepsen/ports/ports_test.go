package ports

import (
	"context"
	"net"
	"os/exec"
	"sync"
	"testing"
)

// Tests start programs while others look for ports. The look must not leave its socket to a child.
func TestPortStaysFreeBesideForks(t *testing.T) {
	row, err := Claim(1)
	if err != nil {
		t.Fatal(err)
	}
	defer row.Release()
	ctx, done := context.WithCancel(t.Context())
	var forks sync.WaitGroup
	defer forks.Wait()
	defer done()
	forks.Go(func() {
		defer done()
		for i := 0; i < 100 && ctx.Err() == nil; i++ {
			if err := exec.Command("true").Run(); err != nil {
				t.Error(err)
			}
		}
	})
	for ctx.Err() == nil {
		if !Free(row.Numbers[0]) {
			t.Fatal("the port is taken after a look at it")
		}
	}
	l, err := net.Listen("tcp", Local(row.Numbers[0]))
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if Free(row.Numbers[0]) {
		t.Error("the port is free while a server listens")
	}
}

func TestRowsAreAdjacentAndApart(t *testing.T) {
	taken := map[int]bool{}
	for range 20 {
		row, err := Claim(6)
		if err != nil {
			t.Fatal(err)
		}
		defer row.Release()
		for i, port := range row.Numbers {
			for _, offset := range []int{0, UpHTTP, Bus} {
				if taken[port+offset] || port != row.Numbers[0]+i {
					t.Fatalf("port %d of %v", port+offset, row.Numbers)
				}
				taken[port+offset] = true
			}
		}
	}
	if len(taken) != 360 {
		t.Errorf("%d ports", len(taken))
	}
}
