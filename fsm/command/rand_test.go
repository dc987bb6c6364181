package command

import "testing"

// TestRandSequence pins the generator: members of different versions must draw
// the same numbers from the same entry.
func TestRandSequence(t *testing.T) {
	// This is the state of the algorithm's published test vector.
	r := Rand{s: [4]uint64{1, 2, 3, 4}, filled: true}
	for i, want := range []uint64{11520, 0, 1509978240, 1215971899390074240, 1216172134540287360,
		607988272756665600} {
		if got := r.Uint64(); got != want {
			t.Errorf("number %d: got %d, want %d", i, got, want)
		}
	}
	// splitmix64's published numbers from this seed fill the state.
	r.Seed(1234567)
	r.fill()
	want := [4]uint64{6457827717110365317, 3203168211198807973, 9817491932198370423,
		4593380528125082431}
	if r.s != want {
		t.Errorf("state %v, want %v", r.s, want)
	}
}

func TestRandIntn(t *testing.T) {
	const draws = 60000
	r, counts := NewRand(1), [6]int{}
	for range draws {
		counts[r.Intn(len(counts))]++
	}
	for i, n := range counts {
		if n < draws/6*95/100 || n > draws/6*105/100 {
			t.Errorf("%d was drawn %d times of %d", i, n, draws)
		}
	}
	for range 100 {
		if r.Intn(1) != 0 {
			t.Fatal("Intn(1)")
		}
		if n := r.Intn(1<<62 + 1); n < 0 || n > 1<<62 {
			t.Fatalf("got %d", n)
		}
	}
	defer func() {
		if recover() == nil {
			t.Error("Intn(0) does not panic")
		}
	}()
	r.Intn(0)
}

func TestRandIsDeterministic(t *testing.T) {
	a, b, c := NewRand(7), NewRand(7), NewRand(8)
	same := true
	for range 100 {
		x := a.Uint64()
		if x != b.Uint64() {
			t.Fatal("the same seed gives other numbers")
		}
		same = same && x == c.Uint64()
	}
	if same {
		t.Error("another seed gives the same numbers")
	}
}
