package health

import (
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

func TestSinglePath(t *testing.T) {
	for name, excuse := range map[string]func(Input){
		"second path":   func(in Input) { in.Conditions["b"].Hosts = in.Conditions["a"].Hosts },
		"new login":     func(in Input) { in.Conditions["a"].Hosts["h"] = in.Overview.Time },
		"older release": func(in Input) { in.Conditions["c"] = nil },
		"restart":       func(in Input) { in.Overview.Nodes[1].Status.Started = in.Overview.Time },
		"one node":      func(in Input) { in.Overview.Nodes[1].Witness, in.Overview.Nodes[2].Witness = true, true },
	} {
		in := healthy()
		in.Conditions = map[string]*api.Conditions{"a": {Hosts: map[string]time.Time{"h": in.Overview.Time.Add(-time.Hour)}}, "b": {}, "c": {}}
		if p := Evaluate(in); len(p) != 1 || p[0].Code != api.ProblemSinglePath || Verdict(p) != api.SeverityOK {
			t.Fatalf("%+v", p)
		}
		if excuse(in); len(Evaluate(in)) > 0 {
			t.Errorf("%s: %+v", name, Evaluate(in))
		}
	}
}
