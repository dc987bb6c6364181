package web_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/jepsen/tier"
	"github.com/redoubtdb/redoubt/resp/server/health"
)

// groups is how many masters TestOutages has. Each has two replicas, so that the metadata group can
// lose three of its five voters while every data group keeps its majority. Node i is in group i%3,
// and stands for a node of machine i/3.
const groups = 3

// alertTime is the longest "for" of the alerts that TestOutages waits for, and some patience.
const alertTime = time.Minute + patience

// TestOutages lets a real Prometheus watch real nodes die, with the rules as they are shipped. Each
// outage fires its alerts and no others, and they end with it.
func TestOutages(t *testing.T) {
	tier.Need(t, "prometheus")
	c := prepare(t, tier.Server(t, proc.Build), 3*groups, "--cluster-node-timeout", "5000")
	check(t, c.FormGroups(groups))
	p := watch(t, c)
	p.awaitHealth(t, c)

	t.Log("a failover")
	load := proc.StartLoad(c, 1, patience)
	p.outage(t, c, []int{master(t, c)}, func() {
		p.await(t, `max(redoubt_group_leader_changes_total{kind="data"}) > 0`)
	})
	load.Stop()
	if fired := p.query(t, `count_over_time(ALERTS{alertstate="firing"}[1h])`); len(fired) > 0 {
		t.Errorf("a failover has fired %v", fired)
	}
	c.Call(0, "GET") // for the panel of errors

	t.Log("one node is dead")
	p.outage(t, c, []int{master(t, c)}, func() {
		p.awaitAlerts(t, "RedoubtNodeDown")
		p.await(t, `max(redoubt_verdict) == 1 and max(redoubt_nodes_down) == 1`)
		p.await(t, `min(redoubt_member_up{kind="data"}) == 0`)
	})

	t.Log("the metadata group has no majority, and the data groups have theirs")
	p.outage(t, c, votersThatAreReplicas(t, c), func() {
		p.awaitAlerts(t, "RedoubtMetadataNoLeader", "RedoubtNodeDown")
		p.await(t, `sum(redoubt_group_is_leader{kind="data"}) == 3`)
	})

	t.Log("two of three machines are dead")
	p.outage(t, c, []int{3, 4, 5, 6, 7, 8}, func() {
		p.awaitAlerts(t, "RedoubtMetadataNoLeader", "RedoubtNodeDown", "RedoubtSlotsDown")
		p.await(t, `min(redoubt_slots{state="down"}) == 16384 and min(redoubt_verdict) == 2`)
		browser{addr: c.HTTPAddr(0)}.expect(t, "/healthz", http.StatusOK, "ok")
		browser{addr: p.addr}.expect(t, "/api/v1/alerts", http.StatusOK,
			"16384 slots of redoubt are not served")
		p.checkDashboard(t)
	})
	if rules := p.get("/api/v1/rules").body; strings.Contains(rules, `"health":"err"`) ||
		strings.Contains(rules, "error expanding") {
		t.Errorf("a rule fails: %s", rules)
	}
}

func survey(t *testing.T, c *proc.Cluster) *health.Survey {
	t.Helper()
	s := new(health.Survey)
	check(t, json.Unmarshal([]byte(must(t, c, 0, "CLUSTER", "HEALTH")), s))
	return s
}

// master returns the master of the first group.
func master(t *testing.T, c *proc.Cluster) int {
	return slices.Index(c.Addrs(), survey(t, c).Groups[0].Members[0].Addr)
}

// votersThatAreReplicas returns a voter of the metadata group from each data group, after it has
// made other nodes the masters.
func votersThatAreReplicas(t *testing.T, c *proc.Cluster) []int {
	chosen := slices.Repeat([]int{-1}, groups)
	for _, m := range survey(t, c).Metadata.Members {
		if i := slices.Index(c.Addrs(), m.Addr); m.Voter {
			chosen[i%groups] = i
		}
	}
	if slices.Contains(chosen, -1) {
		t.Fatalf("a data group has no voter of the metadata group: %v", chosen)
	}
	for _, i := range chosen {
		eventually(t, patience, func() string {
			if c.Role(i) == "slave" {
				return ""
			}
			return fmt.Sprint("FAILOVER: ", c.Call((i+groups)%c.Len(), "CLUSTER", "FAILOVER").Err)
		})
	}
	check(t, c.Settle(patience))
	return chosen
}

