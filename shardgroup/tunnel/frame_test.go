package tunnel

import (
	"bytes"
	"errors"
	"reflect"
	"slices"
	"testing"
)

const testLimit = 3 * FrameBytes

// parseAll gives a parser the bytes in pieces of at most step.
func parseAll(t *testing.T, data []byte, step int) (got []message, err error) {
	p := parser{limit: testLimit, ping: func() {}, message: func(kind byte, body []byte) error {
		got = append(got, message{kind, append([]byte{}, body...)})
		return nil
	}}
	for len(data) > 0 && err == nil {
		n := copy(p.space(), data[:min(len(data), step)])
		if n == 0 || cap(p.buf) > maxBufferBytes || cap(p.long) > testLimit {
			t.Fatalf("took %d bytes, and holds %d and %d", n, cap(p.buf), cap(p.long))
		}
		data, err = data[n:], p.parse(n)
	}
	return got, err
}

func head(typ byte, size int) []byte { return appendHead(nil, typ, 7, size) }

func malformedFrames() map[string][]byte {
	long := head(frameLong, FrameBytes+1)
	return map[string][]byte{
		"unknown type":      head(9, 0),
		"long short frame":  head(frameShort, FrameBytes+1),
		"short long frame":  head(frameLong, FrameBytes),
		"over the limit":    head(frameLong, testLimit+1),
		"size of 4 GiB":     head(frameLong, -1),
		"two long messages": slices.Concat(long, long),
		"part of nothing":   head(framePart, 1),
		"empty part":        slices.Concat(long, head(framePart, 0)),
		"ping with payload": head(framePing, 1),
		"part past the end": slices.Concat(long, head(framePart, 2), []byte("ab"),
			head(framePart, FrameBytes)),
	}
}

func TestMalformedFrames(t *testing.T) {
	for name, data := range malformedFrames() {
		if got, err := parseAll(t, data, 1); !errors.Is(err, ErrMalformed) || len(got) > 0 {
			t.Errorf("%s: %d messages, %v", name, len(got), err)
		}
	}
}

// FuzzParser checks that the result does not depend on how the bytes are cut, and that the messages
// come out the same when they are sent again. The zeros let short inputs end long messages.
func FuzzParser(f *testing.F) {
	for _, data := range malformedFrames() {
		f.Add(data, uint16(0), uint16(2))
	}
	f.Add(slices.Concat(head(frameLong, FrameBytes+1), head(framePart, 2), []byte("ab"),
		head(framePing, 0), head(frameShort, 1), []byte("c"), head(framePart, FrameBytes-1)),
		uint16(FrameBytes-1), uint16(999))
	f.Fuzz(func(t *testing.T, data []byte, zeros, step uint16) {
		data = slices.Concat(data, make([]byte, zeros))
		whole, wholeErr := parseAll(t, data, len(data))
		cut, cutErr := parseAll(t, data, 1+int(step)+len(data)/100)
		if !reflect.DeepEqual(whole, cut) || (wholeErr == nil) != (cutErr == nil) {
			t.Fatalf("whole: %d messages, %v; cut: %d, %v", len(whole), wholeErr, len(cut), cutErr)
		}
		sender := newTunnel(nil, nil, limits{send: testLimit, queued: MaxQueuedBytes})
		for _, m := range whole {
			check(t, sender.SendInOrder(m.kind, m.body))
		}
		var frames bytes.Buffer
		for sender.Queued() > 0 {
			frames.Write(sender.out.take())
			sender.out.written()
		}
		again, err := parseAll(t, frames.Bytes(), frames.Len())
		if err != nil || !reflect.DeepEqual(whole, again) {
			t.Fatalf("%d messages came back as %d: %v", len(whole), len(again), err)
		}
	})
}
