package cache

import (
	"testing"

	"github.com/isergate/isergate/cache/journal"
)

func TestHistoryOutcome(t *testing.T) {
	h := logHistory{last: 10}
	add := func(epoch uint64, kind journal.Kind, lba, blocks uint64) {
		h.add(&journal.Record{LSN: uint64(h.last) + 1, Epoch: epoch, Kind: kind, Offset: lba * 512, Length: blocks * 512})
	}
	check := func(name string, a Attempt, want Outcome) {
		t.Helper()
		if got := h.outcome(a, 512); got != want {
			t.Errorf("%s: outcome %d, want %d", name, got, want)
		}
	}
	add(1, journal.KindData, 0, 8) // LSN 11
	add(1, journal.KindZero, 8, 8)
	add(1, journal.KindZero, 16, 8)
	add(2, journal.KindNote, 0, 0)
	add(2, journal.KindData, 20, 8)

	check("own record survived", Attempt{Epoch: 1, LSN: 11}, OutcomeApplied)
	check("own record was replaced", Attempt{Epoch: 1, LSN: 15}, OutcomeNotApplied)
	check("own record is past the end", Attempt{Epoch: 1, LSN: 99}, OutcomeNotApplied)
	check("own record is too old", Attempt{Epoch: 1, LSN: 10}, OutcomeUnknown)
	check("written before it was sent", Attempt{Epoch: 1, After: 11, Blocks: 8}, OutcomeNotApplied)
	check("written since", Attempt{Epoch: 1, After: 10, Blocks: 8}, OutcomeUnknown)
	check("written in a later epoch", Attempt{Epoch: 1, After: 10, LBA: 20, Blocks: 8}, OutcomeNotApplied)
	check("history is too short", Attempt{Epoch: 1, After: 9, LBA: 20, Blocks: 8}, OutcomeUnknown)
	check("the whole epoch is known", Attempt{Epoch: 2, Blocks: 8}, OutcomeNotApplied)
	check("deallocated", Attempt{Epoch: 1, After: 10, LBA: 8, Blocks: 8, Zero: true}, OutcomeApplied)
	check("less was deallocated", Attempt{Epoch: 1, After: 10, LBA: 8, Blocks: 9, Zero: true}, OutcomeUnknown)
	check("deallocated and overwritten", Attempt{Epoch: 1, After: 10, LBA: 16, Blocks: 8, Zero: true}, OutcomeUnknown)

	for range historyRecords - 4 {
		add(2, journal.KindData, 99, 1)
	}
	check("dropped from the ring", Attempt{Epoch: 1, LSN: 11}, OutcomeUnknown)
	check("oldest in the ring", Attempt{Epoch: 1, LSN: 12}, OutcomeApplied)
	before := h.last
	h.add(&journal.Record{LSN: uint64(before) + 2, Epoch: 2, Kind: journal.KindNote})
	check("across a gap", Attempt{Epoch: 2, After: before, Blocks: 8}, OutcomeUnknown)
}
