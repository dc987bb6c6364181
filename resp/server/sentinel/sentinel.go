// Package sentinel answers the commands by which a node is a Redis Sentinel: SENTINEL, and that
// port's HELLO, INFO and ROLE. All answers come from the map, which also says which node is named
// as the master (slotmap/sentinel.go).
//
// Not its job: connections (resp/server/sentinel.go). It keeps no state and changes nothing.
package sentinel

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/slotmap"
)

// SwitchChannel is where clients hear that another node is named.
const SwitchChannel = "+switch-master"

const (
	errNoMaster = "ERR No such master: no living node with a standalone port serves slots"
	errCutOff   = "NOQUORUM This node is cut off from the majority of the cluster"
	errRefusedF = "ERR SENTINEL %s is not supported: the cluster manages itself, and this port " +
		"only tells addresses"
)

// View is what one client is told at one moment.
type View struct {
	Map    *slotmap.Map
	Self   slotmap.NodeID
	Config *config.Config
	Client slotmap.Client
	// LocalHost is the address at which the client has reached this node. It is used for a lone
	// node that does not know its own.
	LocalHost string
	// CutOff says that the map may be outdated. The named node then counts as down, so that the
	// client asks the next Sentinel.
	CutOff bool
}

// Command is a subcommand of SENTINEL.
type Command struct {
	Spec *command.Spec
	Run  func(v *View, args [][]byte, w *resp.Writer)
}

// Container describes SENTINEL.
func Container() *command.Spec {
	return &command.Spec{Name: "sentinel", Arity: -2, Group: "sentinel"}
}

// Commands returns the subcommands of SENTINEL but HELP. Those that take a master's name accept
// any name.
func Commands() []Command {
	sub := func(name string, arity int, run func(*View, [][]byte, *resp.Writer)) Command {
		return Command{&command.Spec{Name: name, Arity: arity}, run}
	}
	all := []Command{
		sub("get-master-addr-by-name", 3, masterAddr), sub("master", 3, master),
		sub("masters", 2, masters), sub("replicas", 3, replicas), sub("slaves", 3, replicas),
		sub("sentinels", 3, sentinels), sub("ckquorum", 3, checkQuorum), sub("myid", 2, myID),
	}
	for name := range strings.FieldsSeq("config debug failover flushconfig info-cache monitor " +
		"is-master-down-by-addr pending-scripts remove reset set simulate-failure") {
		all = append(all, sub(name, -2, func(_ *View, _ [][]byte, w *resp.Writer) {
			w.Errorf(errRefusedF, strings.ToUpper(name))
		}))
	}
	return all
}

// Help returns the lines of SENTINEL HELP.
func Help() []string {
	return []string{
		"CKQUORUM <master-name>", " Check that this node hears the majority of the cluster.",
		"GET-MASTER-ADDR-BY-NAME <master-name>", " Return the standalone port of a living node.",
		"MASTER <master-name>", " Describe that node.",
		"MASTERS", " Describe it once for each of sentinel-master-names.",
		"MYID", " Return this node's id.",
		"REPLICAS <master-name>", " Return an empty list: the named node serves all commands.",
		"SENTINELS <master-name>", " List the other nodes that have a Sentinel port.",
	}
}

// addr returns where the client reaches a port of a node. If the node lacks a standalone port of
// the client's kind, with or without TLS, it returns the other one.
func (v *View) addr(n *slotmap.Node, kind slotmap.PortKind) (host, port string) {
	other := v.Client
	other.TLS = !other.TLS
	host, number := n.AddrFor(v.Client, kind)
	_, otherNumber := n.AddrFor(other, kind)
	if v.Config.Cluster.EndpointType == "hostname" {
		host = cmp.Or(n.Hostname, host)
	}
	return cmp.Or(host, v.LocalHost), strconv.Itoa(cmp.Or(number, otherNumber))
}

// others returns the other nodes that answer as Sentinels.
func (v *View) others() []*slotmap.Node {
	return slices.DeleteFunc(slices.Clone(v.Map.Nodes()), func(n *slotmap.Node) bool {
		return n.ID == v.Self || n.Leaving || n.Access.SentinelPort == 0
	})
}

// Switch returns the message of SwitchChannel for one name.
func (v *View) Switch(name string, from, to *slotmap.Node) string {
	oldHost, oldPort := v.addr(from, slotmap.StandalonePort)
	host, port := v.addr(to, slotmap.StandalonePort)
	return strings.Join([]string{name, oldHost, oldPort, host, port}, " ")
}

func masterAddr(v *View, _ [][]byte, w *resp.Writer) {
	n := v.Map.SentinelMaster()
	if n == nil || v.CutOff {
		w.NullArray()
		return
	}
	w.Array(2)
	w.Pair(v.addr(n, slotmap.StandalonePort))
}

func master(v *View, args [][]byte, w *resp.Writer) {
	if v.Map.SentinelMaster() == nil {
		w.Error(errNoMaster)
		return
	}
	v.writeMaster(w, string(args[2]))
}

