package fleet

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
)

var self, first, second, volume = uuid.UUID{1}, uuid.UUID{2}, uuid.UUID{3}, uuid.UUID{4}

// site scripts a failover: first loses its lease after 3 s, and second serves the volume after 5 s.
type site struct {
	Topology
	fault    string // of first: "", "down", "silent", "dies", "hangs", "refuses", "older" or "slow"
	noQuorum bool
	after    api.Volume // as second describes it

	began        time.Time
	calls, dials atomic.Int32 // calls leaves out the probes
}

func (s *site) failedOver() bool {
	return !s.noQuorum && slices.Contains([]string{"down", "silent", "dies", "hangs"}, s.fault) && time.Since(s.began) > 3*time.Second
}

func (s *site) CanFailOver(uuid.UUID) bool { return !s.noQuorum }
func (s *site) Peers() map[uuid.UUID]bool {
	return map[uuid.UUID]bool{first: !s.failedOver(), second: true}
}

func (s *site) Owner(uuid.UUID) (uuid.UUID, uint64) {
	if s.failedOver() {
		return second, 2
	}
	return first, 1
}

func (s *site) Dial(_ context.Context, node uuid.UUID) (net.Conn, error) {
	s.dials.Add(1)
	if node == first && s.fault == "silent" {
		time.Sleep(time.Minute)
		return nil, os.ErrDeadlineExceeded
	} else if node == first && (s.fault == "down" || s.fault == "dies" && s.calls.Load() > 0) {
		return nil, syscall.ECONNREFUSED
	}
	near, far := net.Pipe()
	go func() {
		defer far.Close()
		for in := bufio.NewReader(far); ; {
			r, err := http.ReadRequest(in)
			if err != nil {
				return
			}
			status, body := s.answer(node, r.Method == http.MethodGet)
			if status == 0 {
				return
			}
			text, _ := json.Marshal(body)
			fmt.Fprintf(far, "HTTP/1.1 %d -\r\nContent-Length: %d\r\n\r\n%s", status, len(text), text)
		}
	}()
	return near, nil
}

func (s *site) answer(node uuid.UUID, probe bool) (status int, body any) {
	fail := func(code api.Code, text string) (int, any) {
		return 500, map[string]any{"error": api.Error{Code: code, Text: text}}
	}
	opening := node == second && time.Since(s.began) < 5*time.Second
	if probe && opening {
		return 200, api.Volume{State: "standby"}
	} else if probe {
		return 200, s.after
	}
	switch s.calls.Add(1); {
	case opening:
		return fail(api.CodeUnavailable, "changing owner")
	case node == second:
	case s.fault == "hangs":
		time.Sleep(time.Minute)
		return 0, nil
	case s.fault == "dies":
		return 0, nil
	case s.fault == "refuses":
		return fail(api.CodeUnavailable, "bucket unreachable")
	case s.fault == "older":
		return fail(api.CodeNotFound, "no such call")
	case s.fault == "slow" && s.calls.Load() < 4:
		time.Sleep(time.Minute)
		return fail(api.CodeTimeout, "back-pressure")
	}
	return 200, nil
}

type replica struct{ Node }

func (replica) Volume(context.Context, string) (api.Volume, error) {
	return api.Volume{Name: "v", Generation: 1}, nil
}
func (replica) RewrapVolume(context.Context, string) error { return nil }

func rewrap(ctx context.Context, n Node) error { return n.RewrapVolume(ctx, "v") }

func (s *site) run(t *testing.T, test func(*testing.T, context.Context, *Fleet)) {
	synctest.Test(t, func(t *testing.T) {
		s.began = time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		test(t, ctx, &Fleet{Topology: s, Self: self, Local: replica{}})
		time.Sleep(2 * time.Minute) // the connections end
	})
}

