package bus

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

// noticesPerPeriod limits the log lines about failed or refused connections, since anyone who can
// reach the port can cause any number of them.
const noticesPerPeriod = 10

// notices is a rate-limited logger that counts the lines it drops.
type notices struct {
	log    *slog.Logger
	period time.Duration

	mu      sync.Mutex // guards the rest
	since   time.Time
	written int
	skipped int
}

// note logs a line, unless the limit of the current period is reached.
func (n *notices) note(level slog.Level, text string, args ...any) {
	n.mu.Lock()
	now := time.Now()
	if now.Sub(n.since) >= n.period {
		n.since, n.written = now, 0
	}
	if n.written >= noticesPerPeriod {
		n.skipped++
		n.mu.Unlock()
		return
	}
	n.written++
	if n.skipped > 0 {
		args = append(args, "unreported", n.skipped)
		n.skipped = 0
	}
	n.mu.Unlock()
	n.log.Log(context.Background(), level, text, args...)
}
