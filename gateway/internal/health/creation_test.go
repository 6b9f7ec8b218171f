package health

import (
	"fmt"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

func TestCreationIsNoProblem(t *testing.T) {
	for name, change := range map[string]func(*Monitor, Input, *api.VolumeSummary){
		"":           func(*Monitor, Input, *api.VolumeSummary) {},
		"overdue":    func(_ *Monitor, in Input, _ *api.VolumeSummary) { in.Overview.Time = in.Overview.Time.Add(joinGrace) },
		"written to": func(_ *Monitor, _ Input, s *api.VolumeSummary) { s.DirtyBytes = 512 },
		"failed":     func(_ *Monitor, _ Input, s *api.VolumeSummary) { s.State = "failed" },
		"restart": func(_ *Monitor, in Input, _ *api.VolumeSummary) {
			in.Overview.Nodes[1].Status.Started = in.Overview.Time
		},
		"met before": func(m *Monitor, in Input, s *api.VolumeSummary) {
			s.ContractMet = true
			m.Judge(in)
			s.ContractMet = false
		},
	} {
		for step, state := range []string{"standby", "standby", "opening", "available"} {
			m, in := newMonitor(t, t.TempDir(), ""), healthy()
			s := &in.Overview.Volumes[0]
			in.Volumes[0].Created, s.State, s.Stale, s.ContractMet = in.Overview.Time.Add(-time.Second), state, step == 0, false
			change(m, in, s)
			if m.Judge(in); (len(in.Overview.Problems) == 0) != (name == "") {
				t.Errorf("%q, step %d: %+v", name, step, in.Overview.Problems)
			}
		}
	}
}

func TestTransitionsOfSuccessiveVolumesDoNotAddUp(t *testing.T) {
	for _, code := range []api.ProblemCode{api.ProblemVolumeNotServed, api.ProblemContractUnmet} {
		for want, lasting := range [][]string{nil, {"stuck"}} {
			m, records, now := newMonitor(t, t.TempDir(), ""), map[string]*openRecord{}, time.Now()
			a := m.announcer(m.opt.Ledger.shared, openPrefix)
			for i := range 20 {
				now = now.Add(evaluateEvery)
				a.track(now, records, []api.Problem{{ID: string(code), Code: code, Volumes: append([]string{fmt.Sprint("v", i/2)}, lasting...)}})
			}
			if len(records) != want {
				t.Errorf("%s with %q: %d records", code, lasting, len(records))
			}
		}
	}
}
