package main

import (
	"log/slog"
	"net"
	"os"
)

// States that a service of Type=notify reports to systemd. The redis-server unit of most
// distributions has that type, and systemd kills such a service if it never reports readiness.
const (
	stateReady    = "READY=1"
	stateStopping = "STOPPING=1"
)

// notifySystemd reports a state to the socket that systemd names in the environment, if it does.
func notifySystemd(log *slog.Logger, state string) {
	path := os.Getenv("NOTIFY_SOCKET")
	if path == "" {
		return
	}
	conn, err := net.Dial("unixgram", path)
	if err == nil {
		_, err = conn.Write([]byte(state))
		_ = conn.Close()
	}
	if err != nil {
		log.Warn("telling systemd", "state", state, "error", err)
	}
}
