package health

import (
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/events"
)

func newMonitor(t *testing.T, dir, url string) *Monitor {
	ledger, err := OpenLedger(dir)
	if err != nil {
		t.Fatal(err)
	}
	log := slog.New(slog.DiscardHandler)
	return New(Options{Ledger: ledger, Name: "gw", Webhook: func() config.Webhook { return config.Webhook{URL: url} }, Events: events.New(log), Logger: log})
}

func TestAnnouncements(t *testing.T) {
	var status, requests atomic.Int32
	status.Store(http.StatusOK)
	messages := make(chan message, 100)
	hook := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var m message
		if requests.Add(1); json.NewDecoder(r.Body).Decode(&m) == nil && status.Load() == http.StatusOK {
			messages <- m
		}
		w.Header().Set("Location", "/elsewhere")
		w.WriteHeader(int(status.Load()))
	}))
	defer hook.Close()
	dir, now := t.TempDir(), time.Now()
	var m *Monitor
	var a *announcer
	restart := func() {
		if m != nil && m.opt.Ledger.Save(t.Context()) != nil {
			t.Fatal("not saved")
		}
		m = newMonitor(t, dir, hook.URL+"/secret")
		a = m.announcer(m.opt.Ledger.shared, openPrefix)
	}
	var last message
	lasts := func(d time.Duration, want string, problems ...api.Problem) {
		t.Helper()
		for end := now.Add(d); now.Before(end); now = now.Add(evaluateEvery) {
			a.step(t.Context(), now, problems)
		}
		var got []string
		for len(messages) > 0 {
			last = <-messages
			got = append(got, last.Event)
		}
		if strings.Join(got, " ") != want {
			t.Fatalf("got %q, want %q", got, want)
		}
	}
	const text = `<!channel> @all [x](y) & "z"`
	p := api.Problem{ID: "node_down:a", Code: api.ProblemNodeDown, Severity: api.SeverityWarning, Summary: text, Detail: "raw", Volumes: make([]string, 205)}
	restart()
	for range 5 { // a flapping problem is never announced
		lasts(hold/2, "", p)
		lasts(evaluateEvery, "")
	}
	lasts(time.Minute, "opened", p)
	if got := last.Problem; got.Summary != text || got.Detail != "" || len(got.Volumes) != maxNamed || last.VolumeCount != 205 ||
		strings.ContainsAny(last.Text, "<>") || strings.Contains(last.Text, "@all") || strings.Contains(last.Text, "[x]") {
		t.Errorf("%+v with %+v", last, got)
	}
	lasts(hold/2, "")
	restart()
	lasts(time.Minute, "", p)
	p.Severity = api.SeverityCritical
	lasts(time.Minute, "updated", p)
	lasts(time.Minute, "closed")

	// The receiver is down for the whole life of a problem, and the gateway restarts.
	for _, refusal := range []int32{http.StatusServiceUnavailable, http.StatusTemporaryRedirect} {
		status.Store(refusal)
		requests.Store(0)
		lasts(time.Minute, "", p)
		lasts(10*time.Minute, "")
		failing := m.opt.Events.All()
		if n := requests.Load(); n < 10 || n > 60 || len(failing) == 0 || strings.Contains(failing[len(failing)-1].Text, "secret") {
			t.Errorf("%d requests, events %+v", n, failing)
		}
		restart()
		in := healthy()
		if m.Judge(in); in.Overview.Verdict != api.SeverityWarning || in.Overview.Problems[0].Code != api.ProblemWebhookFailing {
			t.Errorf("with an undelivered message: %+v", in.Overview.Problems)
		}
		status.Store(http.StatusOK)
		lasts(time.Minute, "opened closed", in.Overview.Problems...)
		if m.Judge(in); len(in.Overview.Problems) > 0 {
			t.Errorf("after the delivery: %+v", in.Overview.Problems)
		}
	}

	loss := api.Problem{ID: "writes_lost", Code: api.ProblemWritesLost, LastLoss: now.UTC()}
	lasts(evaluateEvery, "opened", loss)
	restart()
	lasts(time.Minute, "", loss)
	loss.LastLoss = now.UTC()
	lasts(evaluateEvery, "updated", loss)
	lasts(evaluateEvery, "closed")

	notice := api.Problem{ID: "weak_policy", Code: api.ProblemWeakPolicy, Severity: api.SeverityNotice}
	lasts(time.Minute, "opened", notice)
	notice.Dismissed = true
	lasts(time.Minute, "closed", notice)
	lasts(time.Minute, "")
	if left := m.opt.Ledger.shared.Records(""); len(left) > 0 {
		t.Errorf("left %v", left)
	}
}

func TestCoordinatorPrefersANodeWithAWebhook(t *testing.T) {
	old, plain, hooked := uuid.UUID{1}, uuid.UUID{2}, uuid.UUID{3}
	m, alive := newMonitor(t, t.TempDir(), ""), map[uuid.UUID]bool{old: true, plain: true, hooked: true}
	m.opt.Members = func() (map[uuid.UUID]bool, bool) { return alive, true }
	m.opt.Ledger.own.edit(func(records map[string]string) {
		records[nodePrefix+plain.String()], records[nodePrefix+hooked.String()] = encode(nodeRecord{}), encode(nodeRecord{Webhook: true})
	})
	for _, want := range []uuid.UUID{hooked, plain} {
		got := slices.DeleteFunc([]uuid.UUID{old, plain, hooked}, func(id uuid.UUID) bool { m.opt.Node = id; return !m.Coordinator() })
		if !slices.Equal(got, []uuid.UUID{want}) {
			t.Errorf("%v, want %v", got, want)
		}
		alive[want] = false
	}
}

// Whatever the file holds, the ledger works, and an unreadable file is reported and kept.
func FuzzOpenLedger(f *testing.F) {
	id := uuid.UUID{1}
	for _, seed := range []string{"", "null", "{", `{"lost/` + id.String() + `":"null"}`, `{"open/x":"{}","node/x":"1"}`} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		path := filepath.Join(t.TempDir(), "health")
		if err := os.WriteFile(path, text, 0o600); err != nil {
			t.Fatal(err)
		}
		ledger, err := OpenLedger(filepath.Dir(path))
		if _, statErr := os.Stat(path + ".damaged"); (err != nil) != (statErr == nil) || err == nil && !json.Valid(text) {
			t.Errorf("%v, %v", err, statErr)
		}
		if ledger.RecordLoss(id, time.Now(), "why"); ledger.LostWrites(id) == nil {
			t.Error("the loss is not recorded")
		}
	})
}
