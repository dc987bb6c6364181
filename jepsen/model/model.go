// Package model searches all states of a small model of batches over several groups. It checks the
// protocol of shardgroup/cross, and shares no code with it.
//
// Each group has one slot, with a counter. A batch reads some counters and increments some. Beside
// it, clients read and increment single counters, and slots are released. The search demands:
//
//   - A request is sent again only if it did not run, and never will.
//   - A batch is committed by one entry of its anchor's log or not at all, once in each group.
//   - A group has at most one intent. A pending slot is neither read, changed nor released.
//   - All clients see one store without groups (state.truth), at a moment within their request. For
//     a batch that is its decision, or, if it only reads, the opening of its last part.
//
// Raft is a committed log, of which a power loss takes what is not synced. A deposed leader keeps
// its state and its part, and goes on as if it led. Its entry in flight may be lost, be proposed in
// a later term, or win a later election if the log has no entry of a later term. Terms begin
// without an entry, so nothing rests on that entry or its sync. A part may time out at any step.
// A message that was sent may arrive at any later step, any number of times. Answers arrive at
// once: to get one late or never is the same as to go on late, or to give up.
//
// Resolve, by which a proxy asks whether its request ran, is a barrier behind the running batch.
//
// Not modelled are progress, the gap between committing and applying, reads on replicas, leases,
// expiry, waiters, snapshots, the ring of receipts, where a released slot goes, changes of members,
// recovery, and more than one deposed leader in a group.
package model

const (
	maxGroups  = 3
	maxBatches = 2
)

// Groups is a set, with one bit for each group.
type Groups uint8

func (s Groups) has(g int) bool { return s&(1<<g) != 0 }

// A Batch reads the counters of Slots, and increments those of Writes, which are among them.
type Batch struct {
	Anchor        int
	Slots, Writes Groups
}

// others are the groups that log an intent.
func (b Batch) others() Groups { return b.Slots &^ (1 << b.Anchor) }

// Budget says how often each of these may happen, in all groups together.
type Budget struct{ Elections, PowerLosses, Barriers, Writes, Releases uint8 }

// A Mistake is a departure from the protocol, planted to show that the search notices it.
type Mistake uint8

// The mistakes. Each shows that one rule is needed.
const (
	NoMistake            Mistake = iota
	DecisionOfAnyTerm            // a decision counts in any term, if its base is right
	BarrierNotSynced             // the barrier before an answer about an intent
	AnswerWithoutBarrier         // the anchor answers at once
	AnchorOpensLate              // intents are asked for before the anchor's part is open
	ReadOfPendingSlot            // a single read does not wait for the settlement
	PartBesideIntent             // a part opens in a group that has an intent
	ReleaseOfPendingSlot         // a release does not wait for the settlement
	ConfirmWithoutProof          // a leader only checks that its part is open
	ReaderWithoutIntent          // a part that has only read is dropped before the decision
	AnyOpening                   // messages name the batch, but not the part's term and base
	AnchorOpensInAnyTerm         // and not only in the term of the batch's tickets
	ResolveNotSynced             // the barrier before an answer about a request
	ResolveBesideBatch           // Resolve does not wait for its own leader's running batch
)

// machine is a group's state after some entries.
type machine struct {
	index, term uint8 // of the last entry
	value       uint8
	writes      uint8 // how many entries were single writes
	released    bool
	intent      name
	intended    uint8 // the value if the intent commits
	committed   [maxGroups]name
}

// name is the index of a batch plus one, and 0 for none.
type name uint8

func nameOf(b int) name { return name(b + 1) }

// opening is what a leader answers when it has opened a part. Its term is never 0.
type opening struct{ term, base, value uint8 }

type part struct {
	batch name
	opening
	proposed bool // its intent or decision is in flight
}

// leader is a node that believes that it leads in a term, or with term 0 nobody.
type leader struct {
	term uint8
	machine
	part part
}

type group struct {
	leader          // its machine is the committed log
	deposed leader  // of an earlier term
	disk    machine // what outlasts a power loss
}

// at returns the group's leader, or its deposed one.
func (g *group) at(deposed bool) *leader {
	if deposed {
		return &g.deposed
	}
	return &g.leader
}

// stage is how far a coordinator has come with a batch.
type stage uint8

const (
	waiting stage = iota
	running
	deciding // the decision is in flight, and the coordinator may never learn its outcome
	ended
)

