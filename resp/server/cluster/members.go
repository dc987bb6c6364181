package cluster

import (
	"context"
	"fmt"
	"net/netip"
	"strings"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// busPortDistance is the distance from a node's port to its bus port where MEET does not name one.
const busPortDistance = 10000

// memberCommands change who is in the cluster and in which role.
func memberCommands() []Command {
	return []Command{
		{Run: (*Handler).meet, Joins: true, Spec: &command.Spec{
			Name: "meet", Arity: -4, Flags: flagsChange, Since: "3.0.0",
			Summary: "Brings this node and another into one cluster", Complexity: "O(1)",
		}},
		{Run: (*Handler).forget, Spec: &command.Spec{
			Name: "forget", Arity: 3, Flags: flagsChange, Since: "3.0.0",
			Summary: "Takes a node out of the cluster", Complexity: "O(1)",
		}},
		{Run: (*Handler).replicate, Spec: &command.Spec{
			Name: "replicate", Arity: 3, Flags: flagsChange, Since: "3.0.0",
			Summary:    "Moves this node into a master's group",
			Complexity: "O(1)",
		}},
		{Run: (*Handler).failover, Spec: &command.Spec{
			Name: "failover", Arity: -2, Flags: flagsChange, Since: "3.0.0",
			Summary:    "Makes this replica the master of its group",
			Complexity: "O(1)",
		}},
		{Run: (*Handler).recoverGroups, Spec: &command.Spec{
			Name: "recover", Arity: -3, Flags: flagsChange, Since: "7.0.0",
			Summary:    "Founds successors of groups whose majority is gone for good",
			Complexity: "O(N) for the N keys of such a group",
		}},
		{Run: (*Handler).reset, Spec: &command.Spec{
			Name: "reset", Arity: -2, Flags: command.Admin | command.NoScript | command.Stale,
			Since:      "3.0.0",
			Summary:    "Lets this node leave its cluster and start anew",
			Complexity: "O(N) for N nodes, and a replica's keys are deleted",
		}},
	}
}

func (h *Handler) meet(ctx context.Context, args [][]byte, w *resp.Writer) {
	if len(args) > 5 {
		wrongSyntax(w, args)
		return
	}
	host, port, busPort, text := parseMeet(args)
	if text != "" {
		w.Error(text)
		return
	}
	answer(w, h.node.Admin.Meet(ctx, host, port, busPort))
}

// parseMeet reads the address of MEET; text is the error if it is invalid. Like Redis it takes
// numeric addresses only.
func parseMeet(args [][]byte) (host string, port, busPort int, text string) {
	host = string(args[2])
	p, ok := command.ParseInt(args[3])
	if !ok {
		return "", 0, 0, fmt.Sprintf(errMeetPortF, args[3])
	}
	bus := p + busPortDistance
	if len(args) == 5 {
		if bus, ok = command.ParseInt(args[4]); !ok {
			return "", 0, 0, fmt.Sprintf(errMeetBusPortF, args[4])
		}
	}
	addr, err := netip.ParseAddr(host)
	if err != nil || addr.Zone() != "" || !isPort(p) || !isPort(bus) {
		return "", 0, 0, fmt.Sprintf(errMeetAddressF, host, args[3])
	}
	return addr.String(), int(p), int(bus), ""
}

func isPort(n int64) bool { return n > 0 && n < 1<<16 }

// forget passes even an unknown id to Admin, which remembers recently forgotten nodes. redis-cli
// sends FORGET to every node, but here the first call already removes the node for all.
func (h *Handler) forget(ctx context.Context, args [][]byte, w *resp.Writer) {
	v := h.view()
	id := slotmap.NodeID(args[2])
	me := v.Node(v.self)
	switch {
	case id == v.self:
		w.Error(ErrForgetSelf)
		return
	case !isNodeID(string(id)):
		w.Errorf(errUnknownNodeF, id)
		return
	case me != nil && v.Node(id) != nil && v.masterOf(me) == id:
		w.Error(ErrForgetMaster)
		return
	}
	answerNode(w, id, h.node.Admin.Forget(ctx, id))
}

// nodeIDLen is the length of every node's id.
const nodeIDLen = 40

func isNodeID(id string) bool {
	return len(id) == nodeIDLen && strings.Trim(id, "0123456789abcdef") == ""
}

func (h *Handler) replicate(ctx context.Context, args [][]byte, w *resp.Writer) {
	v := h.view()
	id := slotmap.NodeID(args[2])
	if text := v.refuseReplicate(id, h.node.Data()); text != "" {
		w.Error(text)
		return
	}
	answerNode(w, id, h.node.Admin.Replicate(ctx, id))
}

// refuseReplicate says why this node can't become a replica of another.
func (v *view) refuseReplicate(
	id slotmap.NodeID, data interface{ Keys() (keys, expires int) },
) string {
	master, me := v.find(id), v.Node(v.self)
	switch {
	case master == nil:
		return fmt.Sprintf(errUnknownNodeF, id)
	case id == v.self:
		return ErrReplicateSelf
	case !v.isMaster(master):
		return ErrReplicateSlave
	}
	if me == nil || !v.isMaster(me) {
		return ""
	}
	if keys, _ := data.Keys(); keys > 0 || v.Count(me.Group) > 0 {
		return ErrReplicateFull
	}
	return ""
}

func (h *Handler) failover(ctx context.Context, args [][]byte, w *resp.Writer) {
	if len(args) > 3 {
		wrongSyntax(w, args)
		return
	}
	mode, ok := parseFailover(args[2:])
	if !ok {
		w.Error(resp.ErrSyntax)
		return
	}
	if text := h.view().refuseFailover(mode); text != "" {
		w.Error(text)
		return
	}
	answer(w, h.node.Admin.Failover(ctx, mode))
}

func parseFailover(args [][]byte) (FailoverMode, bool) {
	switch {
	case len(args) == 0:
		return FailoverGraceful, true
	case command.EqualFold(args[0], "FORCE"):
		return FailoverForce, true
	case command.EqualFold(args[0], "TAKEOVER"):
		return FailoverTakeover, true
	}
	return 0, false
}

// refuseFailover says why this node can't ask to become master.
func (v *view) refuseFailover(mode FailoverMode) string {
	me := v.Node(v.self)
	switch {
	case mode == FailoverTakeover && me != nil && (v.ledBefore(me) || v.leader != v.self):
		// Admin decides: what looks like a master may have lost its majority, or its disk. Only one
		// that leads for the first time, which the map does not have yet, is refused here.
		return ""
	case mode == FailoverTakeover && me != nil && me.Group == "":
		return "" // this node is being forgotten, and may hold a former group's last copy
	case me == nil || v.isMaster(me):
		return ErrFailoverMaster
	}
	if mode != FailoverGraceful {
		return ""
	}
	master := v.Node(v.masterOf(me))
	switch {
	case master == nil:
		return errFailoverUnknown
	case master.Failed:
		return ErrFailoverDown
	}
	return ""
}

func (h *Handler) reset(ctx context.Context, args [][]byte, w *resp.Writer) {
	if len(args) > 3 {
		wrongSyntax(w, args)
		return
	}
	hard := false
	if len(args) == 3 {
		hard = command.EqualFold(args[2], "HARD")
		if !hard && !command.EqualFold(args[2], "SOFT") {
			w.Error(resp.ErrSyntax)
			return
		}
	}
	v := h.view()
	// A master that is leaving is refused by Reset, whose error says that it will leave.
	if me := v.Node(v.self); me != nil && v.isMaster(me) && !me.Leaving {
		if keys, _ := h.node.Data().Keys(); keys > 0 {
			w.Error(ErrResetKeys)
			return
		}
	}
	answer(w, h.node.Admin.Reset(ctx, hard))
}

// epochCommands are about config epochs and the cluster config file.
func epochCommands() []Command {
	return []Command{
		{Run: (*Handler).bumpEpoch, Spec: &command.Spec{
			Name: "bumpepoch", Arity: 2, Flags: flagsChange, Since: "3.0.0", Tips: []string{vague},
			Summary: "Makes this master's epoch the highest", Complexity: "O(1)",
		}},
		{Run: (*Handler).setEpoch, Spec: &command.Spec{
			Name: "set-config-epoch", Arity: 3, Flags: flagsChange, Since: "3.0.0",
			Summary: "Gives a lone node its first epoch", Complexity: "O(1)",
		}},
		{Run: (*Handler).saveConfig, Spec: &command.Spec{
			Name: "saveconfig", Arity: 2, Flags: flagsChange, Since: "3.0.0",
			Summary: "Writes the cluster-config-file now", Complexity: "O(1)",
		}},
	}
}

func (h *Handler) bumpEpoch(ctx context.Context, _ [][]byte, w *resp.Writer) {
	epoch, bumped, err := h.node.Admin.BumpEpoch(ctx)
	switch {
	case err != nil:
		w.Error(errorText(err))
	case bumped:
		w.SimpleString(fmt.Sprintf("BUMPED %d", epoch))
	default:
		w.SimpleString(fmt.Sprintf("STILL %d", epoch))
	}
}

func (h *Handler) setEpoch(ctx context.Context, args [][]byte, w *resp.Writer) {
	epoch, ok := command.ParseInt(args[2])
	if !ok {
		w.Error(resp.ErrNotInteger)
		return
	}
	if text := h.view().refuseSetEpoch(epoch); text != "" {
		w.Error(text)
		return
	}
	answer(w, h.node.Admin.SetConfigEpoch(ctx, uint64(epoch)))
}

func (v *view) refuseSetEpoch(epoch int64) string {
	switch {
	case epoch < 0:
		return fmt.Sprintf(errEpochF, epoch)
	case len(v.nodes()) > 1:
		return errEpochOthers
	case v.myEpoch() != 0:
		return errEpochSet
	}
	return ""
}

func (h *Handler) saveConfig(ctx context.Context, _ [][]byte, w *resp.Writer) {
	answer(w, h.node.Admin.SaveConfig(ctx))
}
