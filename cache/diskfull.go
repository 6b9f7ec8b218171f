package cache

import (
	"fmt"
	"time"
)

// JournalHung is JournalStalled without waits for room on a full disk, which a restart does not end.
func (e *Engine) JournalHung() time.Duration { return e.journal.Hung() }

// describeStall says why the journal has made no progress for some time.
func (e *Engine) describeStall(d time.Duration) string {
	if e.journal.DiskFull() {
		return fmt.Sprintf("the journal's disk has been full for %s", d)
	}
	return fmt.Sprintf("the journal device has been unresponsive for %s", d)
}

// announceFull is the journal's OnFull.
func (e *Engine) announceFull(err error) {
	event := Event{Time: time.Now(), Severity: "info", Type: "journal_disk_not_full", Text: "the journal no longer waits for room in " + e.opt.JournalDir}
	if err != nil {
		event.Severity, event.Type = "error", "journal_disk_full"
		event.Text = fmt.Sprintf("the disk of %s is full, so writes wait: %v", e.opt.JournalDir, err)
	}
	e.opt.Events(event)
}
