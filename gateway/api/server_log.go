package api

import (
	"context"
	"log/slog"
	"regexp"
)

// hangUp matches net/http's message about a client that left without completing a TLS handshake, as
// the TCP checks of load balancers and monitors do.
var hangUp = regexp.MustCompile(`^http: TLS handshake error from \S+ (EOF|read \S+ \S+ read: connection reset by peer)$`)

// serverLog is the handler of net/http's error log. It lowers hang-ups to the level debug.
type serverLog struct{ slog.Handler }

// Handle implements slog.Handler.
func (h serverLog) Handle(ctx context.Context, r slog.Record) error {
	if hangUp.MatchString(r.Message) {
		if r.Level = slog.LevelDebug; !h.Enabled(ctx, r.Level) {
			return nil
		}
	}
	return h.Handler.Handle(ctx, r)
}
