// Package web serves http-port: the probes /healthz and /readyz, and the routes that it is given,
// which are the metrics and the console.
//
// The port opens before the node loads its data, so that a supervisor can tell a node that loads
// from one that is dead. Until Show, and again after Stopping, only the probes are answered.
//
// Nothing can be changed through this port. guard.go says who may read what, and conns.go how
// strangers are kept from using up the port.
package web

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/redoubtdb/redoubt/resp/server"
	"github.com/redoubtdb/redoubt/resp/server/bind"
	"github.com/redoubtdb/redoubt/resp/server/certs"
	"github.com/redoubtdb/redoubt/resp/server/config"
)

// Limits of a request.
const (
	maxHeaderBytes = 16 << 10
	readTimeout    = 10 * time.Second // for the handshake, and for the request
	writeTimeout   = 30 * time.Second
	idleTimeout    = 2 * time.Minute // longer than the usual intervals of scrapes
)

// The answers of the probes. Anybody may ask, so they tell no reasons.
const (
	wordAlive    = "ok"
	wordReady    = "ready"
	wordUnready  = "unready"
	wordLoading  = "loading"
	wordStopping = "stopping"
)

// Deps is what the port takes from the world around it.
type Deps struct {
	Config  *config.Live
	Machine bind.Machine
	Listen  func(addr string) (net.Listener, error)
	Log     *slog.Logger
}

// Node is what the port shows.
type Node struct {
	// Frontend returns nil until the node knows the users.
	Frontend func() *server.Server
	// Ready reports whether the node has caught up, so that clients may be sent to it.
	Ready  func() bool
	Routes []Route
}

// Route is a part of the site that needs a user.
type Route struct {
	Pattern string   // as for http.ServeMux, without a method
	Command []string // that tells the same, and that the user must be allowed to run
	Handler http.Handler
}

// Server is http-port.
type Server struct {
	Deps
	http     *http.Server
	conns    conns
	first    certs.Store // until the frontend has its own
	shown    atomic.Pointer[shown]
	stopping atomic.Bool

	cancel context.CancelFunc
	wg     sync.WaitGroup
}

// shown is a Node with its routes.
type shown struct {
	Node
	routes *http.ServeMux
}

// Open opens http-port at the addresses of bind. Without http-port it returns a Server that does
// nothing.
func Open(d Deps) (*Server, error) {
	ctx, cancel := context.WithCancel(context.Background())
	s := &Server{Deps: d, cancel: cancel}
	s.http = &http.Server{
		Handler: s, Protocols: new(http.Protocols), DisableGeneralOptionsHandler: true,
		MaxHeaderBytes: maxHeaderBytes, ReadTimeout: readTimeout, WriteTimeout: writeTimeout,
		IdleTimeout: idleTimeout, ConnState: s.conns.note, ConnContext: withConn,
		BaseContext: func(net.Listener) context.Context { return ctx },
		// Strangers cause these lines, one for each failed handshake.
		ErrorLog: slog.NewLogLogger(d.Log.Handler(), slog.LevelDebug),
	}
	s.http.Protocols.SetHTTP1(true)
	if err := s.open(ctx); err != nil {
		s.Close()
		return nil, fmt.Errorf("opening http-port: %w", err)
	}
	return s, nil
}

func (s *Server) open(ctx context.Context) error {
	cfg := s.Config.Load()
	if cfg.Network.HTTPPort == 0 {
		return nil
	}
	if err := s.first.Load(&cfg.TLS); err != nil {
		return err
	}
	// The node's other ports log what happens to the addresses.
	ports, err := bind.New(ctx, cfg.Network.Bind, s.Machine, slog.New(slog.DiscardHandler))
	if err != nil {
		return err
	}
	if err := ports.Open(cfg.Network.HTTPPort, s.listen); errors.Is(err, syscall.EADDRINUSE) {
		return fmt.Errorf("%w: another process has this port, so choose another one", err)
	} else if err != nil {
		return err
	}
	s.wg.Go(func() { followBind(ctx, ports) })
	return nil
}

// followBind opens the port at addresses that come later, until ctx ends.
func followBind(ctx context.Context, ports *bind.Ports) {
	for tick := time.Tick(time.Second); ; {
		select {
		case <-ctx.Done():
			return
		case <-tick:
			ports.Refresh(ctx)
		}
	}
}

func (s *Server) listen(addr string) error {
	l, err := s.Listen(addr)
	if err != nil {
		return err
	}
	if s.Config.Load().TLS.Serves {
		l = tls.NewListener(l, &tls.Config{GetConfigForClient: s.tlsConfig})
	}
	s.wg.Go(func() {
		if err := s.http.Serve(l); !errors.Is(err, http.ErrServerClosed) {
			s.Log.Error("http-port no longer answers", "addr", addr, "error", err)
		}
	})
	return nil
}

func (s *Server) tlsConfig(*tls.ClientHelloInfo) (*tls.Config, error) {
	if _, frontend := s.node(); frontend != nil {
		return frontend.TLSForProbes(), nil
	}
	return s.first.ServerForProbes(), nil
}

// Show begins to serve a node that has started.
func (s *Server) Show(n Node) {
	routes := http.NewServeMux()
	for _, r := range n.Routes {
		routes.Handle(r.Pattern, r.guarded())
	}
	s.shown.Store(&shown{n, routes})
}

// Stopping makes /readyz fail, and ends all else but /healthz.
func (s *Server) Stopping() { s.stopping.Store(true) }

// Close closes the port and its connections.
func (s *Server) Close() {
	s.cancel()
	_ = s.http.Close()
	s.wg.Wait()
}

// node returns what is shown. The frontend is nil while the node loads.
func (s *Server) node() (*shown, *server.Server) {
	n := s.shown.Load()
	if n == nil {
		return nil, nil
	}
	return n, n.Frontend()
}

// ServeHTTP answers the probes to anybody, and the rest to those whom admit lets in.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	restrictBrowsers(w.Header())
	switch n, frontend := s.node(); {
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		w.Header().Set("Allow", "GET, HEAD")
		say(w, http.StatusMethodNotAllowed, "this port only shows: use GET")
	case r.URL.Path == "/healthz":
		say(w, http.StatusOK, wordAlive)
	case s.stopping.Load():
		say(w, http.StatusServiceUnavailable, wordStopping)
	case frontend == nil:
		say(w, http.StatusServiceUnavailable, wordLoading)
	case r.URL.Path == "/readyz" && n.Ready():
		say(w, http.StatusOK, wordReady)
	case r.URL.Path == "/readyz":
		say(w, http.StatusServiceUnavailable, wordUnready)
	default:
		if v := s.admit(w, r, frontend); v != nil {
			s.conns.keep(connOf(r))
			n.routes.ServeHTTP(w, withVisitor(r, v))
		}
	}
}

// say answers with a line of plain text.
func say(w http.ResponseWriter, status int, text string) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.WriteHeader(status)
	_, _ = io.WriteString(w, text+"\n")
}
