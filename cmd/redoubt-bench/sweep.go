package main

// The sweep's servers and tables; package sweep has the method. Each system is one node that writes
// a log and does not sync it. Redoubt's has all its ports open. A rival runs twice: as a cluster of
// one node, with TLS too, and without cluster mode, for the standalone port.

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/cmd/redoubt-bench/sweep"
	"github.com/redoubtdb/redoubt/jepsen/proc"
)

const (
	highRatio = 4 // above it the summary counts cases
	// sweepGCPercent makes our own collections rare: they take a processor from the servers.
	sweepGCPercent = 1000
	tlsWay         = "tls"
)

func sweepWays() []sweep.Way {
	return []sweep.Way{
		{Name: "cluster"}, {Name: "multi", Wrap: sweep.InMulti}, {Name: "script", Wrap: sweep.InScript},
		{Name: "standalone", Standalone: true}, {Name: tlsWay},
	}
}

func (b *bench) sweep(ctx context.Context) error {
	cases, err := sweep.Cases()
	if err != nil {
		return err
	}
	if !b.systems[0].rival() || b.systems[len(b.systems)-1].rival() {
		return errors.New("the sweep needs Redoubt and a server to compare it with")
	}
	defer debug.SetGCPercent(debug.SetGCPercent(sweepGCPercent))
	f, err := b.startSweepServers(ctx)
	defer f.remove()
	if err != nil {
		return err
	}
	o := sweep.Options{Seed: b.seed, Rounds: b.rounds, Scale: b.scale, Only: b.matching}
	for _, w := range sweepWays() {
		if err := b.sweepWay(ctx, o, f.complete(w), o.Select(cases, w)); err != nil {
			return err
		}
	}
	tools := f.complete(sweep.Way{Name: sweep.ToolsWay})
	if err := b.printSweep(tools, o.MeasureTools(ctx, tools)); err != nil {
		return err
	}
	if b.rows == nil {
		return fmt.Errorf("-only: no case matches %s", b.matching)
	}
	return b.print(nil, "way", "cases", "median ratio", "above "+strconv.Itoa(highRatio), "failed")
}

func (b *bench) sweepWay(
	ctx context.Context, o sweep.Options, w sweep.Way, all []sweep.Case,
) error {
	var results []sweep.Result
	for _, c := range all {
		if results = append(results, o.Measure(ctx, w, c)); ctx.Err() != nil {
			return ctx.Err()
		}
	}
	return b.printSweep(w, results)
}

// printSweep prints a way's table, and adds its row to the summary.
func (b *bench) printSweep(w sweep.Way, results []sweep.Result) error {
	if results == nil {
		return nil
	}
	rows := [][]string{{"processor time for an operation", "rival", "its µs"}}
	for _, s := range w.Ours {
		rows[0] = append(rows[0], s.Name+", µs", "ratio")
	}
	var ratios []float64
	sweep.WorstFirst(results)
	for _, r := range results {
		rows = append(rows, sweepRow(w, r))
		if r.Err == nil {
			ratios = append(ratios, r.Ratio())
		}
	}
	high := slices.IndexFunc(append(ratios, 0), func(r float64) bool { return r <= highRatio })
	b.add(w.Name, thousands(len(results)), twoDigits(median(ratios)), thousands(high),
		thousands(len(results)-len(ratios)))
	return b.printTable(rows)
}

func sweepRow(w sweep.Way, r sweep.Result) []string {
	title := w.Name + " " + r.Title
	if r.Err != nil {
		oneCell := strings.NewReplacer("\n", "; ", "|", " ")
		return []string{title, "failed: " + oneCell.Replace(r.Err.Error())}
	}
	cells := []string{title, r.Rival, twoDigits(r.Theirs * 1e6)}
	for _, ours := range r.Ours {
		cells = append(cells, twoDigits(ours*1e6), twoDigits(ours/r.Theirs))
	}
	return cells
}