// names returns the names under which the master is listed; none if there is no master.
func (v *View) names() []string {
	if v.Map.SentinelMaster() == nil {
		return nil
	}
	return v.Config.Standalone.MasterNames
}

func masters(v *View, _ [][]byte, w *resp.Writer) {
	w.Array(len(v.names()))
	for _, name := range v.names() {
		v.writeMaster(w, name)
	}
}

func (v *View) writeMaster(w *resp.Writer, name string) {
	n, others := v.Map.SentinelMaster(), len(v.others())
	host, port := v.addr(n, slotmap.StandalonePort)
	writePairs(w, "name", name, "ip", host, "port", port, "runid", string(n.ID),
		"flags", flags("master", v.CutOff), "down-after-milliseconds", v.downAfter(),
		"role-reported", "master", "config-epoch", strconv.FormatUint(v.Map.Version, 10),
		"num-slaves", "0", "num-other-sentinels", strconv.Itoa(others),
		"quorum", strconv.Itoa((others+1)/2+1))
}

func (v *View) downAfter() string {
	return strconv.FormatInt(v.Config.Cluster.NodeTimeout.Milliseconds(), 10)
}

// replicas lists none. Every standalone port says that it is a master, so clients that check a
// replica's role would refuse it, and it would pass reads on to a master anyway. Most clients fall
// back to the master if the list is empty.
func replicas(_ *View, _ [][]byte, w *resp.Writer) { w.Array(0) }

func sentinels(v *View, _ [][]byte, w *resp.Writer) {
	others := v.others()
	w.Array(len(others))
	for _, n := range others {
		host, port := v.addr(n, slotmap.SentinelPort)
		writePairs(w, "name", string(n.ID), "ip", host, "port", port, "runid", string(n.ID),
			"flags", flags("sentinel", n.Failed), "down-after-milliseconds", v.downAfter())
	}
}

func flags(role string, down bool) string {
	if down {
		return "s_down," + role + ",disconnected"
	}
	return role
}

func writePairs(w *resp.Writer, words ...string) {
	w.Map(len(words) / 2)
	for _, word := range words {
		w.BulkString(word)
	}
}

func checkQuorum(v *View, _ [][]byte, w *resp.Writer) {
	if v.CutOff {
		w.Error(errCutOff)
		return
	}
	living := slices.DeleteFunc(v.others(), func(n *slotmap.Node) bool { return n.Failed })
	w.SimpleString(fmt.Sprintf(
		"OK %d usable Sentinels. Quorum and failover authorization can be reached", len(living)+1))
}

func myID(v *View, _ [][]byte, w *resp.Writer) { w.BulkString(string(v.Self)) }

// Hello writes the reply of HELLO for the connection with this id.
func Hello(proto int, id int64, w *resp.Writer) {
	w.Map(6)
	w.Pair("server", "redis")
	w.Pair("version", config.RedisVersion)
	w.BulkString("proto")
	w.Int(int64(proto))
	w.BulkString("id")
	w.Int(id)
	w.Pair("mode", "sentinel")
	w.BulkString("modules")
	w.Array(0)
}

// Role answers ROLE.
func Role(v *View, _ [][]byte, w *resp.Writer) {
	w.Array(2)
	w.BulkString("sentinel")
	w.Array(len(v.names()))
	for _, name := range v.names() {
		w.BulkString(name)
	}
}

// Info answers INFO. Clients need no password for it, so it tells nothing of the process or the
// data.
func Info(v *View, args [][]byte, w *resp.Writer) {
	wants := func(section string) bool {
		return len(args) == 1 || slices.ContainsFunc(args[1:], func(arg []byte) bool {
			return slices.ContainsFunc([]string{section, "default", "all", "everything"},
				func(word string) bool { return command.EqualFold(arg, word) })
		})
	}
	var sections []string
	if wants("server") {
		sections = append(sections, fmt.Sprintf("# Server\r\nredis_version:%s\r\n"+
			"redis_mode:sentinel\r\nrun_id:%s\r\ntcp_port:%d\r\n",
			config.RedisVersion, v.Self, v.Config.Standalone.SentinelPort))
	}
	if wants("sentinel") {
		sections = append(sections, v.infoSection())
	}
	w.Verbatim("txt", strings.Join(sections, "\r\n"))
}

func (v *View) infoSection() string {
	var b strings.Builder
	fmt.Fprintf(&b, "# Sentinel\r\nsentinel_masters:%d\r\nsentinel_tilt:0\r\n", len(v.names()))
	status := "ok"
	if v.CutOff {
		status = "sdown"
	}
	for i, name := range v.names() {
		fmt.Fprintf(&b, "master%d:name=%s,status=%s,address=%s,slaves=0,sentinels=%d\r\n", i, name,
			status, net.JoinHostPort(v.addr(v.Map.SentinelMaster(), slotmap.StandalonePort)),
			len(v.others())+1)
	}
	return b.String()
}
