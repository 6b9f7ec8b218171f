package health

import (
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

func TestExpiry(t *testing.T) {
	for _, c := range []struct {
		life, age time.Duration // in days
		want      string        // the severities for a certificate and a token
	}{
		{365, 334, ""}, {365, 336, "warning warning"}, {365, 366, "critical warning"}, {365, 400, "critical notice"},
		{90, 61, ""}, {90, 70, "warning warning"}, {1, 2, "critical"}, {365, -5, "critical"},
	} {
		in := healthy()
		from := in.Overview.Time.Add(-c.age * day)
		in.Tokens = []api.Validity{{Name: "x", From: from, Until: from.Add(c.life * day)}}
		in.Conditions = map[string]*api.Conditions{"c": {Certificates: in.Tokens}}
		var got []string
		for _, p := range Evaluate(in) {
			got = append(got, string(p.Severity))
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("day %d of %d: %q, want %q", c.age, c.life, got, c.want)
		}
	}
}
