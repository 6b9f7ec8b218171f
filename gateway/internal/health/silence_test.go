package health

import (
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

func TestSilence(t *testing.T) {
	a, in := newAnnounced(t, ""), healthy()
	ledger := a.m.opt.Ledger
	silence := func(at time.Time, problem string, seconds float64) {
		if _, err := ledger.Silence(t.Context(), at, problem, api.SilenceProblem{DurationSeconds: seconds}); err != nil {
			t.Fatal(err)
		}
	}
	silence(a.now, "pin_failed", 180)
	in.Overview.Volumes[0].PinError = "no room"
	a.m.Judge(in)
	p, other := in.Overview.Problems[0], api.Problem{ID: "node_down:a", Code: api.ProblemNodeDown, Severity: api.SeverityWarning}
	if in.Overview.Verdict != api.SeverityWarning || p.SilencedUntil.IsZero() || len(in.Overview.Silences) != 1 {
		t.Errorf("the silence hides something: %+v", p)
	}
	a.minute(0, p)
	a.minute(0) // it came and went unannounced
	a.minute(1, p, other)
	a.minute(1, p, other) // it has outlasted the silence
	silence(a.now, api.SilenceAll, 3600)
	a.minute(2) // the receiver knew both
	a.minute(0, p, other)
	silence(a.now, other.ID, 60)
	if err := ledger.EndSilence(t.Context(), api.SilenceAll); err != nil {
		t.Fatal(err)
	}
	a.minute(1, p, other)
	silence(a.now.AddDate(10, 0, 0), api.SilenceAll, 60) // by a wrong clock
	a.minute(1, p, other)

	for problem, seconds := range map[string]float64{"typo": 60, "all:x": 60, "all": 0, "node_down": 1e30} {
		if _, err := ledger.Silence(t.Context(), a.now, problem, api.SilenceProblem{DurationSeconds: seconds}); err == nil {
			t.Errorf("%s was silenced for %g s", problem, seconds)
		}
	}
}