// batch is what the coordinator knows, which messages were sent, and what the checks need.
type batch struct {
	stage    stage
	term     uint8 // of the coordinator, and of the requests' tickets
	opened   [maxGroups]opening
	ending   bool   // intend or confirm was sent
	answered Groups // their intent counted, or they confirmed

	commits, aborts Groups // were told so, by the coordinator or in an answer

	current   bool // its reads were the truth when the last part opened
	committed bool
	aborted   bool // in some group
	sentAgain bool
}

type state struct {
	groups  [maxGroups]group
	batches [maxBatches]batch
	truth   [maxGroups]uint8
	left    Budget
}

// steps tries everything that can happen in the present state.
func (m *model) steps() {
	for g := range m.Groups {
		m.clientSteps(g)
		m.raftSteps(g)
	}
	for b, plan := range m.Batches {
		m.coordinatorSteps(b, plan)
		for g := range m.Groups {
			if m.now.batches[b].stage != waiting {
				m.partSteps(b, plan, g, false)
				m.partSteps(b, plan, g, true)
				m.settlementSteps(b, plan, g)
			}
		}
	}
}

// clientSteps are the requests for one group. A deposed leader can neither prove nor commit them.
func (m *model) clientSteps(g int) {
	l, left := &m.now.groups[g].leader, m.now.left
	if l.released {
		return
	}
	if (l.intent == 0 || m.Mistake == ReadOfPendingSlot) && l.value != m.now.truth[g] {
		m.step("read", none, g, func(*state) { m.fail("a read is stale") })
	}
	if l.part.batch != 0 {
		return
	}
	if left.Writes > 0 && l.intent == 0 {
		m.step("write", none, g, func(s *state) {
			s.left.Writes--
			s.truth[g]++
			s.groups[g].log(false, func(l *machine) { l.value++; l.writes++ })
		})
	}
	if left.Releases > 0 && (l.intent == 0 || m.Mistake == ReleaseOfPendingSlot) {
		m.step("release", none, g, func(s *state) {
			s.left.Releases--
			s.groups[g].log(true, func(l *machine) { l.released = true })
		})
	}
}

// log commits and applies an entry.
func (g *group) log(synced bool, apply func(*machine)) {
	g.index, g.machine.term = g.index+1, g.term
	apply(&g.machine)
	if synced {
		g.disk = g.machine
	}
}

// elect begins a term with a log. The former leader is deposed, or else it is dead.
func (s *state) elect(g int, log machine, deposed bool) {
	grp := &s.groups[g]
	s.truth[g] += log.writes - grp.writes // a power loss may take single writes, and nothing else
	if deposed {
		grp.deposed = grp.leader
	}
	grp.leader = leader{term: grp.term + 1, machine: log}
}

func (m *model) raftSteps(g int) {
	grp, left := &m.now.groups[g], m.now.left
	if left.Elections > 0 {
		m.step("elect", none, g, func(s *state) {
			s.left.Elections--
			s.elect(g, grp.machine, true)
		})
	}
	if left.PowerLosses > 0 {
		lose := func(deposed bool) func(*state) {
			return func(s *state) { s.left.PowerLosses--; s.elect(g, grp.disk, deposed) }
		}
		m.step("lose power, but not the leader", none, g, lose(true))
		m.step("lose power, with the leader", none, g, lose(false))
		m.step("sync", none, g, func(s *state) { s.groups[g].disk = grp.machine })
	}
	if p := grp.part; p.proposed {
		m.step("commit the entry", int(p.batch-1), g, func(s *state) {
			s.groups[g].part = part{}
			m.apply(s, g, p, grp.term)
		})
	}
	p := grp.deposed.part
	if p.proposed && grp.machine.term <= p.term {
		m.step("elect a node that has the old entry", int(p.batch-1), g, func(s *state) {
			s.elect(g, grp.deposed.machine, true)
			m.apply(s, g, p, p.term)
		})
	}
	if p.proposed && grp.part.batch == 0 {
		m.step("propose the old entry in this term", int(p.batch-1), g, func(s *state) {
			s.groups[g].deposed = leader{}
			m.apply(s, g, p, grp.term)
		})
	}
}

