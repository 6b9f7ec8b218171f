package frontend

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/iser/scsi"
)

func TestDuplicateInitiator(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &Frontend{log: slog.New(slog.DiscardHandler)}
		a, b := "192.0.2.1", "192.0.2.2"
		for i := range byte(2 * duplicateAfter) {
			f.SessionReinstated(scsi.Nexus{InitiatorName: "reconnects"}, a, a)
			f.SessionReinstated(scsi.Nexus{InitiatorName: "moves its sessions", ISID: [6]byte{i}}, a, b)
		}
		for range duplicateAfter {
			if got := f.Faults(); len(got) > 0 {
				t.Fatalf("too early: %+v", got)
			}
			time.Sleep(duplicateQuiet / 2)
			f.SessionReinstated(scsi.Nexus{InitiatorName: "cloned"}, a, b)
			a, b = b, a
		}
		if got := f.Faults(); len(got) != 1 || !strings.Contains(got[0].Text, "cloned") || !strings.Contains(got[0].Text, "192.0.2.1 and 192.0.2.2") {
			t.Errorf("%+v", got)
		}
		time.Sleep(duplicateQuiet)
		if got := f.Faults(); len(got) > 0 {
			t.Errorf("after the end: %+v", got)
		}
	})
}
