package events

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
)

// Events outlive the process, however many there were, and one that was torn is alone.
func TestEventsOutliveTheProcess(t *testing.T) {
	dir := t.TempDir()
	next, given := 0, make([]string, 0, 3*api.KeptEvents)
	for round, count := range []int{1, api.KeptEvents - 2, 2, 3 * api.KeptEvents / 2, 0, 1} {
		l := New(slog.New(slog.DiscardHandler))
		l.Open(dir)
		kept := l.All()
		if want := given[max(0, len(given)-api.KeptEvents):]; len(kept) != len(want) {
			t.Fatalf("round %d: %d events are kept, want %d", round, len(kept), len(want))
		} else {
			for i, e := range kept {
				if e.Text != want[i] || e.Type != "drained" || e.Volume != (uuid.UUID{7}) || e.Time.IsZero() {
					t.Fatalf("round %d: %+v, want %s", round, e, want[i])
				}
			}
		}
		for range count {
			text := fmt.Sprintf("%d\nof \u00fc", next)
			next++
			given = append(given, text)
			for len(l.unwritten) == cap(l.unwritten) { // a disk takes longer than a loop
				runtime.Gosched()
			}
			l.Add(cache.Event{Time: time.Now(), Severity: "info", Type: "drained", Volume: uuid.UUID{7}, Text: text})
		}
		if err := l.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		l.Add(cache.Event{Severity: "info", Type: "drained", Text: "after the end"})
		f, err := os.OpenFile(filepath.Join(dir, "events"), os.O_WRONLY|os.O_APPEND, 0)
		if err == nil {
			_, err = f.WriteString("\n{\"Time\":\"2026-")
		}
		if err != nil || f.Close() != nil {
			t.Fatal(err)
		}
	}
	files, err := filepath.Glob(filepath.Join(dir, "*"))
	if err != nil || len(files) != 2 {
		t.Errorf("%q, %v", files, err)
	}
}

func TestEventsWaitForAFailingFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := filepath.Join(t.TempDir(), "missing")
		l := New(slog.New(slog.DiscardHandler))
		l.Open(dir)
		l.Emit("info", "drained", uuid.Nil, "first")
		if time.Sleep(time.Minute); l.Fault() == nil {
			t.Error("no fault")
		}
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		if time.Sleep(time.Minute); l.Fault() != nil || len(readEvents(filepath.Join(dir, "events"), l.log)) != 1 {
			t.Errorf("the event is not saved; fault %v", l.Fault())
		}

		if err := os.RemoveAll(dir); err != nil {
			t.Fatal(err)
		}
		for range maxUnwritten + 10 {
			l.Emit("info", "drained", uuid.Nil, "")
		}
		began := time.Now()
		if err := l.Close(t.Context()); err != nil || time.Since(began) > 0 || l.Dropped() != maxUnwritten+10 {
			t.Errorf("Close: %v after %v, with %d dropped", err, time.Since(began), l.Dropped())
		}
	})
}
