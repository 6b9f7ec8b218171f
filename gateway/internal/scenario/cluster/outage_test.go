package cluster

import (
	"regexp"
	"testing"
	"time"

	. "github.com/isergate/isergate/gateway/internal/testsite"

	"github.com/isergate/isergate/gateway/config"
)

// lapseEvents returns the texts of a node's own events of one type.
func lapseEvents(t *testing.T, n *SimNode, kind string) (texts []string) {
	events, err := n.Client.Events(t.Context(), "")
	NoError(t, err)
	for _, e := range events {
		if e.Type == kind {
			texts = append(texts, e.Text)
		}
	}
	return texts
}

func TestOutageLeavesOneEvent(t *testing.T) {
	runInitSite(t, false, func(t *testing.T, s slowSite) {
		gap := func(d time.Duration, nodes ...*SimNode) {
			intermittent{set: freezeLink, on: d, off: time.Hour}.start(nodes...)()
			time.Sleep(6 * time.Second)
		}
		expect := func(n *SimNode, kind string, lengths ...time.Duration) {
			t.Helper()
			texts := lapseEvents(t, n, kind)
			if len(texts) != len(lengths) {
				t.Fatalf("%s has the %s events %q, want %d", n.Name, kind, texts, len(lengths))
			}
			for i, text := range texts {
				length, err := time.ParseDuration(regexp.MustCompile(`for (\S+),`).FindStringSubmatch(text)[1])
				if err != nil || length < lengths[i]-config.RecommendedLease || length > lengths[i]+3*time.Second {
					t.Errorf("%s: %q, want about %v", n.Name, text, lengths[i])
				}
			}
		}
		gap(config.RecommendedLease, s.Nodes...) // too brief
		gap(7*time.Second, s.Nodes...)
		gap(5*time.Second, s.Nodes[2])
		expect(s.Nodes[0], "lease_lapsed")
		expect(s.Nodes[2], "lease_lapsed", 5*time.Second)

		// The first node to stop is down for longer than the site.
		NoError(t, s.Nodes[0].Stop())
		time.Sleep(10 * time.Second)
		s.Nodes[1].Crash()
		s.Nodes[2].Crash()
		time.Sleep(time.Hour)
		NoError(t, s.Start())
		time.Sleep(6 * time.Second)
		for _, n := range s.Nodes {
			expect(n, "site_outage", 7*time.Second, time.Hour)
		}

		s.Nodes[0].Crash()
		time.Sleep(5 * time.Second)
		NoError(t, s.Start())
		time.Sleep(6 * time.Second)
		expect(s.Nodes[0], "site_outage", 7*time.Second, time.Hour)
		expect(s.Nodes[0], "lease_lapsed")
	})
}