// apply commits the intent or decision of a part, in an entry of a term.
func (m *model) apply(s *state, g int, p part, term uint8) {
	b := int(p.batch - 1)
	plan, bat := m.Batches[b], &s.batches[b]
	decides := g == plan.Anchor
	counts := p.base == s.groups[g].index &&
		(p.term == term || decides && m.Mistake == DecisionOfAnyTerm)
	value := p.value
	if plan.Writes.has(g) {
		value++
	}
	s.groups[g].log(true, func(l *machine) {
		switch {
		case decides && counts:
			l.value = value
			m.decide(s, b, l)
		case decides:
			bat.abort(plan)
		case counts && l.intent != 0:
			m.fail("a group has two intents")
		case counts:
			l.intent, l.intended = p.batch, value
			bat.answered |= 1 << g
		}
	})
}

// decide applies a decision that counts. This is the moment at which the batch takes effect.
func (m *model) decide(s *state, b int, anchor *machine) {
	plan, bat := m.Batches[b], &s.batches[b]
	if !s.readsAreTrue(b, plan) {
		m.fail("a batch commits with a stale read")
	}
	bat.stage, bat.committed, bat.commits = ended, true, plan.others()
	for g := range m.Groups {
		if plan.others().has(g) {
			anchor.committed[g] = nameOf(b)
		}
		if plan.Writes.has(g) {
			s.truth[g]++
		}
	}
}

func (s *state) readsAreTrue(b int, plan Batch) bool {
	for g, o := range s.batches[b].opened {
		if plan.Slots.has(g) && (o.term == 0 || o.value != s.truth[g] || s.groups[g].released) {
			return false
		}
	}
	return true
}

// abort is for a coordinator that is sure. It tells the groups, and the requests are sent again.
func (b *batch) abort(plan Batch) {
	b.stage, b.sentAgain = ended, true
	b.aborts = plan.others()
}

// parts are the groups that open a part.
func (b Batch) parts() Groups {
	if b.Writes == 0 {
		return b.Slots
	}
	return b.Slots | 1<<b.Anchor
}

func (b *batch) hasOpened(groups Groups) bool {
	for g, o := range b.opened {
		if groups.has(g) && o.term == 0 {
			return false
		}
	}
	return true
}

// busy reports whether the anchor's leader of a term is running a batch.
func (m *model) busy(anchor int, term uint8) bool {
	for b, plan := range m.Batches {
		bat := &m.now.batches[b]
		if plan.Anchor == anchor && bat.term == term && bat.stage != ended {
			return true
		}
	}
	return false
}

func (m *model) coordinatorSteps(b int, plan Batch) {
	bat, anchor := &m.now.batches[b], &m.now.groups[plan.Anchor]
	step := func(what string, do func(*batch)) {
		m.step(what, b, plan.Anchor, func(s *state) { do(&s.batches[b]) })
	}
	switch bat.stage {
	case waiting:
		for _, term := range [...]uint8{anchor.term, anchor.deposed.term} {
			if term != 0 && !m.busy(plan.Anchor, term) {
				step("begin", func(bat *batch) { bat.stage, bat.term = running, term })
			}
		}
		return
	case running:
		step("give up", func(bat *batch) { bat.abort(plan) })
		early := m.Mistake == AnchorOpensLate && bat.hasOpened(plan.Slots)
		if bat.hasOpened(plan.parts()) || early {
			step("ask for intents or confirmations", func(bat *batch) { bat.ending = true })
		}
		if plan.Writes == 0 && bat.answered == plan.Slots {
			step("reply", func(bat *batch) {
				if bat.stage = ended; !bat.current {
					m.fail("a batch replies with a stale read")
				}
			})
		}
	}
	// A proxy has lost its tunnel, and asks whether its request ran.
	waits := bat.term == anchor.term && bat.stage != ended && m.Mistake != ResolveBesideBatch
	if plan.Writes != 0 && !waits && !bat.sentAgain && !bat.committed {
		m.barrier("resolve", b, plan.Anchor, m.Mistake != ResolveNotSynced, func(s *state) {
			s.batches[b].sentAgain = true
		})
	}
}

// barrier commits an entry behind the group's open part, and then answers.
func (m *model) barrier(what string, b, g int, synced bool, answer func(*state)) {
	if m.now.left.Barriers > 0 && m.now.groups[g].part.batch == 0 {
		m.step(what, b, g, func(s *state) {
			s.left.Barriers--
			s.groups[g].log(synced, func(*machine) {})
			answer(s)
		})
	}
}

