package access

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/tidwall/resp"

	"github.com/redoubtdb/redoubt/resp/client"
)

const (
	// CallTimeout bounds one command.
	CallTimeout = 15 * time.Second
	// dialTimeout leaves time for one lost packet, which the kernel repeats after a second.
	dialTimeout = 2 * time.Second
	// PollInterval is the pause between two tries of Poll.
	PollInterval = 50 * time.Millisecond
	// BusOffset is how far a node's bus port lies above its client port, unless it is set.
	BusOffset = 10000
)

var (
	// ErrPassword is returned when a node answers and wants a password that it was not given.
	ErrPassword = errors.New("it wants a password: " +
		"give the right one with -a, or in the environment as " + PasswordVariable)
	// ErrLoading is returned when a node has started, and still reads its files.
	ErrLoading = errors.New("it is still loading its data")
	// ErrMaxClients is returned when a server turns the connection away because of maxclients.
	ErrMaxClients = errors.New("turns new clients away: it has reached maxclients")
	// ErrNotANode is returned when what answers is neither the cluster port of a Redoubt node nor a
	// single server.
	ErrNotANode = errors.New("name the cluster port of a Redoubt node")
	// ErrSeveralClusters is returned when the named nodes are not in the same cluster.
	ErrSeveralClusters = errors.New("name the nodes of one cluster")
	// ErrNoPermission is returned when the user may not ask for a survey.
	ErrNoPermission = errors.New("give --user with a user who may run it")
)

// Dial connects to any server of Redis' protocol, logs in, and makes sure that it answers.
func (a *Access) Dial(ctx context.Context, addr string) (*client.Conn, error) {
	return a.DialWithin(ctx, addr, CallTimeout)
}

// DialWithin is Dial with another limit for each command.
func (a *Access) DialWithin(
	ctx context.Context, addr string, limit time.Duration,
) (*client.Conn, error) {
	return a.open(ctx, addr, limit, func(c *client.Conn) error { return a.login(c, addr) })
}

// dialNode is Dial that accepts only a Redoubt node.
func (a *Access) dialNode(ctx context.Context, addr string) (*client.Conn, error) {
	return a.open(ctx, addr, CallTimeout, func(c *client.Conn) error {
		if err := a.login(c, addr); err != nil {
			return err
		}
		_, err := checkNode(c, addr)
		return err
	})
}

// open connects and runs greet, which is cut short when ctx ends.
func (a *Access) open(
	ctx context.Context, addr string, limit time.Duration, greet func(*client.Conn) error,
) (*client.Conn, error) {
	c, err := client.Open(ctx, a.connect, addr, limit)
	if err != nil {
		return nil, a.explain(ctx, addr, errors.Unwrap(err))
	}
	stop := context.AfterFunc(ctx, c.Close)
	if err = greet(c); !stop() {
		err = a.explain(ctx, addr, ctx.Err())
	}
	if err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// connect is the client.Dial of these flags. The TLS handshake is part of the first command.
func (a *Access) connect(ctx context.Context, addr string) (net.Conn, error) {
	dialer := &net.Dialer{Timeout: dialTimeout}
	nc, err := dialer.DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	if nc = (&admission{Conn: nc}); a.config == nil {
		return nc, nil
	}
	config := a.config.Clone()
	if config.ServerName == "" {
		config.ServerName, _, _ = net.SplitHostPort(addr)
	}
	return tls.Client(nc, config), nil
}

// admission is a connection whose first read fails with ErrMaxClients if the server has turned it
// away. A server says that in the clear, on a TLS port too.
type admission struct {
	net.Conn
	admitted bool
}

func (c *admission) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if !c.admitted && strings.HasPrefix(string(p[:n]), "-ERR max number of clients") {
		return 0, ErrMaxClients
	}
	c.admitted = true
	return n, err
}

