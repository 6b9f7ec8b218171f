package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"

	"github.com/isergate/isergate/cluster/identity"
	"github.com/isergate/isergate/cluster/link"
	"github.com/isergate/isergate/cluster/meta"
)

// listen answers other members, and nodes that want to join.
func (m *Member) listen() (err error) {
	if m.calls, err = m.endpoint.Open(m.protocol("call")); err != nil {
		return err
	}
	m.calls.UseSegments(link.SmallSegments)
	joins, err := m.endpoint.OpenToAll(joinProtocol)
	if err != nil {
		return err
	}
	m.caller = newCaller(m.life, func(ctx context.Context, node uuid.UUID) (net.Conn, error) { return m.calls.Dial(ctx, node) })
	calls := http.NewServeMux()
	calls.HandleFunc("POST /command", func(w http.ResponseWriter, r *http.Request) {
		text, err := io.ReadAll(http.MaxBytesReader(w, r.Body, meta.MaxCommand+1))
		var c *meta.Command
		if err == nil {
			c, err = meta.Decode(text) // what cannot be decoded would stop every node
		}
		if n := m.State().Node(peer(r)); n != nil && n.State == meta.Gone {
			err = ErrNoMember
		}
		if err != nil || c.By != peer(r) {
			http.Error(w, fmt.Sprintf("command not permitted for this node: %v", err), http.StatusBadRequest)
			return
		}
		reply(w, m.decide(r.Context(), c, text))
	})
	calls.HandleFunc("POST /index", func(w http.ResponseWriter, r *http.Request) { reply(w, m.readIndex(r.Context(), nil)) })
	calls.HandleFunc("POST /transfer", func(w http.ResponseWriter, r *http.Request) {
		text, _ := io.ReadAll(http.MaxBytesReader(w, r.Body, 64))
		reply(w, m.yield(r.Context(), text))
	})
	calls.HandleFunc("POST /peers", m.hearPeer)
	calls.HandleFunc("POST /process", m.tellProcess)
	calls.HandleFunc("POST /lapses", m.tellLapses)
	calls.HandleFunc("POST /report", m.hearReport)
	calls.HandleFunc("POST /check", m.answerCheck)
	calls.HandleFunc("POST /pace", m.hearPace)
	calls.HandleFunc("POST /extend", m.hearExtension)
	calls.HandleFunc("POST /withdraw", m.hearWithdrawal)
	calls.HandleFunc("POST /ping", func(w http.ResponseWriter, _ *http.Request) { reply(w, struct{}{}) })
	m.serve(m.calls, calls)
	join := http.NewServeMux()
	join.HandleFunc("POST /join", m.admit)
	join.HandleFunc("POST /setup", m.handOut)
	m.serve(joins, join)
	return nil
}

// known is what one node tells another about the cluster.
type known struct {
	Index uint64          `json:"index"`
	Roots [][]byte        `json:"roots"`
	Peers []identity.Peer `json:"peers"`
}

type peerKey struct{}

// peer is the node that sent a request.
func peer(r *http.Request) uuid.UUID { return r.Context().Value(peerKey{}).(*link.Conn).Peer }

func (m *Member) serve(s *link.Stream, h http.Handler) {
	server := &http.Server{
		Handler: h, ReadTimeout: 30 * time.Second, IdleTimeout: 5 * time.Minute,
		ConnContext: func(ctx context.Context, c net.Conn) context.Context { return context.WithValue(ctx, peerKey{}, c) },
		BaseContext: func(net.Listener) context.Context { return m.life },
		ErrorLog:    slog.NewLogLogger(m.opt.Logger.Handler(), slog.LevelDebug),
	}
	m.done.Go(func() { _ = server.Serve(s) })
}

func reply(w http.ResponseWriter, v any) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(v)
}

// call has another member answer a request to the leader.
func (m *Member) call(ctx context.Context, node uuid.UUID, path string, body []byte) (a answer) {
	err := m.post(ctx, node, path, body, &a)
	switch {
	case errors.Is(err, errNoStream):
		return answer{Later: err.Error()}
	case err != nil:
		return answer{Unsure: err.Error()}
	}
	return a
}

// Transfer makes another node the leader: the given one, or, if that is zero, the one that has most of the log.
func (m *Member) Transfer(ctx context.Context, to uuid.UUID) error {
	a, _, err := m.ask(ctx, "/transfer", []byte(to.String()), m.yield)
	if err != nil {
		return err
	}
	return a.err()
}

// yield gives up leadership to the node named in text.
func (m *Member) yield(ctx context.Context, text []byte) answer {
	e := m.engine.Load()
	to, err := uuid.ParseBytes(text)
	if e == nil || err != nil || e.raft.State() != raft.Leader {
		return answer{Later: "not the leader"}
	}
	if to == m.node {
		return answer{}
	}
	servers := e.raft.GetConfiguration().Configuration().Servers
	candidates := slices.DeleteFunc(slices.Clone(servers), func(x raft.Server) bool {
		wanted := to == uuid.Nil || nodeOf(x) == to
		return x.Suffrage != raft.Voter || nodeOf(x) == m.node || !wanted
	})
	if len(candidates) == 0 {
		return answer{Refusal: "cluster: refused: the node is not a voter, or is the only voter"}
	}
	if err := await(ctx, func() raft.Future { return e.transfer(candidates...) }); err != nil {
		return answer{Later: err.Error()}
	}
	return answer{}
}