// partSteps are the coordinator's messages as they arrive at a leader, and the part's time-out.
func (m *model) partSteps(b int, plan Batch, g int, deposed bool) {
	bat, l := &m.now.batches[b], m.now.groups[g].at(deposed)
	step := func(what string, do func(*state, *batch, *part)) {
		m.stepAt(what, b, g, deposed, func(s *state) {
			do(s, &s.batches[b], &s.groups[g].at(deposed).part)
		})
	}
	if m.mayOpen(b, plan, g, l) {
		step("open", func(s *state, bat *batch, p *part) {
			*p = part{batch: nameOf(b), opening: opening{l.term, l.index, l.value}}
			if bat.stage == running && bat.opened[g].term == 0 {
				bat.opened[g] = p.opening
				bat.current = plan.Writes == 0 && s.readsAreTrue(b, plan)
			}
		})
	}
	if l.part.batch != nameOf(b) || l.part.proposed {
		return
	}
	step("time out", func(_ *state, _ *batch, p *part) { *p = part{} })
	if !bat.ending || l.part.opening != bat.opened[g] && m.Mistake != AnyOpening {
		return
	}
	switch {
	case plan.Writes == 0:
		step("confirm", func(_ *state, bat *batch, p *part) {
			if *p = (part{}); !deposed || m.Mistake == ConfirmWithoutProof {
				bat.answered |= 1 << g
			}
		})
	case g == plan.Anchor:
		if bat.stage == running && bat.answered == plan.others() {
			step("decide", func(_ *state, bat *batch, p *part) {
				bat.stage, p.proposed = deciding, true
			})
		}
	case !plan.Writes.has(g) && m.Mistake == ReaderWithoutIntent:
		step("drop", func(_ *state, bat *batch, p *part) { *p = part{}; bat.answered |= 1 << g })
	default:
		step("intend", func(_ *state, _ *batch, p *part) { p.proposed = true })
	}
}

func (m *model) mayOpen(b int, plan Batch, g int, l *leader) bool {
	if bat := &m.now.batches[b]; g == plan.Anchor { // the coordinator opens it without a message
		if bat.stage != running || bat.opened[g].term != 0 ||
			l.term != bat.term && m.Mistake != AnchorOpensInAnyTerm {
			return false
		}
	}
	return plan.parts().has(g) && l.term != 0 && l.part.batch == 0 &&
		!(l.released && plan.Slots.has(g)) && (l.intent == 0 || m.Mistake == PartBesideIntent)
}

// settlementSteps are the question about an intent, which may arrive long after the settlement, and
// the settlement. One that does not name the present intent does nothing, and is left out.
func (m *model) settlementSteps(b int, plan Batch, g int) {
	bat, l := &m.now.batches[b], &m.now.groups[g].leader
	if plan.Writes == 0 || !bat.answered.has(g) {
		return
	}
	answer := func(s *state) {
		if s.groups[plan.Anchor].committed[g] == nameOf(b) {
			s.batches[b].commits |= 1 << g
		} else {
			s.batches[b].aborts |= 1 << g
		}
	}
	if m.Mistake == AnswerWithoutBarrier {
		m.step("answer", b, plan.Anchor, answer)
	} else {
		m.barrier("answer", b, plan.Anchor, m.Mistake != BarrierNotSynced, answer)
	}
	if l.intent != nameOf(b) || l.part.batch != 0 {
		return
	}
	settle := func(what string, value uint8, aborted bool) {
		m.step(what, b, g, func(s *state) {
			s.batches[b].aborted = bat.aborted || aborted
			s.groups[g].log(false, func(l *machine) { l.value, l.intent, l.intended = value, 0, 0 })
		})
	}
	if bat.commits.has(g) {
		settle("settle as committed", l.intended, false)
	}
	if bat.aborts.has(g) {
		settle("settle as aborted", l.value, true)
	}
}

// check has the invariants that are about a state. The others stand in the steps.
func (m *model) check(s *state) {
	for _, bat := range s.batches {
		if bat.committed && bat.sentAgain {
			m.fail("a request that ran is sent again")
		}
		if bat.committed && bat.aborted {
			m.fail("a batch is committed and aborted")
		}
	}
	for g := range m.Groups {
		l := &s.groups[g].machine
		settled := l.value
		if l.intent != 0 && s.batches[l.intent-1].committed {
			settled = l.intended
		}
		if settled != s.truth[g] {
			m.fail("a write is lost or doubled")
		}
		if l.intent != 0 && l.released {
			m.fail("a pending slot is released")
		}
	}
}
