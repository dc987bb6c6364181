// Package metrics serves /metrics, in the formats of Prometheus.
//
// It counts nothing itself. A scrape reads what INFO prints (info.Data) and what the node knows of
// the cluster's health (health.Report), so commands pay nothing for it. A scrape asks no other
// node, waits for no group, and visits neither keys nor clients.
//
// Labels never hold what a client has sent: they are names of commands, groups and nodes, and words
// from fixed lists. families.go has all metrics. Alerts and dashboards rely on their names.
package metrics

import (
	"log/slog"
	"net/http"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/redoubtdb/redoubt/resp/server/health"
	"github.com/redoubtdb/redoubt/resp/server/info"
	"github.com/redoubtdb/redoubt/shardgroup/timing"
)

const prefix = "redoubt_"

// Limits of scrapes. Those beyond them are answered with 503.
const (
	maxScrapes    = 8 // at the same time
	scrapeTimeout = 10 * time.Second
)

// Deps is where the metrics come from.
type Deps struct {
	Info   func() *info.Data
	Report func() *health.Report
	Log    *slog.Logger
}

// Handler returns the handler of /metrics.
func Handler(d Deps) http.Handler {
	registry := prometheus.NewRegistry()
	registry.MustRegister(newCollector(d), collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return promhttp.HandlerFor(registry, promhttp.HandlerOpts{
		MaxRequestsInFlight: maxScrapes, Timeout: scrapeTimeout,
		// One metric that fails must not hide the others, least of all in an outage.
		ErrorHandling: promhttp.ContinueOnError,
		ErrorLog:      slog.NewLogLogger(d.Log.Handler(), slog.LevelDebug),
	})
}

// family is one metric. It is a counter if its name ends in _total, a histogram if it ends in
// _duration_seconds, and otherwise a gauge.
type family struct {
	name   string // without the prefix
	labels string // their names, separated by blanks
	help   string
	read   func(s *scrape)
}

// collector makes the families' samples.
type collector struct {
	Deps
	families []family
	descs    []*prometheus.Desc // of the families
}

func newCollector(d Deps) *collector {
	c := &collector{Deps: d, families: families()}
	for _, f := range c.families {
		desc := prometheus.NewDesc(prefix+f.name, f.help+".", strings.Fields(f.labels), nil)
		c.descs = append(c.descs, desc)
	}
	return c
}

// Describe implements prometheus.Collector.
func (c *collector) Describe(out chan<- *prometheus.Desc) {
	for _, desc := range c.descs {
		out <- desc
	}
}

// Collect implements prometheus.Collector.
func (c *collector) Collect(out chan<- prometheus.Metric) {
	s := newScrape(c.Info(), c.Report(), out)
	for i, f := range c.families {
		s.desc, s.kind = c.descs[i], prometheus.GaugeValue
		if strings.HasSuffix(f.name, "_total") {
			s.kind = prometheus.CounterValue
		}
		clear(s.seen)
		f.read(s)
	}
}

// scrape is one reading of a node, and the family that is being made of it.
type scrape struct {
	info     *info.Data
	report   *health.Report
	commands map[string]info.CommandStats
	memory   *info.Memory
	forward  info.Forwarding
	groups   []groupStatus

	out  chan<- prometheus.Metric
	desc *prometheus.Desc
	kind prometheus.ValueType
	seen map[string]bool // the family's label values so far
}

func newScrape(d *info.Data, r *health.Report, out chan<- prometheus.Metric) *scrape {
	s := &scrape{
		info: d, report: r, commands: d.Commands(), memory: d.Memory(), groups: groupsOf(d, r),
		out: out, seen: map[string]bool{},
	}
	if d.Forwarding != nil {
		s.forward = d.Forwarding()
	}
	return s
}

// isNew makes label values valid, and reports whether the family has no sample with them yet. A
// node may be in a group twice for a moment, as when a witness becomes a replica.
func (s *scrape) isNew(labels []string) bool {
	for i, value := range labels {
		labels[i] = strings.ToValidUTF8(value, "\uFFFD")
	}
	key := strings.Join(labels, "\xff")
	seen := s.seen[key]
	s.seen[key] = true
	return !seen
}

type number interface {
	~int | ~int64 | ~uint8 | ~uint16 | ~uint32 | ~uint64 | ~float64
}

// put adds a sample of a counter or a gauge.
func (s *scrape) put[N number](value N, labels ...string) {
	if s.isNew(labels) {
		s.out <- prometheus.MustNewConstMetric(s.desc, s.kind, float64(value), labels...)
	}
}

// flag adds a sample that is 1 or 0.
func (s *scrape) flag(yes bool, labels ...string) {
	if yes {
		s.put(1, labels...)
	} else {
		s.put(0, labels...)
	}
}

// histogram adds a sample of a histogram.
func (s *scrape) histogram(c timing.Counts, labels ...string) {
	bounds, buckets := timing.Bounds(), make(map[float64]uint64, len(c.Within))
	for i, n := range c.Within {
		buckets[bounds[i].Seconds()] = n
	}
	if s.isNew(labels) {
		s.out <- prometheus.MustNewConstHistogram(s.desc, c.Count, c.Sum.Seconds(), buckets, labels...)
	}
}
