package redoubt_test

import (
	"bufio"
	"bytes"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/redoubtdb/redoubt"

// leaves may import nothing of this module.
var leaves = []string{"slotmap", "resp", "resp/processors", "jepsen/differential/reply",
	"fsm/keyspace/dense", "persistence/collector", "persistence/layout", "shardgroup/bus/memnet",
	"fsm/command/cfloat", "fsm/command/geohash", "fsm/command/hll", "jepsen/stall",
	"resp/server/bind", "jepsen/tier", "shardgroup/timing", "jepsen/deploy",
	"jepsen/scenarios/backup", "jepsen/ports", "jepsen/live", "jepsen/model", anywhere,
	"jepsen/scenarios/data", "jepsen/scenarios/failover", "jepsen/scenarios/membership",
	"jepsen/scenarios/network", "jepsen/scenarios/recovery", "jepsen/scenarios/security",
	"jepsen/scenarios/slots", "jepsen/scenarios/standalone", "jepsen/scenarios/storage",
	"jepsen/scenarios/cross"}

// anywhere is a leaf that every package may import: it stands in for append and copy.
const anywhere = "resp/long"

// rules name, per package, what it may import of this module; "..." ends a prefix.
func rules() map[string][]string {
	r := map[string][]string{
		"fsm/keyspace": {"fsm/keyspace/dense", "persistence/layout", "slotmap"},
		"fsm/command": {"fsm/command/cfloat", "fsm/command/geohash", "fsm/command/hll",
			"fsm/keyspace", "persistence/layout", "persistence/rdb", "resp", "slotmap"},
		"fsm/lua/syntax":  nil,
		"fsm/lua":         {"fsm/lua/syntax", "fsm/command", "fsm/keyspace", "resp", "slotmap"},
		"fsm":             {"fsm/command", "fsm/keyspace", "persistence/rdb", "resp", "slotmap"},
		"persistence/rdb": {"persistence/layout"},
		"persistence/aof/replay": {"fsm", "fsm/command", "fsm/keyspace", "fsm/lua", "persistence/aof",
			"persistence/rdb", "resp", "slotmap"},
		"persistence/aof":    {"resp"},
		"shardgroup/bus":     {"slotmap"},
		"shardgroup/replica": {"persistence", "shardgroup/bus", "shardgroup/timing"},
		"shardgroup/tunnel":  {"shardgroup/bus"},
		"shardgroup/verify":  {"shardgroup/bus", "fsm", "slotmap"},
		"shardgroup/migrate": {"shardgroup/bus", "fsm", "persistence", "slotmap"},
		"shardgroup/forward": {"shardgroup", "shardgroup/bus", "shardgroup/tunnel", "fsm",
			"fsm/command", "resp", "slotmap", "shardgroup/cross", "shardgroup/replica"},
		"shardgroup/cross":  {"fsm", "fsm/command", "fsm/keyspace", "resp", "slotmap"},
		"shardgroup/backup": {"shardgroup", "shardgroup/bus", "fsm", "slotmap"},
		"shardgroup/plan":   {"shardgroup/replica", "slotmap"},
		"shardgroup": {"shardgroup/replica", "shardgroup/bus", "shardgroup/plan",
			"shardgroup/migrate", "shardgroup/verify", "fsm", "fsm/command", "fsm/keyspace",
			"persistence", "resp", "slotmap", "resp/processors", "shardgroup/timing"},
		"metaraft": {"shardgroup/replica", "shardgroup/bus", "persistence", "slotmap"},
		"metaraft/identity": {"metaraft", "metaraft/process", "shardgroup", "shardgroup/bus",
			"persistence", "slotmap"},
		"metaraft/recovery": {"fsm/command", "metaraft", "metaraft/identity", "metaraft/process",
			"persistence", "shardgroup", "shardgroup/bus", "shardgroup/replica", "slotmap"},
		"resp/server/config":   {"resp"},
		"resp/server/acl":      {"resp", "fsm/command"},
		"resp/server/certs":    {"resp/server/config", "resp/server/health"},
		"resp/server/describe": {"resp", "fsm/command"},
		"resp/server/cluster": {"resp", "resp/server/config", "resp/server/health", "fsm/command",
			"slotmap", "shardgroup/timing"},
		"resp/server/keyfeed":  {"fsm", "fsm/command", "slotmap"},
		"resp/server/health":   {"slotmap"},
		"resp/server/poll":     {},
		"resp/server/pubsub":   {"resp"},
		"resp/server/tracking": {"slotmap"},
		"resp/server/sentinel": {"resp", "resp/server/config", "fsm/command", "slotmap"},
		"resp/server/scripts":  {"resp", "fsm/command", "persistence/rdb", "slotmap"},
		"resp/server/measure": {"resp", "resp/server/info", "fsm/command", "slotmap",
			"shardgroup/timing"},
		"resp/server/info": {"resp/server/cluster", "resp/server/config", "fsm/command",
			"slotmap", "shardgroup/timing"},
		"resp/server": {"resp", "persistence/rdb", "resp/server/acl", "resp/server/certs",
			"resp/server/cluster", "resp/server/config", "resp/server/describe", "resp/server/info",
			"resp/server/measure", "resp/server/poll", "resp/server/pubsub", "resp/server/scripts",
			"resp/server/keyfeed", "resp/server/sentinel", "resp/server/tracking", "fsm", "fsm/command",
			"slotmap", "resp/processors", "resp/server/health"},
		"metaraft/process": {"metaraft", "persistence", "resp/server/bind",
			"resp/server/config", "shardgroup", "shardgroup/bus", "shardgroup/migrate", "slotmap"},
		"metaraft/topology": {"metaraft", "metaraft/identity", "metaraft/process", "resp/server/bind",
			"resp/server/config", "shardgroup/bus", "shardgroup/replica", "slotmap"},
		"metaraft/agent": {"fsm", "fsm/command", "fsm/keyspace", "metaraft", "metaraft/identity",
			"metaraft/process", "metaraft/topology", "persistence", "resp/server/config", "shardgroup",
			"shardgroup/bus", "shardgroup/replica", "shardgroup/verify", "slotmap"},
		"metaraft/membership": {"metaraft", "metaraft/agent", "metaraft/identity", "metaraft/process",
			"metaraft/topology", "persistence", "resp/server", "resp/server/bind", "resp/server/cluster",
			"shardgroup", "shardgroup/bus", "shardgroup/replica", "slotmap"},
		"cmd/redoubt-server/web": {"resp/server", "resp/server/bind", "resp/server/certs",
			"resp/server/config"},
		"cmd/redoubt-server/web/console": {"cmd/redoubt-server/web", "resp/server/health",
			"resp/server/measure"},
		"cmd/redoubt-server/web/metrics": {"resp/server/cluster", "resp/server/config",
			"resp/server/health", "resp/server/info", "shardgroup/timing"},
		"cmd/redoubt-server/node": {"..."},
		"cmd/redoubt-server": {"cmd/redoubt-server/node", "persistence", "resp/server/config",
			"cmd/redoubt-server/web", "cmd/redoubt-server/web/metrics", "resp/server/info",
			"cmd/redoubt-server/web/console", "resp/server/measure",
			"cmd/redoubt-server/tuning", "persistence/collector", "shardgroup/bus"},
		"cmd/redoubt-server/tuning": {"persistence", "resp/server/config"},
		"cmd/form":                  {"slotmap"},
		"cmd/redoubt-cluster":       {"cmd/redoubt-cluster/show", "cmd/redoubt-cluster/tree"},
		"cmd/redoubt-cluster/tree":  {"..."},
		"cmd/redoubt-cluster/manual": {"cmd/redoubt-cluster/access", "cmd/redoubt-cluster/tree",
			"resp/server/config"},
		"cmd/redoubt-cluster/access": {"cmd/redoubt-cluster/show", "resp/client",
			"resp/server/health", "slotmap"},
		"cmd/redoubt-cluster/show":     {},
		"cmd/redoubt-cluster/manifest": {"persistence/rdb", "slotmap"},
		"cmd/redoubt-cluster/backup": {"cmd/redoubt-cluster/access", "cmd/redoubt-cluster/manifest",
			"cmd/redoubt-cluster/show", "resp/client", "resp/server/config", "shardgroup/backup",
			"slotmap"},
		"cmd/redoubt-cluster/load": {"persistence/aof", "persistence/aof/replay",
			"cmd/redoubt-cluster/access", "cmd/redoubt-cluster/datadir",
			"cmd/redoubt-cluster/manifest", "cmd/redoubt-cluster/show", "fsm/command", "fsm/lua",
			"persistence", "persistence/layout", "persistence/rdb", "resp/client", "resp/server",
			"resp/server/acl", "slotmap", "cmd/redoubt-cluster/target"},
		"cmd/redoubt-cluster/target": {"cmd/redoubt-cluster/access", "persistence/layout",
			"persistence/rdb", "resp/client", "slotmap"},
		"cmd/redoubt-cluster/follow": {"cmd/redoubt-cluster/access", "cmd/redoubt-cluster/show",
			"cmd/redoubt-cluster/target", "fsm/command", "persistence/aof", "persistence/rdb",
			"resp/client", "slotmap", "cmd/redoubt-cluster/load"},
		"cmd/redoubt-cluster/local": {"cmd/redoubt-cluster/access", "cmd/redoubt-cluster/show",
			"resp/server/config"},
		"cmd/redoubt-cluster/operate": {"cmd/form", "cmd/redoubt-cluster/access",
			"cmd/redoubt-cluster/local", "cmd/redoubt-cluster/show", "resp/client",
			"resp/server/health", "slotmap"},
		"cmd/redoubt-cluster/recovery": {"cmd/redoubt-cluster/access", "cmd/redoubt-cluster/local",
			"cmd/redoubt-cluster/show", "resp/client", "slotmap"},
		"cmd/redoubt-cluster/watch": {"cmd/redoubt-cluster/access", "cmd/redoubt-cluster/local",
			"cmd/redoubt-cluster/show", "resp/server/health", "slotmap"},
		"cmd/redoubt-cluster/datadir": {"fsm", "fsm/command", "fsm/keyspace", "fsm/lua", "metaraft",
			"metaraft/identity", "persistence", "shardgroup", "shardgroup/replica", "slotmap"},
		"cmd/redoubt-bench": {"cmd/form", "resp/client", "jepsen/proc", "slotmap",
			"resp/server/config", "cmd/redoubt-bench/sweep"},
		"cmd/redoubt-bench/sweep": {"fsm/command", "fsm/lua", "resp/client", "resp/server"},
		"resp/client":             {},
		"jepsen/check":            {"resp/client"},
		"jepsen/workload":         {"jepsen/check", "resp/client", "jepsen/differential/gen"},
		"jepsen/mutant":           {"jepsen/stall"},
		"jepsen/report":           {"jepsen/check", "resp/client"},
		"jepsen/runner": {"jepsen/check", "jepsen/mutant", "jepsen/proc", "jepsen/report",
			"jepsen/workload", "resp/client"},
		"cmd/redoubt-jepsen": {"jepsen/mutant", "jepsen/proc", "jepsen/report", "jepsen/runner",
			"jepsen/workload", "resp/server/config"},
		"jepsen/apps":             {},
		"jepsen/formats":          {"resp/client"},
		"jepsen/redis":            {"cmd/form", "jepsen/ports", "resp/client", "jepsen/tier"},
		"jepsen/tier/runner":      {"jepsen/tier"},
		"jepsen/proc":             {"cmd/form", "jepsen/ports", "resp/client"},
		"jepsen/differential":     {},
		"jepsen/differential/gen": {"jepsen/differential/reply"},
		"jepsen/sim":              {"..."},
		"jepsen/sim/nemesis":      {"..."},
		"jepsen/sim/simtest":      {"..."},

		"persistence": {"persistence/boltlog", "persistence/collector", "persistence/internal/disk",
			"persistence/internal/raftstore", "persistence/wal"},
		"persistence/boltlog": {"persistence/internal/disk", "persistence/internal/raftstore"},
		"persistence/wal":     {"persistence/internal/disk", "persistence/internal/raftstore"},
		"persistence/memstore": {"persistence", "persistence/internal/disk",
			"persistence/internal/raftstore"},
		"persistence/internal/disk":      {},
		"persistence/internal/raftstore": {"persistence/internal/disk"},
		"persistence/internal/storetest": {},
	}
	for _, l := range leaves {
		r[l] = nil
	}
	return r
}

// raftUsers may know hashicorp/raft.
var raftUsers = []string{"persistence", "persistence/boltlog", "persistence/memstore",
	"persistence/wal", "persistence/internal/raftstore", "persistence/internal/storetest",
	"shardgroup/replica"}

// TestImports keeps the DAG of packages, and Raft's library where it belongs.
func TestImports(t *testing.T) {
	out, err := exec.Command("go", "list", "-f", "{{.ImportPath}} {{join .Imports \" \"}}",
		"./...").Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	allowed := rules()
	seen := 0
	for sc := bufio.NewScanner(bytes.NewReader(out)); sc.Scan(); {
		words := strings.Fields(sc.Text())
		pkg := strings.TrimPrefix(strings.TrimPrefix(words[0], module), "/")
		if pkg == "" {
			continue
		}
		may, known := allowed[pkg]
		if !known {
			t.Errorf("package %s has no rule here: say what it may import", pkg)
		}
		seen++
		for _, imp := range words[1:] {
			checkImport(t, pkg, imp, may)
		}
	}
	if seen < len(allowed) {
		t.Errorf("%d packages seen, %d have rules: a rule names a package that does not exist",
			seen, len(allowed))
	}
}

func checkImport(t *testing.T, pkg, imp string, may []string) {
	t.Helper()
	if strings.HasPrefix(imp, "github.com/hashicorp/raft") && !slices.Contains(raftUsers, pkg) {
		t.Errorf("%s imports %s", pkg, imp)
	}
	if pkg == "fsm" || strings.HasPrefix(pkg, "fsm/") {
		if imp == "net" || imp == "os" || strings.HasPrefix(imp, "net/") {
			t.Errorf("%s imports %s", pkg, imp)
		}
	}
	inner, ours := strings.CutPrefix(imp, module+"/")
	if ours && inner != anywhere && !slices.Contains(may, inner) && !slices.Contains(may, "...") {
		t.Errorf("%s imports %s", pkg, inner)
	}
}
