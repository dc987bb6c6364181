package recovery

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/metaraft/identity"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// What each node does in a recovery of the whole cluster (cluster.go): it answers the coordinator,
// and follows the outcome. The calls go by address, since the two nodes' maps may lack each other.

// The methods. Those from methodMetaLog on are answered only under the seal of request.Plan.
const (
	methodStatus   = "cluster.status"
	methodNodes    = "cluster.nodes"
	methodReach    = "cluster.reach"
	methodSeal     = "cluster.seal"
	methodFollow   = "cluster.follow"
	methodMetaLog  = "cluster.metalog"
	methodContinue = "cluster.continue"
	methodGroups   = "cluster.groups"
	methodLoad     = "cluster.load"
	methodWrite    = "cluster.write"
)

const (
	// stepTimeout bounds a call that writes a small file, closes members, or replays metadata.
	stepTimeout = 30 * time.Second
	// followInterval is how often a sealed node asks for the outcome.
	followInterval = 200 * time.Millisecond
)

// request is the body of all calls. Which fields count depends on the method.
type request struct {
	To   slotmap.NodeID `json:"to"`
	Plan string         `json:"plan,omitempty"` // for which the callee must be sealed

	Cluster string           `json:"cluster,omitempty"` // that the seal is to end
	Seal    *identity.Seal   `json:"seal,omitempty"`
	Lost    []slotmap.NodeID `json:"lost,omitempty"`
	Map     *slotmap.Map     `json:"map,omitempty"`
}

// Handle makes the node answer on a bus. It is called once, before the bus listens.
func (c *Cluster) Handle(b *bus.Bus) {
	c.bus = b
	answerWith(c, methodStatus, c.serveStatus)
	answerWith(c, methodNodes, c.serveNodes)
	answerWith(c, methodReach, c.serveReach)
	answerWith(c, methodSeal, c.serveSeal)
	answerWith(c, methodFollow, func(ctx context.Context, _ request) (struct{}, error) {
		return struct{}{}, c.follow(ctx)
	})
	answerWith(c, methodMetaLog, c.serveMetaLog)
	answerWith(c, methodContinue, c.serveContinue)
	answerWith(c, methodGroups, c.serveGroups)
	answerWith(c, methodLoad, c.serveLoad)
	answerWith(c, methodWrite, c.serveWrite)
}

func answerWith[A any](c *Cluster, method string, f func(context.Context, request) (A, error)) {
	c.methods[method] = func(ctx context.Context, _ bus.Identity, body []byte) ([]byte, error) {
		var r request
		switch err := json.Unmarshal(body, &r); {
		case err != nil:
			return nil, err
		case r.To != c.self():
			return nil, bus.ErrWrongNode
		case r.Plan != "" && !c.isSealedFor(r.Plan):
			return nil, errors.New("it has lost its data, or follows another plan")
		}
		answer, err := f(ctx, r)
		if err != nil {
			return nil, err
		}
		return json.Marshal(answer)
	}
	c.bus.HandleReturning(method, c.methods[method])
}

// askNode calls a method on a node, which may be this one.
func askNode[A any](
	ctx context.Context, c *Cluster, n *slotmap.Node, method string, r request,
) (answer A, err error) {
	cancel := func() {}
	switch method {
	case methodStatus, methodNodes:
		ctx, cancel = context.WithTimeout(ctx, silenceTimeout)
	case methodReach:
		ctx, cancel = context.WithTimeout(ctx, 2*silenceTimeout)
	case methodLoad, methodWrite: // these take as long as the keys need
	default:
		ctx, cancel = context.WithTimeout(ctx, stepTimeout)
	}
	defer cancel()
	r.To = n.ID
	body, err := json.Marshal(r)
	if err != nil {
		return answer, err
	}
	if n.ID == c.self() {
		body, err = c.methods[method](ctx, bus.Identity{}, body)
	} else {
		body, err = c.bus.CallMember(ctx, c.dep.BusAddr(n), method, body)
	}
	if err == nil {
		err = json.Unmarshal(body, &answer)
	}
	return answer, err
}

func (c *Cluster) isSealedFor(plan string) bool {
	seal := c.seal()
	return seal != nil && seal.Plan == plan
}