// sweepServers is the servers of a sweep, in the order of the systems.
type sweepServers struct {
	systems          []system
	clusters, plains []*servers // plains has only the rivals
	dir              string     // of the certificate
	trust            *tls.Config
}

// startSweepServers starts all servers at once: a rival's cluster takes two seconds to serve.
func (b *bench) startSweepServers(ctx context.Context) (f *sweepServers, err error) {
	n := len(b.systems)
	f = &sweepServers{systems: b.systems, clusters: make([]*servers, n), plains: make([]*servers, n)}
	if f.dir, err = os.MkdirTemp(b.dir, "redoubt-bench-"); err != nil {
		return f, err
	}
	certificate := filepath.Join(f.dir, "node.pem")
	if f.trust, err = selfSigned(certificate); err != nil {
		return f, err
	}
	return f, together(ctx, n, func(ctx context.Context, i int) (err error) {
		sys, unsynced := b.systems[i], []string{"--appendfsync", "no"}
		s := shape{masters: 1, redisArgs: unsynced, redoubtArgs: unsynced, standalone: !sys.rival()}
		if sys.rival() {
			if f.plains[i], err = b.start(ctx, sys, s); err != nil {
				return err
			}
		}
		if sys.name == valkeyName { // the only rival with MOVE in a cluster
			s.redisArgs = append(unsynced, "--cluster-databases", "16")
		}
		s.cluster, s.certificate = true, certificate
		if f.clusters[i], err = b.start(ctx, sys, s); err != nil || sys.rival() {
			return err
		}
		// The standalone port serves once the cluster's level has risen.
		v := f.clusters[i]
		return v.await(ctx, 0, func() error { return v.CallStandalone(0, "DEL", "key").Err })
	})
}

func (f *sweepServers) remove() {
	for _, v := range slices.Concat(f.clusters, f.plains) {
		if v != nil {
			v.remove()
		}
	}
	_ = os.RemoveAll(f.dir)
}

// complete gives a way its servers.
func (f *sweepServers) complete(w sweep.Way) sweep.Way {
	for i, sys := range f.systems {
		v, dial := f.clusters[i], proc.Dial
		addr := v.Addr(0)
		switch {
		case w.Name == tlsWay:
			addr, dial = v.tlsAddr(0), f.dialTLS
		case w.Standalone && sys.rival():
			v, addr = f.plains[i], f.plains[i].Addr(0)
		case w.Standalone:
			addr = v.StandaloneAddr(0)
		}
		s := sweep.Server{Name: sys.name, Pid: v.Pid(0), Addr: addr, Dir: filepath.Join(v.Dir, "0"),
			Tool: filepath.Join(filepath.Dir(sys.path), "redoubt-cluster"),
			Dial: func(ctx context.Context) (net.Conn, error) { return dial(ctx, addr) }}
		if sys.rival() {
			w.Rivals = append(w.Rivals, s)
		} else {
			w.Ours = append(w.Ours, s)
		}
	}
	return w
}

func (f *sweepServers) dialTLS(ctx context.Context, addr string) (net.Conn, error) {
	return (&tls.Dialer{Config: f.trust}).DialContext(ctx, "tcp", addr)
}

// selfSigned writes a certificate for 127.0.0.1 and its key into one file, and returns the settings
// of a client that trusts it.
func selfSigned(path string) (*tls.Config, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	own := &x509.Certificate{
		NotAfter: time.Now().AddDate(1, 0, 0), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
	}
	own.Subject.CommonName = "redoubt-bench"
	signed, signErr := x509.CreateCertificate(rand.Reader, own, own, key.Public(), key)
	secret, keyErr := x509.MarshalPKCS8PrivateKey(key)
	text := slices.Concat(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: signed}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret}))
	// The quickest exchange of keys: some cases have thousands of connections.
	trust := &tls.Config{RootCAs: x509.NewCertPool(), CurvePreferences: []tls.CurveID{tls.X25519}}
	trust.RootCAs.AppendCertsFromPEM(text)
	return trust, errors.Join(signErr, keyErr, os.WriteFile(path, text, 0o600))
}
