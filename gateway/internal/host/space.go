package host

import (
	"context"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/internal/events"
	"github.com/isergate/isergate/internal/jobs"
)

const (
	// lowSpace is the reserve of the map store. Below it, journal space is not reclaimed.
	lowSpace  = 512 << 20
	spacePoll = 2 * time.Second
)

// WatchSpace announces when the disk of the data directory is nearly full.
func WatchSpace(term *jobs.Term, dir string, free func(dir string) (int64, error), log *events.Log) {
	low := false
	term.Tick(spacePoll, func(context.Context) {
		bytes, err := free(dir)
		if err != nil || low == (bytes < lowSpace) {
			return
		}
		if low = !low; low {
			log.Emit("warning", "disk_low", uuid.Nil, fmt.Sprintf("%d MiB are free in %s, and writes need %d MiB: free disk space", bytes>>20, dir, lowSpace>>20))
		} else {
			log.Emit("info", "disk_not_low", uuid.Nil, fmt.Sprintf("%d MiB are free in %s", bytes>>20, dir))
		}
	})
}
