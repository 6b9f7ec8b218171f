package volume

import (
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/catalog"
)

// A week passes with a restart every 100 minutes. The purge is never early, and late by a bounded time.
func TestTrashClockAcrossRestarts(t *testing.T) {
	const week, uptime = 7 * 24 * time.Hour, 100 * time.Minute
	entry := &catalog.Volume{ID: uuid.New(), Trash: catalog.Trash{Name: "v", Remaining: week}}
	start, clock, stores := time.Now(), trashClock{}, 0
	var passed time.Duration
	for ; entry.Trash.Remaining > 0; passed += time.Minute {
		if passed%uptime == 0 {
			clock = trashClock{}
		}
		due, _ := clock.observe(new(catalog.State), []*catalog.Volume{entry}, 0, start.Add(passed))
		if remaining, ok := due[entry.ID]; ok {
			entry.Trash.Remaining = remaining
			stores++
		}
	}
	if latest := week + (passed/uptime+1)*countEvery; passed < week || passed > latest || stores > int(week/countEvery) {
		t.Errorf("purged after %s and %d commits", passed, stores)
	}
}

func TestTrashClockCountsAllVolumesTogether(t *testing.T) {
	start, clock, commits := time.Now(), trashClock{}, 0
	var entries []*catalog.Volume
	for passed := time.Duration(0); passed <= 4*countEvery; passed += time.Minute {
		entries = append(entries, &catalog.Volume{ID: uuid.New(), Trash: catalog.Trash{Name: "v", Remaining: 24 * time.Hour}})
		due, _ := clock.observe(new(catalog.State), entries, 0, start.Add(passed))
		commits += min(1, len(due))
		for i, entry := range entries {
			if remaining, ok := due[entry.ID]; ok {
				entry.Trash.Remaining = remaining
			}
			if age := passed - time.Duration(i)*time.Minute; entry.Trash.Remaining < 24*time.Hour-age {
				t.Fatalf("%s are left after %s", entry.Trash.Remaining, age)
			}
		}
	}
	if commits < 3 || commits > 4 {
		t.Errorf("%d commits", commits)
	}
}

// A countdown that ran out under a hold before the site had a delay is raised with one commit.
func TestTrashClockPausesUnderAHold(t *testing.T) {
	const delay, held = 10 * time.Minute, 24*time.Hour + 14*time.Minute
	entry := &catalog.Volume{ID: uuid.New(), Retained: 1, Trash: catalog.Trash{Name: "v"}}
	start, clock, commits := time.Now(), trashClock{}, 0
	for passed := time.Duration(0); passed <= held+delay; passed += time.Minute {
		if passed == held {
			entry.Retained = 0
		}
		due, _ := clock.observe(new(catalog.State), []*catalog.Volume{entry}, delay, start.Add(passed))
		if remaining, ok := due[entry.ID]; ok {
			entry.Trash.Remaining = remaining
			commits++
		}
		if (entry.Trash.Remaining == 0) != (passed == held+delay) || commits > 3 {
			t.Fatalf("%s are left after %s and %d commits", entry.Trash.Remaining, passed, commits)
		}
	}
}