// nodeStatus is the answer to methodStatus.
type nodeStatus struct {
	Cluster string   `json:"cluster"`
	Server  string   `json:"server"`
	Empty   bool     `json:"empty,omitempty"`  // it has lost its data, and has yet to rejoin
	Plans   []string `json:"plans,omitempty"`  // identity.Seal.Plans
	Leader  string   `json:"leader,omitempty"` // of the metadata group
}

func (c *Cluster) serveStatus(context.Context, request) (nodeStatus, error) {
	me := c.dep.Identity.Record()
	s := nodeStatus{me.Cluster, me.ServerID(), me.Replaces != "", me.Seal.Plans(), ""}
	if meta := c.dep.Meta(); meta != nil {
		s.Leader = meta.HeardLeader()
	}
	return s, nil
}

// knownNodes is the answer to methodNodes.
type knownNodes struct {
	nodeStatus
	Version uint64          `json:"version"`          // of its map
	Nodes   []*slotmap.Node `json:"nodes"`            // of its map
	Logged  []*slotmap.Node `json:"logged,omitempty"` // after its whole metadata log
	Last    replica.Entry   `json:"last"`             // of that log
}

func (c *Cluster) serveNodes(ctx context.Context, r request) (k knownNodes, err error) {
	m := c.dep.Map()
	k.Version, k.Nodes = m.Version, m.Nodes()
	k.nodeStatus, _ = c.serveStatus(ctx, r)
	var latest *slotmap.Map
	if meta := c.dep.Meta(); meta != nil {
		latest, _ = meta.Latest()
		k.Last = meta.Replica().Last()
	} else if c.seal() != nil {
		err = c.dep.Members.ReadMeta(func(store *persistence.GroupStore) (err error) {
			if k.Last, err = replica.LastOf(store); err == nil {
				latest, _, err = metaraft.StoredMaps(store)
			}
			return err
		})
	}
	if latest != nil {
		k.Logged = latest.Nodes()
	}
	return k, err
}

// serveReach returns those of the lost nodes that answer this one, and have their data.
func (c *Cluster) serveReach(ctx context.Context, r request) (reached []slotmap.NodeID, _ error) {
	nodes := slices.DeleteFunc(slices.Clone(c.dep.Map().Nodes()), func(n *slotmap.Node) bool {
		return !slices.Contains(r.Lost, n.ID)
	})
	all, errs := askEach[nodeStatus](ctx, c, nodes, methodStatus, request{})
	for i, n := range nodes {
		if errs[i] == nil && !all[i].Empty && all[i].Server == n.ServerID() ||
			errors.Is(errs[i], bus.ErrNoMethod) || errors.Is(errs[i], bus.ErrRecovered) {
			reached = append(reached, n.ID)
		}
	}
	return reached, ctx.Err()
}

// serveSeal stores a seal, or a later state of it. It returns the plans that it replaces here.
func (c *Cluster) serveSeal(_ context.Context, r request) (replaced []string, err error) {
	c.sealing.Lock()
	defer c.sealing.Unlock()
	me, seal, successor := c.dep.Identity.Record(), r.Seal, c.successor.Load()
	switch now := me.Seal; {
	case seal == nil || seal.Excludes(me.ServerID()) || me.Replaces != "":
		return nil, errors.New("it is not the node that has answered before")
	case me.Cluster != r.Cluster, successor != nil && slices.Contains(now.Plans(), *successor):
		return nil, errors.New("it follows another recovery, which is committed")
	case now != nil && now.Plan == seal.Plan:
		seal.Replaced = now.Replaced
	case now != nil && !seal.Excludes(now.Coordinator().ServerID()):
		return nil, now.Advice()
	default:
		seal.Replaced = now
	}
	if err := c.dep.Members.Seal(seal); err != nil {
		return nil, err
	}
	if !slices.Contains(me.Seal.Plans(), seal.Plan) {
		c.seed.Store(nil)
		c.bus.CloseLinks(func(peer bus.Identity) bool { return seal.Excludes(peer.ServerID()) })
	}
	c.look()
	return seal.Replaced.Plans(), nil
}

// metaLog is the answer to methodMetaLog.
type metaLog struct {
	Last      replica.Entry `json:"last"`
	Committed *slotmap.Map  `json:"committed"` // the newest map known to be committed
}

