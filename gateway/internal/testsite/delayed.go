package testsite

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
)

const DeletionDelay = 2 * time.Minute

// DelayedSite has a deletion delay, and a volume v that holds 'a' and is not mapped.
type DelayedSite struct {
	*WorldSite
	T      *testing.T
	Socket *api.Client
	Admin  string // a token
}

func OnDelayedSites(t *testing.T, test func(*DelayedSite)) {
	for name, nodes := range map[string]int{"one node": 1, "cluster": 3} {
		t.Run(name, func(t *testing.T) {
			RunWorld(t, 1, func(w *SimWorld) { test(NewDelayedSite(w, nodes)) })
		})
	}
}

func NewDelayedSite(w *SimWorld, nodes int) *DelayedSite {
	site := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: nodes, Configure: func(c *config.Config) { c.DeletionDelay = DeletionDelay }})
	s := &DelayedSite{WorldSite: site, T: w.T, Socket: site.Client()}
	s.Admin = site.NewToken(api.CreateAccessToken{Name: "admin", Role: api.RoleAdmin})
	d := WorldDisk(site.Nodes[0], api.CreateVolume{})
	d.MustFill('a')
	d.Session.Close()
	NoError(s.T, s.Socket.UnmapLUN(s.T.Context(), IQN, 0))
	return s
}

// Call sends "METHOD PATH" through a node that does not own v, if there is one. An empty reason means success.
func (s *DelayedSite) Call(token, request string, body any, want api.Reason) {
	s.T.Helper()
	n := s.Nodes[0]
	if len(s.Nodes) > 1 && n.ownsDisk() {
		n = s.Nodes[1]
	}
	n.WantReply(token, request, body, want)
}

func (s *DelayedSite) Volume(name string) api.Volume {
	s.T.Helper()
	var v api.Volume
	NoError(s.T, RetrySimulated(func() (err error) {
		v, err = s.Socket.Volume(s.T.Context(), name)
		return err
	}))
	return v
}

func (s *DelayedSite) WantTrash(names ...string) {
	s.T.Helper()
	time.Sleep(time.Second)
	all, err := s.Socket.ListVolumes(s.T.Context(), api.VolumeFilter{Deleted: api.DeletedOnly})
	var got []string
	for _, v := range all {
		got = append(got, v.Trash.Name)
	}
	if slices.Sort(got); err != nil || !slices.Equal(got, names) {
		s.T.Fatalf("the trash holds %q (%v), want %q", got, err, names)
	}
}

func (s *DelayedSite) Restart() {
	s.Crash()
	NoError(s.T, s.Start())
	time.Sleep(20 * time.Second)
}

// ShiftClock gives a node of a cluster, or a single one whose store shows the true date, a wrong clock.
func (s *DelayedSite) ShiftClock(n *SimNode, d time.Duration) {
	clock := n.Gateway().Parts.Clock
	if clock.Shift(d); len(s.Nodes) == 1 {
		clock.NoteStore("the store", time.Now())
	}
}

func (s *DelayedSite) Owner() *SimNode {
	if len(s.Nodes) == 1 {
		return s.Nodes[0]
	}
	owner, _ := s.OwnerAndOther("v")
	return owner
}

// WantLifted expects one entry with those words, which it acknowledges, or with "" none.
func (s *DelayedSite) WantLifted(words string) {
	s.T.Helper()
	time.Sleep(time.Second)
	p, err := LiftedProblem(s.T.Context(), s.Socket)
	if err != nil || words == "" && p.ID != "" || words != "" && !strings.Contains(p.Summary, "1 risky change: "+words) {
		s.T.Fatalf("announced: %q (%v), want %q", p.Summary, err, words)
	}
	if p.ID != "" {
		NoError(s.T, s.Socket.AcknowledgeProblem(s.T.Context(), p.ID, api.AcknowledgeProblem{Before: &p.LastLoss}))
	}
}

func PurgeAfter(d time.Duration) api.DeleteVolume {
	return api.DeleteVolume{PurgeAfterSeconds: new(d.Seconds())}
}