func TestAtOwner(t *testing.T) {
	for _, c := range []struct {
		mode    Mode
		site    *site
		calls   int32
		seconds int
		want    string
	}{
		{Immediate, &site{fault: "down"}, 0, 0, "unreachable"},
		{Once, &site{fault: "down"}, 1, 5, "<nil>"},
		{Once, &site{fault: "silent"}, 1, 5, "<nil>"},
		{Once, &site{fault: "dies"}, 1, 0, "took effect is not known"},
		{Once, &site{fault: "hangs"}, 1, 3, "took effect is not known"},
		{Once, &site{fault: "refuses"}, 1, 0, "bucket unreachable"},
		{Once, &site{fault: "down", noQuorum: true}, 0, 0, "unreachable"},
		{Repeatable, &site{fault: "dies"}, 2, 5, "<nil>"},
		{Repeatable, &site{fault: "hangs"}, 2, 5, "<nil>"},
		{Repeatable, &site{fault: "refuses"}, 2, 0, "bucket unreachable"},
		{Repeatable, &site{fault: "older"}, 1, 0, "volume v runs an older release"},
		{Repeatable, &site{fault: "slow"}, 1, 60, "back-pressure"},
		{Transfer, &site{fault: "slow"}, 4, 180, "<nil>"},
		{Transfer, &site{fault: "down", noQuorum: true}, 0, 60, "unreachable"},
		{Wait, &site{fault: "dies", after: api.Volume{Generation: 1}}, 2, 5, "<nil>"},
		{Wait, &site{fault: "dies", after: api.Volume{Generation: 2}}, 1, 5, "may have lost"},
		{Wait, &site{fault: "down", after: api.Volume{LostWrites: &api.LostWrites{}}}, 0, 5, "may have lost"},
		{Wait, &site{fault: "down", noQuorum: true}, 0, 300, "unreachable"},
	} {
		c.site.run(t, func(t *testing.T, ctx context.Context, f *Fleet) {
			err := f.AtOwner(ctx, volume, c.mode, rewrap)
			if took, calls := time.Since(c.site.began), c.site.calls.Load(); !strings.Contains(fmt.Sprint(err), c.want) || calls != c.calls || int(took.Seconds()) != c.seconds {
				t.Errorf("%s, %s: %v after %d calls and %s, want %q, %d and %ds", c.mode, c.site.fault, err, calls, took, c.want, c.calls, c.seconds)
			}
		})
	}
}

func TestEachOwnerReportsALoss(t *testing.T) {
	for generation, want := range map[uint64]string{1: "<nil>", 2: "may have lost"} {
		(&site{fault: "hangs", after: api.Volume{Generation: generation}}).run(t, func(t *testing.T, ctx context.Context, f *Fleet) {
			list := func() ([]uuid.UUID, error) { return []uuid.UUID{volume}, nil }
			err := f.EachOwner(ctx, list, func(ctx context.Context, n Node, _ []uuid.UUID) error { return rewrap(ctx, n) })
			if !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("generation %d: %v", generation, err)
			}
		})
	}
}

// Reads share one connection, and changes another.
func TestCallsShareAConnection(t *testing.T) {
	s := new(site)
	s.run(t, func(t *testing.T, ctx context.Context, f *Fleet) {
		for range 5 {
			if err := errors.Join(f.AtOwner(ctx, volume, Once, rewrap), rewrap(ctx, f.AtNode(first))); err != nil || s.dials.Load() != 2 {
				t.Errorf("%d connections: %v", s.dials.Load(), err)
			}
		}
		for range 5 {
			time.Sleep(30 * time.Second)
			if _, err := f.AtNode(first).Volume(ctx, volume.String()); err != nil || s.dials.Load() != 2 {
				t.Errorf("periodic reads: %d connections: %v", s.dials.Load(), err)
			}
		}
		if err := rewrap(ctx, f.AtNode(first)); err != nil || s.dials.Load() != 3 {
			t.Errorf("a change after a pause needs a new connection, but there were %d: %v", s.dials.Load(), err)
		}
	})
}