func (c *Cluster) serveMetaLog(context.Context, request) (l metaLog, err error) {
	l.Committed = c.dep.Map()
	err = c.dep.Members.ReadMeta(func(store *persistence.GroupStore) error {
		_, applied, err := metaraft.StoredMaps(store)
		if applied != nil && applied.Version > l.Committed.Version {
			l.Committed = applied
		}
		if err == nil {
			l.Last, err = replica.LastOf(store)
		}
		return err
	})
	return l, err
}

func (c *Cluster) serveContinue(_ context.Context, r request) (latest *slotmap.Map, err error) {
	if r.Map == nil {
		return nil, errors.New("the request has no map")
	}
	err = c.dep.Members.ReadMeta(func(store *persistence.GroupStore) (err error) {
		latest, err = metaraft.StoredAfter(store, r.Map)
		return err
	})
	return latest, err
}

// memberState describes a member that runs on a survivor. methodGroups answers with all of them.
type memberState struct {
	Group      slotmap.GroupID   `json:"group"`
	Generation uint64            `json:"generation,omitempty"`
	Electable  bool              `json:"electable,omitempty"` // most of its voters survive
	Log        *slotmap.GroupLog `json:"log,omitempty"`       // if it is the master
}

func (c *Cluster) serveGroups(ctx context.Context, _ request) ([]memberState, error) {
	seal, running := c.seal(), c.dep.Members.Running()
	states := make([]memberState, len(running))
	var wg sync.WaitGroup
	for i, g := range running {
		voters := g.Replica().Configuration().VoterIDs()
		all := len(voters)
		electable := 2*len(slices.DeleteFunc(voters, seal.Excludes)) > all
		states[i] = memberState{g.ID(), g.Generation(), electable, nil}
		if electable {
			wg.Go(func() { states[i].Log, _ = shardgroup.ReportLog(ctx, g) })
		}
	}
	wg.Wait()
	return states, nil
}

// loadedSeed is the answer to methodLoad.
type loadedSeed struct {
	Log   slotmap.GroupLog `json:"log"`
	Lines []string         `json:"lines"`
}

// serveLoad loads the seed of this node's group in request.Map, and keeps it for serveWrite.
func (c *Cluster) serveLoad(ctx context.Context, r request) (loadedSeed, error) {
	seal := c.seal()
	if seal == nil || r.Map == nil || r.Map.GroupOf(c.self()) == nil {
		return loadedSeed{}, errors.New("it has no group to load")
	}
	seed, err := c.dep.Seeds.Load(ctx, r.Plan, r.Map.GroupOf(c.self()), seal.Survivors)
	if err != nil {
		return loadedSeed{}, err
	}
	c.sealing.Lock()
	defer c.sealing.Unlock()
	if c.isSealedFor(r.Plan) {
		c.seed.Store(seed)
	}
	log := slotmap.GroupLog{Generation: seed.Generation, Origin: c.self(),
		Steps: shardgroup.SlotSteps(seed.Machine())}
	return loadedSeed{log, seed.Lines}, nil
}

// serveWrite writes the seed that this node has loaded, as the first map has its slots.
func (c *Cluster) serveWrite(context.Context, request) (struct{}, error) {
	seed, seal := c.seed.Swap(nil), c.seal()
	if seed == nil || seal == nil {
		return struct{}{}, errors.New("it was restarted since it has loaded its group")
	}
	first, err := slotmap.Decode(seal.First)
	if err == nil {
		err = seed.Write(first)
	}
	return struct{}{}, err
}

// OnRecovered is bus.Deps.OnRecovered. Only a node of the map is believed: another one may have
// been forgotten before it recovered.
func (c *Cluster) OnRecovered(self, peer bus.Identity) {
	me, known := c.dep.Identity.Record(), c.dep.Map().Node(slotmap.NodeID(peer.Node)) != nil
	sealed := slices.Contains(me.Seal.Plans(), peer.Cluster)
	switch {
	case self.Cluster != me.Cluster: // this node has moved since it dialed
	case sealed && me.Seal.Plan != peer.Cluster && me.Seal.Excludes(peer.ServerID()):
		// A replaced plan was committed. That counts only if the present one is cancelled.
	case sealed, known && me.Replaces != "":
		c.successor.Store(&peer.Cluster)
		c.look()
	case known:
		c.dep.Stop(identity.Note{Cause: identity.Lost,
			Reason: "named lost by recovery " + peer.Cluster})
	}
}

