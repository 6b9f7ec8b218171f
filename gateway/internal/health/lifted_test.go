package health

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

func liftedProblems(l *Ledger) (all []api.Problem) {
	e := evaluation{Input: Input{lifted: l.lifted()}, found: map[string]*finding{}}
	e.liftedGuards()
	for _, f := range e.found {
		all = append(all, f.finish(nil))
	}
	return all
}

func TestEachLiftReachesTheWebhook(t *testing.T) {
	texts := make(chan string, 100)
	hook := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var m message
		if json.NewDecoder(r.Body).Decode(&m) == nil {
			texts <- m.Text
		}
	}))
	defer hook.Close()
	m, ctx, now := newMonitor(t, t.TempDir(), hook.URL), t.Context(), time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	ledger, a := m.opt.Ledger, m.announcer(m.opt.Ledger.shared, openPrefix)
	check := func(_ any, err error) {
		if t.Helper(); err != nil {
			t.Fatal(err)
		}
	}
	lift := func(kind, what string) func(context.Context) error {
		withdraw, err := ledger.RecordLift(ctx, Lift{Kind: kind, Token: "t", What: what, At: now, Deadline: now.Add(24 * time.Hour)})
		check(nil, err)
		return withdraw
	}
	told := func(want string) {
		t.Helper()
		for end := now.Add(time.Minute); now.Before(end); now = now.Add(evaluateEvery) {
			a.step(ctx, now, liftedProblems(ledger))
		}
		if len(texts) != min(1, len(want)) {
			t.Fatalf("%d messages, want %q", len(texts), want)
		} else if want == "" {
			return
		}
		if text := <-texts; !strings.Contains(text, want) {
			t.Fatalf("%q lacks %q", text, want)
		}
	}
	check(ledger.Silence(ctx, now, api.SilenceAll, api.SilenceProblem{DurationSeconds: 86400}))
	lift("snapshot", "deleted a")
	told("t deleted a (deadline 2030-01-02 00:00 UTC)")
	for i := range 2 * maxLifts {
		lift("snapshot", fmt.Sprint("deleted ", i))
	}
	told("33 more")
	check(nil, lift("snapshot", "was refused")(ctx))
	told("")
	lift("volume", "deleted db")
	told("t deleted db")
	lift("snapshot", "deleted b")
	told("discarded from 2030-01-02 00:00 UTC")
	check(ledger.Silence(ctx, now, string(api.ProblemGuardLifted), api.SilenceProblem{DurationSeconds: 3600}))
	lift("volume", "deleted logs")
	told("")
	check(nil, ledger.AcknowledgeLifts(ctx, nil))
	told("Resolved")
}

func TestLiftFailsUnlessItIsStored(t *testing.T) {
	dir := t.TempDir()
	ledger := newMonitor(t, dir, "").opt.Ledger
	if err := os.Remove(dir); err != nil {
		t.Fatal(err)
	}
	if _, err := ledger.RecordLift(t.Context(), Lift{Kind: "volume"}); err == nil {
		t.Error("the lift was accepted")
	}
}

func FuzzLiftedRecord(f *testing.F) {
	f.Add(`{"lifts":[{"token":"t","deadline":"2030-01-01T00:00:00Z"}],"more":{"count":-4}}`)
	f.Add(`{}`)
	f.Fuzz(func(t *testing.T, text string) {
		own := &file{records: map[string]string{liftedPrefix + "volume": text}}
		if all := liftedProblems(&Ledger{own: own, shared: own}); len(all) == 0 && decode[liftedRecord](text) != nil {
			t.Error("the record opens no problem")
		}
	})
}
