package lifecycle

import (
	"testing"

	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/iser/iscsi/pdu"
)

// A host whose path was down is refused once the content may have changed, whenever the node crashes.
func TestInterruptedRevertRefusesOldDevices(t *testing.T) {
	inBothModesIfLong(t, func(t *testing.T, site []*node) {
		n, other := site[0], site[len(site)-1]
		for name, step := range steps(site, "rollback: marked", "revert: snapshot taken", "revert: done") {
			m := n.newMappedVolume(name)
			n.crashAt(step, func() error { _, err := m.revert(other, "s"); return err })
			n.start()
			n.healthy(name)
			m.mustHold(other, map[bool]string{true: name, false: "later"}[step == "revert: done"])

			s, err := initiator.Dial(t.Context(), initiator.Options{
				Portal: other.address + ":7401", InitiatorName: m.target + ".mounted", TargetName: m.target,
				ISID: pdu.ISID{0, 0x02, 0x3D, 0, 0, 1}, // as open-iscsi chooses it
			})
			check(t, err)
			status := statusOf(t.Context(), s, []byte{0x28, 8: 1, 9: 0}, make([]byte, 512)) // READ(10)
			refused := status != nil && status.Sense.Is(initiator.KeyIllegalRequest, 0x25, 0)
			if refused != (step != "rollback: marked") {
				t.Errorf("after a crash at %q, a read through an old device ends with %v", step, status)
			}
			m.logout(other, s)
		}
	})
}
