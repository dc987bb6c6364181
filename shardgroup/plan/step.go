package plan

import (
	"slices"

	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Kind is one change of a Raft configuration.
type Kind uint8

const (
	None       Kind = iota
	AddLearner      // add as a learner
	Promote         // learner to voter
	Remove          // take out
	Transfer        // this leader must go; successor.go chooses who takes over
	Detour          // the same, but its successor only passes the leadership on
)

// String is how logs name the kind.
func (k Kind) String() string {
	return [...]string{"none", "add learner", "promote", "remove", "hand over", "detour"}[k]
}

// Step is the next thing a leader does to its group's configuration.
type Step struct {
	Kind   Kind
	Server string
}

// Next is wantedStep, unless witnesses would be a majority of the voters afterwards.
func Next(self string, have replica.Configuration, w Wanted, peers map[string]Peer) Step {
	s := wantedStep(self, have, w, peers)
	if witnessesAreMajority(s.votersAfter(have)) {
		return Step{Remove, w.spareWitness(have, peers)}
	}
	return s
}

// votersAfter lists the servers that vote after this step.
func (s Step) votersAfter(have replica.Configuration) []string {
	voters := have.VoterIDs()
	if s.Kind == Promote {
		return append(voters, s.Server)
	}
	removed := func(id string) bool { return s == Step{Remove, id} }
	return slices.DeleteFunc(voters, removed)
}

// witnessesAreMajority reports whether more than half of these voters are witnesses.
func witnessesAreMajority(voters []string) bool {
	witnesses := 0
	for _, id := range voters {
		if slotmap.IsWitnessID(id) {
			witnesses++
		}
	}
	return 2*witnesses > len(voters)
}

// spareWitness returns a voting witness that is dead, or else one that is not wanted. A majority
// has two witnesses or more, and only one is wanted. If at least half of the voters are witnesses,
// the leader keeps its majority without the spare one.
func (w *Wanted) spareWitness(have replica.Configuration, peers map[string]Peer) (out string) {
	for _, id := range have.VoterIDs() {
		if slotmap.IsWitnessID(id) && (peers[id].Dead || out == "" && id != w.Witness) {
			out = id
		}
	}
	return out
}

// wantedStep decides the one change that brings the configuration closer to what is wanted. Order:
// first out are servers that can never vote again, and a node's second vote, since they only weaken
// the quorum; then data members come in, then the witness; then the other unwanted servers go,
// where the group can spare the vote.
func wantedStep(
	self string, have replica.Configuration, w Wanted, peers map[string]Peer,
) Step {
	wantedIDs := w.Servers()
	var unwanted []string
	in := make(map[string]bool, len(have.Servers)) // id -> voter
	for _, s := range have.Servers {
		in[s.ID] = s.Voter
		if !slices.Contains(wantedIDs, s.ID) && s.ID != self {
			unwanted = append(unwanted, s.ID)
		}
	}
	for _, id := range unwanted {
		if peers[id].Dead && (!w.nodes[id] || w.blocksLearner(id, peers)) ||
			superseded(id, have, peers) {
			return Step{Remove, id}
		}
	}
	if id := secondVote(have, in, unwanted, peers); id != "" {
		return Step{Remove, id}
	}
	if s := nextData(self, in, w.Data, peers); s.Kind != None {
		return s
	}
	if s := nextWitness(in, w, peers); s.Kind != None && !w.doublesVote(s, have, in, peers) {
		return s
	}
	for _, out := range w.removalOrder(unwanted) {
		replaced := slotmap.IsWitnessID(out) && in[w.Witness]
		surplus := in[out] && peers[out].Dead && have.Voters()%2 == 0
		if catchingUp(in, w.Data, peers) && !replaced && !surplus {
			continue
		}
		if !in[out] || canSpare(have, out, peers) &&
			(have.Voters()%2 == 0 || w.complete(out, in, peers)) {
			return Step{Remove, out}
		}
	}
	if !slices.Contains(wantedIDs, self) {
		return Step{Kind: Transfer}
	}
	return Step{}
}

// secondVote returns an unwanted witness whose node also votes as a data member, "" if there is
// none that should go first. It stays if the voters would be even in number without it. It also
// stays while a voter is dead, whose removal helps more.
func secondVote(
	have replica.Configuration, in map[string]bool, unwanted []string, peers map[string]Peer,
) string {
	if have.Voters()%2 != 0 || hasDeadVoter(have, peers) {
		return ""
	}
	for _, id := range unwanted {
		if slotmap.IsWitnessID(id) && in[id] && in[slotmap.DataID(id)] {
			return id
		}
	}
	return ""
}

// doublesVote reports whether a step promotes a witness whose node still votes as a former data
// member, and goes on doing so until a new one has caught up. As in secondVote, that is accepted if
// the voters are even in number, or one is dead.
func (w *Wanted) doublesVote(
	s Step, have replica.Configuration, in map[string]bool, peers map[string]Peer,
) bool {
	return s.Kind == Promote && in[slotmap.DataID(s.Server)] && catchingUp(in, w.Data, peers) &&
		have.Voters()%2 != 0 && !hasDeadVoter(have, peers)
}

func hasDeadVoter(have replica.Configuration, peers map[string]Peer) bool {
	return slices.ContainsFunc(have.VoterIDs(), func(id string) bool { return peers[id].Dead })
}

// blocksLearner reports whether a dead server is being forgotten while a data member is too slow
// for a vote beside it. The removal must not wait for that vote.
func (w *Wanted) blocksLearner(dead string, peers map[string]Peer) bool {
	return slices.Contains(w.leaving, dead) &&
		slices.ContainsFunc(w.Data, func(id string) bool { return peers[id].TooSlow })
}

// superseded reports whether the node of a server that is not wanted answers under another
// incarnation: what the server had on its disk is lost, and its vote with it. If the new
// incarnation got its vote first, a group of three would briefly have four voters, one of which can
// never vote. Losing the new incarnation then would leave it without a majority.
func superseded(id string, have replica.Configuration, peers map[string]Peer) bool {
	node, incarnation, _ := slotmap.SplitServerID(id)
	return slices.ContainsFunc(have.Servers, func(s replica.Server) bool {
		n, i, _ := slotmap.SplitServerID(s.ID)
		return n == node && i != incarnation && peers[s.ID].Alive
	})
}

// complete reports whether every wanted server is a voter. Until then no voter is removed from an
// odd number of voters, even a dead one that may come back: three voters tolerate one failure, two
// tolerate none. If out is being forgotten, learners that are given up are not waited for, nor is a
// witness that cannot vote before they do. Nor does a dead one wait for a witness without free
// space for the keys. They are sent only because the dead one lacks some; afterwards a marker is
// enough.
func (w *Wanted) complete(out string, in map[string]bool, peers map[string]Peer) bool {
	forgotten := slices.Contains(w.leaving, out)
	for _, id := range w.Servers() {
		stuck := peers[id].GivenUp() ||
			id == w.Witness && (!w.witnessMayVote(in) || peers[id].NoSpace && peers[out].Dead)
		if !in[id] && !(forgotten && stuck) {
			return false
		}
	}
	return w.Placed
}

// removalOrder sorts servers for removal. First come those that will never return, since they
// cannot vote anyway. Servers that are being forgotten come next, before a witness that is no
// longer needed: if the witness went first, the two remaining voters would tolerate no failure.
func (w *Wanted) removalOrder(unwanted []string) []string {
	rank := func(id string) (n int) {
		if w.nodes[id] {
			n = 2
		}
		if !slices.Contains(w.leaving, id) {
			n++
		}
		return n
	}
	slices.SortStableFunc(unwanted, func(a, b string) int { return rank(a) - rank(b) })
	return unwanted
}

// canSpare reports whether a majority of the voters is not dead, with out and without it. out is
// never the leader itself. A leader without a majority is about to step down: those that seem dead
// to it may only have paused, or it is cut off itself.
func canSpare(have replica.Configuration, out string, peers map[string]Peer) bool {
	living := 0
	for _, s := range have.Servers {
		if s.Voter && s.ID != out && !peers[s.ID].Dead {
			living++
		}
	}
	if peers[out].Dead {
		return 2*living > have.Voters()
	}
	return 2*living > have.Voters()-1
}

// nextData adds a missing data member or gives a caught-up one its vote.
func nextData(self string, in map[string]bool, data []string, peers map[string]Peer) Step {
	for _, id := range data {
		voter, member := in[id]
		switch {
		case !member:
			return Step{AddLearner, id}
		case !voter && id != self && peers[id].Within(CaughtUpEntries) && !peers[id].Unfit:
			return Step{Promote, id}
		}
	}
	return Step{}
}

// nextWitness adds the witness as a learner, or promotes it once it has caught up and may vote.
func nextWitness(in map[string]bool, w Wanted, peers map[string]Peer) Step {
	if w.Witness == "" {
		return Step{}
	}
	voter, member := in[w.Witness]
	switch p := peers[w.Witness]; {
	case !member:
		return Step{AddLearner, w.Witness}
	case !voter && w.witnessMayVote(in) && p.Within(CaughtUpEntries) && !p.NoSpace:
		return Step{Promote, w.Witness}
	}
	return Step{}
}

// witnessMayVote reports whether the voting data members are even in number; otherwise one more
// vote would only enlarge the quorum. It is also true while a voting data member is being
// forgotten, since its removal may have to wait for the witness's vote.
func (w *Wanted) witnessMayVote(in map[string]bool) bool {
	return votes(in, w.Data)%2 == 0 || votes(in, w.leavingData()) > 0
}

// leavingData returns the leaving servers that are data members.
func (w *Wanted) leavingData() []string {
	return slices.DeleteFunc(slices.Clone(w.leaving), slotmap.IsWitnessID)
}

// votes counts the voters among servers.
func votes(in map[string]bool, servers []string) (n int) {
	for _, id := range servers {
		if in[id] {
			n++
		}
	}
	return n
}

// catchingUp reports whether a data member that is not given up has yet to be promoted.
// Unwanted servers stay until then, since their votes may be needed. Two need not stay, since they
// only enlarge the quorum: a witness whose successor votes, and a dead voter of an even number.
func catchingUp(in map[string]bool, data []string, peers map[string]Peer) bool {
	for _, id := range data {
		if !in[id] && !peers[id].GivenUp() {
			return true
		}
	}
	return false
}
