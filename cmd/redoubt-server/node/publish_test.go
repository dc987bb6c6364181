package node

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestMessagesOnTheBus(t *testing.T) {
	b := appendMessage(nil, false, []byte("news"), []byte("hello"))
	b = appendMessage(b, true, nil, make([]byte, 1000))
	b = appendMessage(b, false, []byte("x"), nil)
	read := func(b []byte) (got []string, err error) {
		err = eachMessage(b, func(sharded bool, channel, text []byte) {
			got = append(got, fmt.Sprintf("%t %s %d", sharded, channel, len(text)))
		})
		return got, err
	}
	got, err := read(b)
	if want := []string{"false news 5", "true  1000", "false x 0"}; err != nil ||
		!slices.Equal(got, want) {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}
	whole := 0
	for n := range b {
		if _, err := read(b[:n]); err == nil {
			whole++
		}
	}
	if whole != 3 { // nothing, one message, two
		t.Errorf("%d beginnings pass as whole", whole)
	}
	if _, err := read([]byte{2, 0, 0}); err == nil {
		t.Error("a message of another kind is taken")
	}
}

// What was given up and arrives behind newer messages is dropped, also when its process has ended.
func TestLateMessages(t *testing.T) {
	var known senders
	var got []string
	for _, c := range []struct {
		process, call uint64
		text          string
	}{
		{7, 1, "a"}, {7, 3, "b"}, {7, 2, "late"}, {7, 3, "twice"},
		{9, 1, "c"}, {7, 4, "late"}, {9, 2, "d"},
	} {
		body := callNumber{c.process, c.call}.append(nil)
		err := known.take(t.Context(), "node", body, func([]byte) error {
			got = append(got, c.text)
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	if want := []string{"a", "b", "c", "d"}; !slices.Equal(got, want) {
		t.Errorf("delivered %q, want %q", got, want)
	}
	body := appendMessage(callNumber{1 << 60, 5}.append(nil), false, []byte("x"), []byte("text"))
	err := known.take(t.Context(), "other", body, func(messages []byte) error {
		return eachMessage(messages, func(_ bool, channel, text []byte) {
			if string(channel)+string(text) != "xtext" {
				t.Errorf("%q and %q came through", channel, text)
			}
		})
	})
	if err != nil {
		t.Error(err)
	}
}

// A call that its sender has given up does not wait behind a slow delivery.
func TestLateMessagesDoNotPileUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var known senders
		slow := func([]byte) error { <-t.Context().Done(); return nil }
		go func() { _ = known.take(t.Context(), "node", callNumber{1, 1}.append(nil), slow) }()
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if known.take(ctx, "node", callNumber{1, 2}.append(nil), slow) == nil {
			t.Error("it was delivered")
		}
		for call := range uint64(30) {
			body := callNumber{1, 1 + call}.append(nil)
			if known.take(ctx, "other", body, func([]byte) error { return nil }) != nil {
				t.Fatal("a call that need not wait was dropped")
			}
		}
	})
}
