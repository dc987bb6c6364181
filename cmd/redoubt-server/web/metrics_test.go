package web_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil/promlint"

	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/jepsen/redis"
	"github.com/redoubtdb/redoubt/jepsen/tier"
	"github.com/redoubtdb/redoubt/resp/server/health"
)

// The files that these tests keep true.
const (
	root          = "../../../"
	pageFile      = root + "docs/monitoring.md"
	configFile    = root + "deploy/prometheus/prometheus.yml"
	alertsFile    = root + "deploy/prometheus/alerts.yml"
	casesFile     = root + "deploy/prometheus/alerts_test.yml"
	dashboardFile = root + "deploy/grafana/redoubt.json"
)

func read(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(file)
	check(t, err)
	return string(text)
}

// matches returns the different texts that a pattern's first group matches, in order.
func matches(pattern, text string) (found []string) {
	for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		found = append(found, m[1])
	}
	slices.Sort(found)
	return slices.Compact(found)
}

// sample returns the value of the first sample that begins with a text, -1 if there is none.
func sample(scrape, begin string) float64 {
	for line := range strings.Lines(scrape) {
		if strings.HasPrefix(line, begin) {
			words := strings.Fields(line)
			value, _ := strconv.ParseFloat(words[len(words)-1], 64)
			return value
		}
	}
	return -1
}

// scrapes compares a real scrape with what clients did, with INFO, and with all that names metrics.
func scrapes(t *testing.T, server string) {
	cert := newCertificate(t, time.Now().Add(time.Hour))
	c, b := lone(t, server, browser{tls: cert.trusting(cert.pair)}, cert.directives(t)...)
	must(t, c, 0, "CONFIG", "RESETSTAT")
	for i := range 5 {
		must(t, c, 0, "SETEX", fmt.Sprint("private-", i), "1000", "private-value")
	}
	c.Call(0, "LPUSH", "private-0", "x")
	c.Call(0, "EVAL", "return redis.error_reply(KEYS[1] .. ' x')", "1", "private-\xff")
	c.Call(0, "private-command")
	must(t, c, 0, "SAVE")
	scrape := b.expect(t, "/metrics", http.StatusOK, "").body

	if strings.Contains(strings.ToLower(scrape), "private") {
		t.Errorf("what a client has sent is in the scrape:\n%s", scrape)
	}
	own := `{group="` + c.Info(0, "raft_group", "INFO", "raft") + `",kind="data"`
	commits, err := strconv.ParseFloat(c.Info(0, "raft_commits", "INFO", "raft"), 64)
	check(t, err)
	for begin, want := range map[string]float64{
		`commands_total{command="setex"}`:                          5,
		`command_duration_seconds_count{command="setex"}`:          5,
		`commands_failed_total{command="lpush"}`:                   1,
		`errors_total{code="WRONGTYPE"}`:                           1,
		`errors_total{code="OTHER"}`:                               1,
		`keys_expiring `:                                           5,
		`slots{state="served"}`:                                    16384,
		`metadata_has_leader `:                                     1,
		`finding{code="certificate-ends"`:                          1,
		`finding{code="slots-down"`:                                0,
		`group_is_leader` + own:                                    1,
		`member_lag_entries` + own:                                 0,
		`group_snapshot_duration_seconds_count` + own:              1,
		`group_commit_duration_seconds_bucket` + own + `,le="+Inf`: commits,
	} {
		if got := sample(scrape, "redoubt_"+begin); got != want {
			t.Errorf("%s is %v, want %v", begin, got, want)
		}
	}
	if syncs := sample(scrape, "redoubt_group_sync_duration_seconds_count"+own); commits < 5 ||
		syncs < commits || sample(scrape, "redoubt_group_sync_duration_seconds_sum"+own) <= 0 {
		t.Errorf("%v commits, with %v syncs", commits, syncs)
	}
	problems, err := promlint.New(strings.NewReader(scrape)).Lint()
	if err != nil || len(problems) > 0 {
		t.Errorf("promlint: %v, %v", problems, err)
	}
	checkNames(t, scrape)
}

// checkNames: the manual lists the metrics of a scrape, and rules and dashboard use no others.
func checkNames(t *testing.T, scrape string) {
	_, table, _ := strings.Cut(read(t, pageFile), "| about | names |")
	table, _, _ = strings.Cut(table, "\n\n")
	listed, real := matches("`(\\w+)`", table), matches(`# TYPE redoubt_(\w+)`, scrape)
	if !slices.Equal(listed, real) {
		t.Errorf("the manual lists\n%v\nand a scrape has\n%v", listed, real)
	}
	for _, file := range []string{alertsFile, casesFile, dashboardFile} {
		for _, name := range matches(`\b((?:redoubt|process|go)_\w+)`, read(t, file)) {
			if sample(scrape, name+" ") == -1 && sample(scrape, name+"{") == -1 {
				t.Errorf("%s uses %s, which a scrape lacks", file, name)
			}
		}
	}
}

// start runs a program until the test ends, and returns the address that it is told to listen at.
func start(t *testing.T, program string, args ...string) string {
	t.Helper()
	addr := net.JoinHostPort("127.0.0.1", strconv.Itoa(redis.FreePort(t)))
	cmd := proc.Command(program, append(args, "--web.listen-address="+addr)...)
	var printed strings.Builder
	cmd.Stdout, cmd.Stderr = &printed, &printed
	check(t, cmd.Start())
	t.Cleanup(func() {
		_, _ = cmd.Process.Kill(), cmd.Wait()
		if t.Failed() {
			t.Logf("%s has printed:\n%s", program, &printed)
		}
	})
	return addr
}

