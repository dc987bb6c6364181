package migrate

import (
	"cmp"
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

// How large the pieces of a migration are, and when so little is left that the slots are released.
// No key depends on these choices: they decide how long clients wait, and whether the copying ends.
//
// A piece may take longer than migrateTimeout if its bytes keep coming. The link then counts
// as narrow, and the target asks for small pieces (fitPieces): its own members may be behind such
// links too, and its clients' writes wait behind each piece. For that reason a slow first piece is
// dropped, and the copying begins anew. The slots are released when about one small piece is left,
// since fewKeys could take longer than releaseLimit. Clients that keep changing the same keys may
// never leave so little. So fewKeys applies again if rounds have stopped shrinking, but are quick.
// A leader that takes over a copying counts the link as narrow until pieces have come quickly.

const (
	// pieceBytes is about how large a piece is. It is applied as a whole, and delays other entries.
	// Clients may change more than that with each entry. So after each slow round (see fewKeys) it
	// doubles, up to maxPieceBytes.
	pieceBytes    = 256 << 10
	maxPieceBytes = 2 << 20
	// On a narrow link pieces begin at minPieceBytes. They double while they come within quickPiece,
	// not counting the round trip.
	minPieceBytes = 16 << 10
	quickPiece    = 500 * time.Millisecond
	// fewKeys is how many changed keys, and elements of large keys, may remain to be sent when the
	// slots are released; each KiB of any other key counts as one more. A round sends all that had
	// changed when it began. After each round that shrinks the remainder by less than a quarter the
	// limit doubles, at most fewKeyTimes times.
	fewKeys     = 1000
	fewKeyTimes = 8
	// On a narrow link, a round of this time and size fits into releaseLimit.
	quickRound       = 3 * time.Second
	quickRoundPieces = 4
)

// pace is what the target has seen of a migration's speed.
type pace struct {
	round      int           // the latest round of the copying: see fewKeys
	left       int           // keys and elements left when that round began
	slowRounds int           // rounds that have hardly shrunk the remainder
	roundBegan time.Time     // when the first answer of the latest round was staged
	roundTime  time.Duration // of the round before it

	slowestCall time.Duration // of those for the latest answer
	fastestCall time.Duration // of all so far: an estimate of the round trip
	narrowBytes int           // the size of a piece while the link is narrow, otherwise 0
}

// resumePace begins with small pieces if an earlier leader has staged some, and no client waits for
// the rest. The link may be narrow, and only a first piece is dropped for being slow.
func (a *arrival) resumePace() {
	mig := a.mv.Map().Migration(a.id)
	stage, _ := a.mv.stage(a.id)
	if stage.Next > 1 && mig != nil && mig.Phase == slotmap.MigrationCopying {
		a.pace.narrowBytes = minPieceBytes
	}
}

// pieceSize returns how many bytes to ask for.
func (p *pace) pieceSize() int {
	return cmp.Or(p.narrowBytes, pieceBytes<<min(p.slowRounds, fewKeyTimes))
}

// beginAnswer is called before the first call for an answer.
func (p *pace) beginAnswer() { p.slowestCall = 0 }

// noteCall records one call to the source. A long answer takes several.
func (p *pace) noteCall(took time.Duration) {
	p.slowestCall, p.fastestCall = max(p.slowestCall, took), min(cmp.Or(p.fastestCall, took), took)
}

// fitPieces sets the size of the next pieces by the time that this one took. It reports whether the
// link has just turned out to be narrow.
func (p *pace) fitPieces(answer *exportAnswer) (narrowed bool) {
	switch more := !answer.All || answer.Left > 0; {
	case p.slowestCall > migrateTimeout:
		narrowed, p.narrowBytes = p.narrowBytes == 0, minPieceBytes
	case p.slowestCall-p.fastestCall < quickPiece && more:
		if p.narrowBytes *= 2; p.narrowBytes >= pieceBytes {
			p.narrowBytes = 0
		}
	}
	return narrowed
}

// noteRound records whether an answer begins a new round, and how much the last one has gained.
func (p *pace) noteRound(answer *exportAnswer) {
	switch left := answer.Left + answer.Elements; {
	case !answer.All:
		p.round, p.slowRounds = 0, 0
	case answer.Rounds != p.round:
		if p.round > 0 && 4*left > 3*p.left {
			p.slowRounds++
		}
		p.round, p.left = answer.Rounds, left
		p.roundTime, p.roundBegan = time.Since(p.roundBegan), time.Now()
	}
}

// littleIsLeft reports whether clients can be made to wait for what has changed.
func (p *pace) littleIsLeft(answer *exportAnswer) bool {
	left := answer.Left + answer.Elements
	if p.narrowBytes > 0 && (p.slowRounds == 0 || !p.roundsAreQuick(answer)) {
		// left lacks what has changed while the answer was on its way. It counts each KiB as one.
		return p.slowestCall <= migrateTimeout && left <= p.narrowBytes>>10
	}
	return left <= fewKeys<<min(p.slowRounds, fewKeyTimes)
}

// roundsAreQuick reports whether a round over a narrow link fits into releaseLimit. Its time alone
// does not show that: the source breaks off a long string that changes, which shortens the round.
func (p *pace) roundsAreQuick(answer *exportAnswer) bool {
	return max(p.roundTime, time.Since(p.roundBegan)) <= quickRound &&
		answer.Elements <= quickRoundPieces*(p.narrowBytes>>10)
}