// login begins with PING, so that the password goes only to a server of Redis' protocol.
func (a *Access) login(c *client.Conn, addr string) error {
	pong := c.Do("PING")
	switch text := pong.Value.String(); {
	case client.Broken(pong):
		return a.explain(context.Background(), addr, pong.Err)
	case pong.Err == nil && strings.Contains(text, "HTTP/"):
		return fmt.Errorf("%s speaks HTTP, as a node's http-port does: %w", addr, ErrNotANode)
	case pong.Err == nil && text != "PONG":
		return fmt.Errorf("%s does not speak Redis' protocol: %w", addr, ErrNotANode)
	}
	var refused error
	switch {
	case a.User != "":
		refused = c.Do("AUTH", a.User, a.Password).Err
		pong = c.Do("PING")
	case a.Password != "":
		c.Do("AUTH", a.Password) // fails if the node has no password; PING decides
		pong = c.Do("PING")
	}
	switch {
	case client.Broken(pong):
		return a.explain(context.Background(), addr, pong.Err)
	case hasCode(pong.Err, "LOADING"), hasCode(refused, "LOADING"):
		return fmt.Errorf("the node at %s answers, but %w", addr, ErrLoading)
	case refused != nil:
		return fmt.Errorf("the node at %s refuses the user %q (%v); %w", addr, a.User, refused,
			ErrPassword)
	case hasCode(pong.Err, "NOAUTH"):
		return fmt.Errorf("the node at %s answers, but %w", addr, ErrPassword)
	case hasCode(pong.Err, "BUSY"): // CLUSTER HEALTH runs beside a script
	case pong.Err != nil && !hasCode(pong.Err, "NOPERM"): // a user need not have PING
		return fmt.Errorf("the node at %s: %w", addr, pong.Err)
	}
	return nil
}

func hasCode(err error, code string) bool {
	return err != nil && strings.HasPrefix(err.Error(), code)
}

// explained is an error of the network under a text that names its likely cause.
type explained struct {
	text  string
	cause error
}

func (e explained) Error() string { return e.text }
func (e explained) Unwrap() error { return e.cause }

// explain says why a connection has failed, and what to try.
func (a *Access) explain(ctx context.Context, addr string, err error) error {
	says := func(format string, args ...any) error {
		return explained{fmt.Sprintf(format, args...), err}
	}
	op, _ := errors.AsType[*net.OpError](err)
	closed := errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) ||
		errors.Is(err, syscall.ECONNRESET)
	switch {
	case errors.Is(ctx.Err(), context.Canceled):
		return ctx.Err()
	case errors.Is(err, ErrMaxClients):
		return says("the node at %s %v", addr, ErrMaxClients)
	case errors.Is(err, syscall.ECONNREFUSED):
		return says("nothing listens at %s (connection refused)", addr)
	case errors.As(err, new(*net.DNSError)):
		return says("the host of %s is not known (%v)", addr, err)
	case errors.Is(err, os.ErrDeadlineExceeded), errors.Is(err, context.DeadlineExceeded):
		return says("no answer from %s in time", addr)
	case errors.As(err, new(x509.HostnameError)):
		return says("the certificate of the node at %s is not for this address (%v): name the "+
			"node as its certificate does, or give --sni or --insecure", addr, err)
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return says("the certificate of the node at %s has an unknown signer: give --cacert", addr)
	case errors.As(err, new(tls.RecordHeaderError)):
		return says("%s does not speak TLS: leave out --tls, or name the node's tls-port", addr)
	case op != nil && op.Op == "remote error":
		return says("the node at %s refuses the connection (%v): give --cert and --key with a "+
			"certificate that it trusts", addr, op.Err)
	case closed && a.TLS: // redis-server may reset the connection before its alert is read
		return says("%s closes the connection: if it does not speak TLS, leave out --tls; if it "+
			"wants a certificate, give --cert and --key%s", addr, busHint(addr))
	case closed:
		return says("%s closes the connection: if it speaks TLS only, give --tls and the "+
			"certificates%s", addr, busHint(addr))
	}
	return says("cannot reach %s: %v", addr, err)
}

// busHint names the client port for an address that may be a bus port.
func busHint(addr string) string {
	_, text, _ := net.SplitHostPort(addr)
	if port, _ := strconv.Atoi(text); port > BusOffset {
		return fmt.Sprint("; if it is a node's bus port, try port ", port-BusOffset)
	}
	return ""
}

// checkNode returns ErrNotANode for a Sentinel port, and for another kind of server. A user who may
// not run INFO passes. So does a standalone port: only its answer to CLUSTER tells whether it is a
// single server.
func checkNode(c *client.Conn, addr string) (standalone bool, err error) {
	reply := c.Do("INFO", "server")
	info := reply.Value.String()
	mode := InfoField(info, "redis_mode")
	switch {
	case client.Broken(reply):
		return false, fmt.Errorf("the node at %s: %w", addr, reply.Err)
	case reply.Err != nil:
	case mode == "sentinel":
		return false, fmt.Errorf("%s is a Sentinel port: %w", addr, ErrNotANode)
	case InfoField(info, "redoubt_version") == "":
		return false, fmt.Errorf("%s is a Redis server (%q), not Redoubt: %w", addr,
			InfoField(info, "redis_version"), ErrNotANode)
	}
	return mode == "standalone", nil
}

