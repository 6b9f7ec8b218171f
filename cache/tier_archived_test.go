package cache

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/isergate/isergate/objectstore"
)

// An archived object fails reads, but it is not lost: it must not be offered to accept-loss.
func TestReadOfArchivedObject(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeObjects(t)
		w.run(t, func(v *Volume, events *eventTrail) {
			putObject(t, v, 0, 4)
			w.setFault(func(op string) error {
				if op == "getrange" {
					return fmt.Errorf("get: %w", objectstore.ErrArchived)
				}
				return nil
			})
			wantUnreadable(t, v, 1)
			if text := events.text("unreadable"); !strings.Contains(text, w.dataKey(2)) || !strings.Contains(text, "archived") {
				t.Errorf("event %q", text)
			}
			wantNoDamage(t, v)
			w.setFault(func(string) error { return nil })
			restored, err := v.Read(t.Context(), 4096, 4096)
			succeed(t, err)
			restored.Release()
		})
	})
}