// look wakes Run.
func (c *Cluster) look() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// Run follows the outcome of recoveries until ctx ends.
func (c *Cluster) Run(ctx context.Context) {
	for {
		if err := c.follow(ctx); err == nil {
			c.stuck.Store(nil)
		} else {
			c.stuck.Store(&err)
		}
		wait := followInterval
		if c.seal() == nil {
			wait = replica.UntilAligned(time.Second)
		}
		select {
		case <-time.After(wait):
		case <-c.wake:
		case <-ctx.Done():
			return
		}
	}
}

// Advice says what an operator must do about a recovery for which this node is sealed, or "".
func (c *Cluster) Advice() string {
	if stuck := c.stuck.Load(); stuck != nil {
		return "this node cannot follow the outcome of a recovery: " + (*stuck).Error()
	}
	if seal := c.seal(); seal != nil {
		return seal.Advice().Error()
	}
	return ""
}

// mayElect reports whether the metadata group can elect a leader, as far as this node can tell.
func (c *Cluster) mayElect(ctx context.Context) bool {
	meta := c.dep.Meta()
	if meta == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, silenceTimeout)
	defer cancel()
	_, torn := meta.Replica().Awaited()
	return !torn && c.bus.ConnectsToMajority(ctx, meta.Replica().Configuration().VoterIDs())
}

// follow asks once for the outcome of the plan for which this node is sealed, and acts on it.
func (c *Cluster) follow(ctx context.Context) error {
	me, successor := c.dep.Identity.Record(), c.successor.Load()
	seal := me.Seal
	switch {
	case me.Replaces != "" && successor != nil && c.successor.CompareAndSwap(successor, nil):
		return c.dep.Members.Rename(*successor)
	case seal == nil:
		return nil
	case successor != nil && *successor == seal.Plan:
		return c.enter(seal.Plan)
	case successor != nil && slices.Contains(seal.Plans(), *successor):
		return c.unseal(seal.Plan) // a survivor has followed a replaced plan, so this one is over
	case seal.Coordinator().ID == me.Node:
		if p := c.plan.Load(); p != nil && p.seal.Plan == seal.Plan {
			return nil
		}
		return c.unseal(seal.Plan)
	}
	s, err := askNode[nodeStatus](ctx, c, seal.Coordinator(), methodStatus, request{})
	switch {
	case errors.Is(err, bus.ErrRecovered): // OnRecovered has the outcome
	case err != nil || s.Server != seal.Coordinator().ServerID():
		askEach[nodeStatus](ctx, c, seal.Survivors[1:], methodStatus, request{}) // for OnRecovered
	case s.Cluster == me.Cluster && !slices.Contains(s.Plans, seal.Plan):
		return c.unseal(seal.Plan)
	}
	return nil
}

// unseal takes back the seal of a plan, if that is the present one.
func (c *Cluster) unseal(plan string) error {
	c.sealing.Lock()
	defer c.sealing.Unlock()
	if !c.isSealedFor(plan) {
		return nil
	}
	c.seed.Store(nil)
	if err := c.dep.Members.Seal(c.seal().Replaced); err != nil {
		return err
	}
	c.dep.Logger.Warn("the recovery is cancelled", "plan", plan)
	return nil
}

// enter moves this node into the cluster of the plan for which it is sealed.
func (c *Cluster) enter(plan string) error {
	c.sealing.Lock()
	defer c.sealing.Unlock()
	if c.dep.Identity.Record().Cluster == plan {
		return nil
	}
	if !c.isSealedFor(plan) {
		return fmt.Errorf("another plan has replaced %s", plan)
	}
	first, err := slotmap.Decode(c.seal().First)
	if err != nil {
		return err
	}
	err = c.dep.Members.Enter(first, c.seal().Coordinator().ID == c.self())
	if c.dep.Identity.Record().Cluster != plan {
		return err
	}
	c.dep.Logger.Warn("the cluster is recovered; what only the lost nodes had is lost",
		"plan", plan)
	return nil // a member that finds the disk full starts when there is space
}
