package iscsi

import (
	"log/slog"
	"testing"

	"github.com/isergate/isergate/iser/iscsi/pdu"
)

// Logins that all negotiate before the first is attached still fit, each with a full window.
func TestRationStaging(t *testing.T) {
	s, err := NewServer(Options{Backend: &stubBackend{}, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	logins := make([]*loginMachine, 1000)
	for i := range logins {
		logins[i] = testLogin(s.opt.Backend, &s.book, nil)
		logins[i].cfg.ration = s.rationStaging
		x := exchange{transit: true, csg: pdu.StageOperational, nsg: pdu.StageFullFeature,
			keys: names("InitialR2T=No", "ImmediateData=Yes", "FirstBurstLength=262144", "MaxConnections=4")}
		x.send(logins[i])
	}
	bursts := map[uint32]int{}
	for i, m := range logins {
		if !m.done || !s.windowLocked(&session{params: m.n.p}, s.opt.QueueDepth) {
			t.Fatalf("login %d does not fit: %v", i, m.status)
		}
		bursts[m.n.p.Unsolicited()]++
		m.close()
	}
	if bursts[65536] < 16 || bursts[smallBurst] < 50 || s.offered != 0 {
		t.Errorf("sessions by first burst: %v; %d bytes are still on offer", bursts, s.offered)
	}
}
