// Package sentinel answers the commands by which a node is a Redis Sentinel: SENTINEL, and that
// port's AUTH, HELLO, INFO and ROLE. All answers come from the map, which also says which node is
// named as the master (slotmap/sentinel.go). events.go derives what is published from two maps.
//
// Not its job: connections (resp/server/sentinel.go). It changes nothing in the cluster.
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
	// CutOff says that the map may be outdated. Only INFO and CKQUORUM are answered then.
	CutOff bool
	// Asked are the names that clients have used at this node.
	Asked *Names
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
// any name. Redis' and Valkey's words for a subcommand get the same reply, as in Valkey.
func Commands() []Command {
	sub := func(name string, arity int, run func(*View, [][]byte, *resp.Writer)) Command {
		return Command{&command.Spec{Name: name, Arity: arity}, run}
	}
	named := func(name string, run func(*View, [][]byte, *resp.Writer)) Command {
		return sub(name, 3, func(v *View, args [][]byte, w *resp.Writer) {
			v.Asked.note(string(args[2]))
			run(v, args, w)
		})
	}
	all := []Command{
		named("get-master-addr-by-name", masterAddr), named("get-primary-addr-by-name", masterAddr),
		named("master", master), named("primary", master),
		named("slaves", replicas), named("replicas", replicas),
		sub("masters", 2, masters), sub("primaries", 2, masters),
		sub("sentinels", 3, sentinels), sub("ckquorum", 3, checkQuorum), sub("myid", 2, myID),
	}
	for name := range strings.FieldsSeq("config debug failover flushconfig info-cache monitor " +
		"is-master-down-by-addr is-primary-down-by-addr pending-scripts remove reset set " +
		"simulate-failure") {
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
		"GET-PRIMARY-ADDR-BY-NAME <master-name>", " The same.",
		"MASTER <master-name>", " Describe that node.",
		"MASTERS", " Describe it once for each of sentinel-master-names.",
		"MYID", " Return this node's id.",
		"PRIMARY <master-name>", " The same as MASTER.",
		"PRIMARIES", " The same as MASTERS.",
		"REPLICAS <master-name>", " List the standalone ports of the other nodes.",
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
		host = cmp.Or(n.Access.AnnouncedFor(v.Client).Host, n.Hostname, host)
	}
	return cmp.Or(host, v.LocalHost), strconv.Itoa(cmp.Or(number, otherNumber))
}

// isOther reports whether a node is listed as another Sentinel.
func (v *View) isOther(n *slotmap.Node) bool {
	return n.ID != v.Self && !n.Leaving && n.Access.SentinelPort != 0
}

// isReplica reports whether a node is listed as a replica. Below LevelFourth none is, since the map
// cannot tell which nodes are to be left out.
func (v *View) isReplica(n *slotmap.Node) bool {
	named := v.Map.SentinelMaster()
	return named != nil && n.ID != named.ID && !n.Leaving && n.Access.HasStandalonePort() &&
		!n.Access.ForSentinels.Unlisted && v.Map.Allows(slotmap.LevelFourth)
}

// nodes returns those that are listed.
func (v *View) nodes(listed func(*slotmap.Node) bool) []*slotmap.Node {
	return slices.DeleteFunc(slices.Clone(v.Map.Nodes()), func(n *slotmap.Node) bool {
		return !listed(n)
	})
}

// quorum is the majority of all Sentinels.
func (v *View) quorum() int { return (len(v.nodes(v.isOther))+1)/2 + 1 }

func masterAddr(v *View, _ [][]byte, w *resp.Writer) {
	n := v.Map.SentinelMaster()
	if n == nil {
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
	n, others := v.Map.SentinelMaster(), len(v.nodes(v.isOther))
	host, port := v.addr(n, slotmap.StandalonePort)
	writePairs(w, "name", name, "ip", host, "port", port, "runid", string(n.ID),
		"flags", "master", "down-after-milliseconds", v.downAfter(),
		"role-reported", "master", "config-epoch", strconv.FormatUint(v.Map.Version, 10),
		"num-slaves", strconv.Itoa(len(v.nodes(v.isReplica))),
		"num-other-sentinels", strconv.Itoa(others), "quorum", strconv.Itoa(v.quorum()))
}

func (v *View) downAfter() string {
	return strconv.FormatInt(v.Config.Cluster.NodeTimeout.Milliseconds(), 10)
}

// replicas lists the other standalone ports. Each says that it is a master, so clients that check a
// replica's role refuse it: docs/one-address.md names them.
func replicas(v *View, _ [][]byte, w *resp.Writer) {
	all := v.nodes(v.isReplica)
	w.Array(len(all))
	for _, n := range all {
		host, port := v.addr(n, slotmap.StandalonePort)
		masterHost, masterPort := v.addr(v.Map.SentinelMaster(), slotmap.StandalonePort)
		link := "ok"
		if n.HasFault() {
			link = "err"
		}
		writePairs(w, append(v.fields(n, "slave", net.JoinHostPort(host, port), host, port),
			"role-reported", "slave", "master-link-status", link,
			"master-host", masterHost, "master-port", masterPort, "slave-priority", "100")...)
	}
}

func sentinels(v *View, _ [][]byte, w *resp.Writer) {
	others := v.nodes(v.isOther)
	w.Array(len(others))
	for _, n := range others {
		host, port := v.addr(n, slotmap.SentinelPort)
		writePairs(w, v.fields(n, "sentinel", string(n.ID), host, port)...)
	}
}

// fields returns those that replicas and Sentinels have in common. Predis finds the first five by
// their position. rueidis knows a replica that is down only by s-down-time, whose value the map
// does not have.
func (v *View) fields(n *slotmap.Node, role, name, host, port string) []string {
	words := []string{"name", name, "ip", host, "port", port, "runid", string(n.ID), "flags"}
	if n.HasFault() {
		words = append(words, "s_down,"+role+",disconnected", "s-down-time", "0")
	} else {
		words = append(words, role)
	}
	return append(words, "down-after-milliseconds", v.downAfter())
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
	living := slices.DeleteFunc(v.nodes(v.isOther), func(n *slotmap.Node) bool { return n.Failed })
	w.SimpleString(fmt.Sprintf(
		"OK %d usable Sentinels. Quorum and failover authorization can be reached", len(living)+1))
}

func myID(v *View, _ [][]byte, w *resp.Writer) { w.BulkString(string(v.Self)) }

// Auth answers AUTH. The port needs no password, so any will do.
func Auth(_ *View, _ [][]byte, w *resp.Writer) { w.OK() }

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
		fmt.Fprintf(&b, "master%d:name=%s,status=%s,address=%s,slaves=%d,sentinels=%d\r\n", i, name,
			status, net.JoinHostPort(v.addr(v.Map.SentinelMaster(), slotmap.StandalonePort)),
			len(v.nodes(v.isReplica)), len(v.nodes(v.isOther))+1)
	}
	return b.String()
}