// StandaloneError is the error for a port that has refused CLUSTER: see FromStandalonePort.
func StandaloneError(addr string) error {
	return fmt.Errorf("%s is a standalone port, or a single server before release 0.4.0: %w", addr,
		ErrNotANode)
}

// SingleError is the error of a command that needs a cluster, and has met a single server.
func SingleError(addr string) error {
	return explained{addr + " is a single server, which cannot have peers: restart it with port " +
		"and standalone-port in place of cluster-enabled no, and name that port", ErrNotANode}
}

// Call runs one command on a node, over a new connection. It returns when ctx ends; the command may
// then have run.
func (a *Access) Call(ctx context.Context, addr string, words ...string) (resp.Value, error) {
	c, err := a.Dial(ctx, addr)
	if err != nil {
		return resp.Value{}, err
	}
	defer c.Close()
	defer context.AfterFunc(ctx, c.Close)()
	reply, err := c.Ask(words...)
	if err != nil && ctx.Err() != nil {
		err = a.explain(ctx, addr, ctx.Err())
	}
	return reply, err
}

// First returns a connection to the first of Addrs that answers, and its address. It is a Redoubt
// node.
func (a *Access) First(ctx context.Context) (*client.Conn, string, error) {
	var errs []error
	for _, addr := range a.Addrs {
		c, err := a.dialNode(ctx, addr)
		if err == nil || IsMistake(err) || ctx.Err() != nil {
			return c, addr, err
		}
		errs = append(errs, err)
	}
	return nil, "", a.noAnswer(errs)
}

// noAnswer is the error when none of Addrs has answered; errs has one error for each.
func (a *Access) noAnswer(errs []error) error {
	err := errors.Join(errs...)
	if a.named {
		return err
	}
	for _, e := range errs {
		if !errors.Is(e, syscall.ECONNREFUSED) {
			return e
		}
	}
	return explained{fmt.Sprintf("no node of the local cluster answers at %s: redoubt-cluster up "+
		"starts them, and --addr HOST:PORT names another cluster", a.Addrs[0]), err}
}

// AdmitsWithoutPassword reports whether a node answers a client that has not logged in.
func (a *Access) AdmitsWithoutPassword(ctx context.Context, addr string) bool {
	stranger := Access{TLS: a.TLS, config: a.config}
	c, err := stranger.Dial(ctx, addr)
	if err == nil {
		c.Close()
	}
	return err == nil
}

// IsSilent reports whether err says that nobody has answered. A TLS alert is an answer.
func IsSilent(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op != "remote error" || errors.Is(err, context.DeadlineExceeded)
}

// IsMistake reports whether err comes from the command line, so that waiting does not help: a wrong
// password or user, a certificate that is not trusted, or an address of the wrong kind.
func IsMistake(err error) bool {
	op, _ := errors.AsType[*net.OpError](err)
	return errors.Is(err, ErrPassword) || errors.Is(err, ErrNotANode) ||
		errors.Is(err, ErrSeveralClusters) || errors.Is(err, ErrNoPermission) ||
		errors.As(err, new(*tls.CertificateVerificationError)) ||
		errors.As(err, new(tls.RecordHeaderError)) || op != nil && op.Op == "remote error"
}

// FromStandalonePort reports whether err is a standalone port's answer to a CLUSTER command.
func FromStandalonePort(err error) bool {
	return err != nil && strings.Contains(err.Error(), "cluster support disabled")
}

// Poll repeats f until it succeeds or ctx ends. At a deadline it returns f's last error. It gives
// up at once on a mistake in the command line.
func Poll(ctx context.Context, f func() error) error {
	for {
		err := f()
		if err == nil || IsMistake(err) {
			return err
		}
		select {
		case <-ctx.Done():
			if errors.Is(ctx.Err(), context.Canceled) {
				return ctx.Err()
			}
			return fmt.Errorf("gave up waiting: %w", err)
		case <-time.After(PollInterval):
		}
	}
}

// InfoField reads one field of INFO or CLUSTER INFO; "" if there is none.
func InfoField(info, name string) string {
	for line := range strings.SplitSeq(info, "\r\n") {
		if value, ok := strings.CutPrefix(line, name+":"); ok {
			return value
		}
	}
	return ""
}
