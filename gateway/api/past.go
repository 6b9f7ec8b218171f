package api

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/url"
	"time"
)

// PastService is implemented by a Service that can export a past state of a volume.
type PastService interface {
	// HoldPast calls use with a temporary snapshot of a volume's state at a time in its history. The
	// snapshot is deleted when use returns, when the caller disconnects, or after a failover.
	HoldPast(ctx context.Context, name string, at time.Time, use func(Snapshot) error) error
}

// holdInterval is the time between the line breaks that keep a hold's connection from being idle.
const holdInterval = 15 * time.Second

// HoldPast implements PastService.
func (c *Client) HoldPast(ctx context.Context, name string, at time.Time, use func(Snapshot) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	body, err := c.send(ctx, http.MethodGet, volumePath(name)+"/past?at="+url.QueryEscape(at.Format(time.RFC3339Nano)), nil)
	if err != nil {
		return err
	}
	defer body.Close()
	var s Snapshot
	if err := json.NewDecoder(io.LimitReader(body, maxResponse)).Decode(&s); err != nil {
		return c.unreached(err)
	}
	return use(s)
}

func holdPast(s PastService, c request, w http.ResponseWriter) error {
	at, err := time.Parse(time.RFC3339, c.args[1])
	if err != nil {
		return Errorf(CodeInvalid, "invalid time %.80q: give at in RFC 3339", c.args[1])
	}
	began := false
	err = s.HoldPast(c.ctx, c.args[0], at, func(held Snapshot) error {
		began = true
		w.Header().Set("Content-Type", octetStream)
		w.Header().Set("Cache-Control", "no-store")
		w.Header().Set("X-Accel-Buffering", "no")
		tick := time.NewTicker(holdInterval)
		defer tick.Stop()
		err := json.NewEncoder(w).Encode(held)
		for err == nil && http.NewResponseController(w).Flush() == nil {
			select {
			case <-c.ctx.Done():
				return nil
			case <-tick.C:
				_, err = io.WriteString(w, "\n")
			}
		}
		return nil // the caller ends a hold by leaving
	})
	if began && err != nil {
		return interrupted{err}
	}
	return err
}