// exporter: redis_exporter passes on the fields of health that the manual names.
func exporter(t *testing.T, server string) {
	tier.Need(t, "prometheus-redis-exporter")
	c := prepare(t, server, 1)
	check(t, c.Start(0))
	b := browser{addr: start(t, "prometheus-redis-exporter", "--redis.addr=redis://"+c.Addr(0))}
	b.await(t, "/metrics", http.StatusOK, "\nredis_cluster_health 2\n")
	b.expect(t, "/metrics", http.StatusOK, "\nredis_cluster_slots_down 16384\n")
	serveAll(t, c)
	b.await(t, "/metrics", http.StatusOK, "\nredis_cluster_slots_down 0\n")
	scrape := b.expect(t, "/metrics", http.StatusOK, "\nredis_cluster_metadata_has_leader 1\n").body
	for _, name := range matches("`(redis_\\w+)`", read(t, pageFile)) {
		if sample(scrape, name+" ") == -1 {
			t.Errorf("the manual names %s, which redis_exporter does not have", name)
		}
	}
}

// queries returns the dashboard's queries by their panels' titles, with its variables filled in.
func queries(t *testing.T) map[string]string {
	var dashboard struct {
		Panels []struct {
			Title   string
			Targets []struct{ RefID, Expr string }
		}
	}
	check(t, json.Unmarshal([]byte(read(t, dashboardFile)), &dashboard))
	fill := strings.NewReplacer("$job", "redoubt", "$instance", ".+", "$__rate_interval", "15m")
	all := map[string]string{}
	for _, p := range dashboard.Panels {
		for _, target := range p.Targets {
			all[p.Title+"/"+target.RefID] = fill.Replace(target.Expr)
		}
	}
	if len(all) == 0 {
		t.Fatal("the dashboard has no queries")
	}
	return all
}

// TestPromtool checks the configuration, plays the cases of the alerts, and parses the dashboard's
// queries.
func TestPromtool(t *testing.T) {
	t.Parallel()
	tier.Need(t, "promtool")
	rules := "groups:\n- name: dashboard\n  rules:\n"
	for i, query := range slices.Sorted(maps.Values(queries(t))) {
		rules += fmt.Sprintf("  - {record: query%d, expr: %q}\n", i, query)
	}
	asRules := filepath.Join(t.TempDir(), "dashboard.yml")
	check(t, os.WriteFile(asRules, []byte(rules), 0o644))
	for _, args := range [][]string{
		{"check", "config", configFile}, {"check", "rules", asRules}, {"test", "rules", casesFile},
	} {
		if out, err := exec.Command("promtool", args...).CombinedOutput(); err != nil {
			t.Errorf("promtool %v: %v\n%s", args, err, out)
		}
	}
}

// TestAlertsAreComplete: each alert fires in a case, and links to a section of the manual. Each
// finding that changes the verdict has an alert.
func TestAlertsAreComplete(t *testing.T) {
	rules := read(t, alertsFile)
	alerts := matches(`- alert: (\w+)`, rules)
	fired := matches(`alertname="(\w+)"`, read(t, casesFile))
	if len(alerts) == 0 || !slices.Equal(alerts, fired) {
		t.Errorf("the alerts are\n%v\nand those that fire in a case\n%v", alerts, fired)
	}
	for _, field := range []string{"summary", "description", "runbook_url"} {
		if n := strings.Count(rules, " "+field+": "); n != len(alerts) {
			t.Errorf("%d of %d alerts have a %s", n, len(alerts), field)
		}
	}
	for _, link := range matches(`/(docs/\S+)`, rules) {
		page, anchor, _ := strings.Cut(link, "#")
		heading := `(?im)^#+ ` + strings.ReplaceAll(anchor, "-", "[ -]") + `$`
		if !regexp.MustCompile(heading).MatchString(read(t, root+page)) {
			t.Errorf("there is no section %s", link)
		}
	}
	critical := matches(`- alert: (\w+)\n(?:.+\n)+?.*severity: critical`, rules)
	if listed := matches("`(Redoubt\\w+)`", read(t, pageFile)); !slices.Equal(listed, critical) {
		t.Errorf("the manual lists %v, and the critical alerts are %v", listed, critical)
	}

	byOtherMetrics := []health.Code{
		health.SlotsDown, health.StaleMaster, health.SlotsUnassigned, health.NoMetadataLeader,
		health.NodeDown, health.WrongClock, health.LogTimeAhead, health.CertificateEnds,
	}
	codes := strings.Split(strings.Join(matches(`finding\{code=~?"([^"]+)"`, rules), "|"), "|")
	var want []string
	for _, rule := range health.Rules() {
		if rule.Level != health.Note && !slices.Contains(byOtherMetrics, rule.Code) {
			want = append(want, string(rule.Code))
		}
	}
	slices.Sort(codes)
	if slices.Sort(want); !slices.Equal(codes, want) {
		t.Errorf("the alerts watch the findings\n%v\nand should watch\n%v", codes, want)
	}
}
