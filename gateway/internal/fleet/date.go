package fleet

import (
	"context"
	"net"
	"net/http"
	"time"

	"github.com/google/uuid"
)

// Date returns what a peer's clock shows. It reads the header that every reply of every release has.
func (f *Fleet) Date(ctx context.Context, node uuid.UUID) (time.Time, error) {
	transport := &http.Transport{
		DialContext:       func(context.Context, string, string) (net.Conn, error) { return f.Dial(ctx, node) },
		DisableKeepAlives: true,
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://peer/v1/whoami", nil)
	if err != nil {
		return time.Time{}, err
	}
	reply, err := transport.RoundTrip(request)
	if err != nil {
		return time.Time{}, err
	}
	defer reply.Body.Close()
	return http.ParseTime(reply.Header.Get("Date"))
}
