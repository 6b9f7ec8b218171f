package lifecycle

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/initiator"
)

// mappedVolume is protected, stays at LUN 0 of its own target, and has been written since its snapshot s.
type mappedVolume struct{ name, target string }

func (n *node) newMappedVolume(name string) mappedVolume {
	m, ctx := mappedVolume{name, "iqn.2026-11.com.example:" + name}, n.t.Context()
	n.fillAndSnapshot(name, name)
	_, created := n.CreateTarget(ctx, api.CreateTarget{Name: m.target})
	_, mapped := n.MapLUN(ctx, m.target, api.MapLUN{Volume: name})
	_, protected := n.ProtectVolume(ctx, name)
	check(n.t, errors.Join(created, mapped, protected))
	return m
}

func (m mappedVolume) login(n *node) (*initiator.Session, *initiator.LUN) {
	s, err := initiator.Dial(n.t.Context(), initiator.Options{Portal: n.address + ":7401", InitiatorName: m.target + ".host", TargetName: m.target})
	check(n.t, err)
	lun, err := s.OpenLUN(n.t.Context(), 0)
	check(n.t, err)
	return s, lun
}

func (m mappedVolume) logout(n *node, s *initiator.Session) {
	s.Kill()
	eventually(n.t, "the session ends", func() bool {
		names, err := n.Initiators(n.t.Context(), m.target)
		return err == nil && len(names) == 0
	})
}

func (m mappedVolume) mustHold(n *node, want string) {
	n.t.Helper()
	s, lun := m.login(n)
	defer m.logout(n, s)
	got := make([]byte, 512)
	eventually(n.t, "the volume is readable", func() bool { return lun.Read(n.t.Context(), 0, got) == nil })
	if !bytes.HasPrefix(content(want), got) {
		n.t.Fatalf("volume %s holds %q, want %s", m.name, got[:16], want)
	}
}

func (m mappedVolume) revert(n *node, snapshot string) (api.Reverted, error) {
	return n.RevertVolume(n.t.Context(), m.name, api.RevertVolume{Snapshot: snapshot})
}

// After a crash at any step the volume serves one of the two states, and a repeat names a working undo.
func TestLifecycleRevert(t *testing.T) {
	inBothModes(t, func(t *testing.T, site []*node) {
		n, other := site[0], site[len(site)-1]
		for name, step := range steps(site, "rollback: marked", "revert: snapshot taken", "revert: done") {
			m := n.newMappedVolume(name)
			n.crashAt(step, func() error { _, err := m.revert(other, "s"); return err })
			n.start()
			n.healthy(name)
			happened := step == "revert: done"
			m.mustHold(other, map[bool]string{true: name, false: "later"}[happened])

			var done api.Reverted
			eventually(t, "the repeat succeeds", func() bool {
				var err error
				done, err = m.revert(other, "s")
				return err == nil
			})
			if v := done.Volume; done.Unchanged != happened || !v.Protected || len(v.Mappings) != 1 {
				t.Fatalf("the repeat after %q: %+v", step, done)
			}
			m.mustHold(other, name)
			_, err := m.revert(other, done.Undo)
			check(t, err)
			m.mustHold(n, "later")
		}
	})
}

func TestHostLogsInDuringRevert(t *testing.T) {
	inBothModes(t, func(t *testing.T, site []*node) {
		n, other := site[0], site[len(site)-1]
		m := n.newMappedVolume("v")
		var session *initiator.Session
		var lun *initiator.LUN

		// Before the last check for sessions, the host wins.
		n.pauseAt("rollback: marked", func() error {
			if _, err := m.revert(n, "s"); api.ReasonOf(err) != api.ReasonVolumeInUse {
				return errors.Join(errors.New("the revert was not refused"), err)
			}
			return nil
		}, func() { session, _ = m.login(other) })
		m.logout(other, session)
		m.mustHold(other, "later")

		// After it, the host is told to retry, and never sees the replaced content.
		got := make([]byte, 512)
		n.pauseAt("revert: snapshot taken", func() error { _, err := m.revert(n, "s"); return err }, func() {
			session, lun = m.login(other)
			for _, cdb := range [][]byte{{0x28, 8: 1, 9: 0}, {0x35, 9: 0}} { // READ(10), SYNCHRONIZE CACHE(10)
				if status := statusOf(t.Context(), session, cdb, got[:512*int(cdb[8])]); status == nil || status.Status != initiator.Busy {
					t.Errorf("command %#x during a revert: %v", cdb[0], status)
				}
			}
			_, err := other.UnprotectVolume(t.Context(), "v")
			check(t, err)
			if err := other.rollBack("v"); api.ReasonOf(err) != api.ReasonInProgress {
				t.Errorf("a rollback during a revert: %v", err)
			}
		})
		check(t, lun.Read(t.Context(), 0, got))
		if m.logout(other, session); !strings.HasPrefix(string(got), "vvvv") {
			t.Errorf("the waiting host reads %q", got[:16])
		}
	})
}

// statusOf sends a command once, apart from unit attentions, and returns nil unless it is refused.
func statusOf(ctx context.Context, s *initiator.Session, cdb, in []byte) (status *initiator.StatusError) {
	for {
		response, err := s.Execute(ctx, 0, cdb, nil, in)
		if err != nil || !errors.As(response.Err(), &status) {
			return nil
		} else if status.Sense.Key != initiator.KeyUnitAttention {
			return status
		}
	}
}
