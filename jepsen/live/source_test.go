package live

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/cmd/form"
	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/jepsen/redis"
	"github.com/redoubtdb/redoubt/resp/client"
)

const (
	// patience is how long anything may take, on a slow machine too.
	patience = 2 * time.Minute
	password = "s3cret"
	// backlog is more than the source writes while a link is broken.
	backlog = "200mb"
)

// kind describes a source.
type kind struct {
	server  redis.Newer // "": Redis 7.0
	cluster bool
	secure  bool // with a password and TLS
}

func (k kind) String() string {
	name := "redis-server-" + redis.Version
	if k.server != "" {
		name = string(k.server)
	}
	if k.cluster {
		name += ",cluster"
	}
	if k.secure {
		name += ",secure"
	}
	return name
}

// node is a server of the source. The test itself always speaks to it without TLS.
type node struct {
	*redis.Server
	dial   client.Dial
	public int // the port for other nodes and the tool
}

// source is one master, or a cluster of two. The first has a replica.
type source struct {
	kind
	certificate string // a file with the key and the certificate that all sides show and trust
	replica     *node

	mu      sync.Mutex // guards the elements
	masters []*node
}

func startSource(t *testing.T, k kind) *source {
	t.Helper()
	s := &source{kind: k, certificate: writeCertificate(t)}
	s.masters = []*node{s.startNode(t)}
	s.replica = s.startNode(t)
	if k.cluster {
		s.masters = append(s.masters, s.startNode(t))
		s.form(t)
	} else {
		s.replica.must(t, "REPLICAOF", "127.0.0.1", strconv.Itoa(s.masters[0].public))
	}
	s.awaitReplica(t)
	return s
}

// startLone starts a source that is one server.
func startLone(t *testing.T, server redis.Newer, args ...string) *source {
	t.Helper()
	s := &source{server: server}
	s.masters = []*node{s.startNode(t, args...)}
	return s
}

func (s *source) startNode(t *testing.T, more ...string) *node {
	t.Helper()
	n := &node{dial: proc.Dial}
	args := []string{"--bind", "127.0.0.1", "--save", "", "--repl-diskless-sync-delay", "0",
		"--repl-backlog-size", backlog, "--repl-timeout", "600",
		"--enable-debug-command", "yes"}
	args = append(args, more...)
	if s.cluster {
		args = append(args, "--cluster-enabled", "yes", "--cluster-require-full-coverage", "no",
			"--cluster-allow-replica-migration", "no")
	}
	if s.secure { // and with the other form of snapshots, which have their length in front
		n.dial, n.public = dialWithPassword, redis.FreePort(t)
		args = append(args, "--requirepass", password, "--masterauth", password,
			"--tls-port", strconv.Itoa(n.public), "--tls-cert-file", s.certificate,
			"--tls-key-file", s.certificate, "--tls-ca-cert-file", s.certificate,
			"--tls-replication", "yes", "--tls-cluster", "yes", "--repl-diskless-sync", "no")
	}
	if s.server == "" {
		n.Server = redis.Start(t, args...)
	} else {
		n.Server = s.server.Start(t, args...)
	}
	if !s.secure {
		n.public = n.Port
	}
	return n
}

func (s *source) form(t *testing.T) {
	t.Helper()
	all := append(slices.Clone(s.masters), s.replica)
	plan := form.Plan{
		Nodes: len(all), Masters: len(s.masters),
		Call: func(i int, words ...string) (string, error) {
			r := all[i].call(words...)
			return r.Value.String(), r.Err
		},
		Address: func(i int) []string { return []string{"127.0.0.1", strconv.Itoa(all[i].public)} },
		Await: func(_ int, f func() error) (err error) {
			proc.Until(patience, func() bool { err = f(); return err == nil })
			return err
		},
	}
	if err := plan.Make(); err != nil {
		t.Fatal(err)
	}
	for _, n := range all {
		await(t, "the source's nodes agree", func() bool {
			info := n.must(t, "CLUSTER", "INFO")
			return field(info, "cluster_state") == "ok" && field(info, "cluster_slots_ok") == "16384" &&
				strings.Contains(n.must(t, "CLUSTER", "NODES"), "slave")
		})
	}
}

func (s *source) awaitReplica(t *testing.T) {
	t.Helper()
	await(t, "the source's replica follows", func() bool {
		return s.replica.info("master_link_status") == "up" &&
			s.replica.info("master_port") == strconv.Itoa(s.master(0).public)
	})
}

func (s *source) master(shard int) *node {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.masters[shard]
}

// promoted notes that the replica and its master have changed places.
func (s *source) promoted() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.masters[0], s.replica = s.replica, s.masters[0]
}

// flags returns what the tool needs to follow the source.
func (s *source) flags() []string {
	addr := "127.0.0.1:" + strconv.Itoa(s.master(0).public)
	if !s.secure {
		return []string{"--follow", "redis://" + addr}
	}
	return []string{"--follow", "rediss://:" + password + "@" + addr,
		"--source-cacert", s.certificate, "--source-cert", s.certificate, "--source-key", s.certificate}
}

func (n *node) open() (*client.Conn, error) {
	return client.Open(context.Background(), n.dial, n.Addr, patience)
}

func (n *node) call(words ...string) client.Reply {
	conn, err := n.open()
	if err != nil {
		return client.Reply{Outcome: client.Failed, Err: err}
	}
	defer conn.Close()
	return conn.Do(words...)
}

func (n *node) must(t *testing.T, words ...string) string {
	t.Helper()
	r := n.call(words...)
	if r.Err != nil {
		t.Fatalf("%s: %.40q: %v", n.Addr, words, r.Err)
	}
	return r.Value.String()
}

func (n *node) info(name string) string { return field(n.call("INFO").Value.String(), name) }

// count returns a number of INFO.
func (n *node) count(name string) int {
	number, _ := strconv.Atoi(n.info(name))
	return number
}

// replicaLinks returns the ids of the clients that are replicas.
func (n *node) replicaLinks(t *testing.T) (ids []string) {
	t.Helper()
	for line := range strings.Lines(n.must(t, "CLIENT", "LIST", "TYPE", "replica")) {
		ids = append(ids, strings.TrimPrefix(strings.Fields(line)[0], "id="))
	}
	return ids
}

func field(info, name string) string {
	_, rest, _ := strings.Cut("\n"+info, "\n"+name+":")
	value, _, _ := strings.Cut(rest, "\r")
	return value
}

func await(t *testing.T, what string, done func() bool) {
	t.Helper()
	if !proc.Until(patience, done) {
		t.Fatalf("not within %v: %s", patience, what)
	}
}

func dialWithPassword(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := proc.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	if _, err = conn.Write(client.AppendCommand(nil, "AUTH", password)); err == nil {
		_, err = io.ReadFull(conn, make([]byte, len("+OK\r\n")))
	}
	if err != nil {
		_ = conn.Close()
		return nil, err
	}
	return conn, nil
}

// writeCertificate writes a key and a certificate for 127.0.0.1 that it has signed.
func writeCertificate(t *testing.T) (path string) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	own := &x509.Certificate{
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
		IsCA: true, BasicConstraintsValid: true, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
	}
	own.Subject.CommonName = "source"
	certificate, err := x509.CreateCertificate(rand.Reader, own, own, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	path = filepath.Join(t.TempDir(), "source.pem")
	text := append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})...)
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}
