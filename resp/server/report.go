package server

import (
	"math"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp/server/health"
)

// What only the frontend knows of a node's health.Report.

// AddUsage puts what only the frontend knows into a report's usage.
func (s *Server) AddUsage(u *health.Usage) {
	_, rates := s.history.Since(s.counters(), s.started)
	u.Clients, u.OpsPerSecond = s.clientCount(), rates.Commands
	u.MemoryBytes = max(u.MemoryBytes, fsm.StartupBytes)
	u.MaxMemoryBytes = int64(min(s.cfg.Load().Memory.Max, math.MaxInt64))
	for _, c := range s.history.CommandStats() {
		u.Commands, u.CommandMicros = u.Commands+c.Calls, u.CommandMicros+c.Micros
	}
	for _, n := range s.history.ErrorStats() {
		u.Errors += n
	}
}

// CertificatesInUse returns those that this node shows to others.
func (s *Server) CertificatesInUse() []health.Certificate { return s.certificates.InUse() }

// UnknownOutcomes counts the requests, forwarded ones too, that were answered INDETERMINATE.
func (s *Server) UnknownOutcomes() int64 { return s.stats.Unknown.Load() }

// AddRefusals puts into a report why the frontend serves no new clients, or holds all back.
func (s *Server) AddRefusals(r *health.Refusals) {
	if limit := s.cfg.Load().Clients.Max; s.clientCount() >= limit {
		r.MaxClients = limit
	}
	if s.plainPortIsShut() {
		r.ShutPort = s.cfg.Load().Standalone.Port
	}
	s.pause.mu.Lock()
	defer s.pause.mu.Unlock()
	r.PauseMillis = max(time.Until(s.pause.until), 0).Milliseconds()
}

// OpenPlainPorts returns the ports at which a client needs neither a certificate nor a password,
// if a TLS port demands certificates.
func (s *Server) OpenPlainPorts() []int {
	cfg := s.cfg.Load()
	if !cfg.TLS.Serves || cfg.TLS.AuthClients != "yes" || s.Openness() == Closed ||
		s.plainPortIsShut() {
		return nil
	}
	ports := slices.Compact([]int{cfg.Network.Port, cfg.Standalone.Port}) // alike on a single server
	return slices.DeleteFunc(ports, func(port int) bool { return port == 0 })
}