// prometheus is a running server.
type prometheus struct{ browser }

// watch starts Prometheus with the shipped files. Only the targets and the intervals differ.
func watch(t *testing.T, c *proc.Cluster) prometheus {
	var targets []string
	for i := range c.Len() {
		targets = append(targets, fmt.Sprintf("%q", c.HTTPAddr(i)))
	}
	config := regexp.MustCompile(`targets: \[[^\]]*\]`).
		ReplaceAllString(read(t, configFile), "targets: ["+strings.Join(targets, ", ")+"]")
	config = strings.ReplaceAll(config, "interval: 15s", "interval: 2s")
	dir := t.TempDir()
	check(t, os.WriteFile(filepath.Join(dir, "prometheus.yml"), []byte(config), 0o644))
	check(t, os.WriteFile(filepath.Join(dir, "alerts.yml"), []byte(read(t, alertsFile)), 0o644))
	p := prometheus{browser{addr: start(t, "prometheus",
		"--config.file="+filepath.Join(dir, "prometheus.yml"), "--storage.tsdb.path="+dir)}}
	p.browser.await(t, "/-/ready", http.StatusOK, "")
	return p
}

// query returns the labels of a query's results.
func (p prometheus) query(t *testing.T, query string) (results []map[string]string) {
	t.Helper()
	a := p.get("/api/v1/query?query=" + url.QueryEscape(query))
	var reply struct {
		Data struct {
			Result []struct{ Metric map[string]string }
		}
	}
	if err := json.Unmarshal([]byte(a.body), &reply); err != nil || a.status != http.StatusOK {
		t.Fatalf("%s: %d %s", query, a.status, a.body)
	}
	for _, r := range reply.Data.Result {
		results = append(results, r.Metric)
	}
	return results
}

// await waits until a query has a result.
func (p prometheus) await(t *testing.T, query string) {
	t.Helper()
	eventually(t, patience, func() string {
		if len(p.query(t, query)) > 0 {
			return ""
		}
		return "no result of " + query
	})
}

// awaitAlerts waits until these alerts fire, and no others. The names are in order.
func (p prometheus) awaitAlerts(t *testing.T, want ...string) {
	t.Helper()
	eventually(t, alertTime, func() string {
		var firing []string
		for _, labels := range p.query(t, `count by (alertname) (ALERTS{alertstate="firing"})`) {
			firing = append(firing, labels["alertname"])
		}
		if slices.Sort(firing); slices.Equal(firing, want) {
			return ""
		}
		return fmt.Sprintf("%v fire, want %v", firing, want)
	})
}

func (p prometheus) awaitHealth(t *testing.T, c *proc.Cluster) {
	t.Helper()
	check(t, c.Settle(patience))
	p.await(t, fmt.Sprintf("count(redoubt_verdict == 0 and redoubt_ready == 1) == %d", c.Len()))
	p.awaitAlerts(t)
}

// outage kills nodes, calls during, starts them again, and waits until no alert fires.
func (p prometheus) outage(t *testing.T, c *proc.Cluster, nodes []int, during func()) {
	t.Helper()
	for _, i := range nodes {
		check(t, c.Signal(i, syscall.SIGKILL))
	}
	during()
	for _, i := range nodes {
		check(t, c.Launch(i))
	}
	p.awaitHealth(t, c)
}

// checkDashboard runs each query. All must have shown something in the last minutes, but for that
// of certificates: these nodes have none.
func (p prometheus) checkDashboard(t *testing.T) {
	for panel, query := range queries(t) {
		shown := p.query(t, "count_over_time(("+query+")[15m:10s])")
		if len(shown) == 0 && !strings.Contains(query, "certificate") {
			t.Errorf("the panel %s has shown nothing: %s", panel, query)
		}
	}
}
