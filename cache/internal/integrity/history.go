package integrity

import (
	"context"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// HistoryGap is a period of the history whose states are known to need a damaged object.
type HistoryGap struct {
	From, To time.Time // To is zero until an anchor ends the gap
	Reason   string

	lost volumelog.Position
}

// HistoryGaps returns what verifications and scrubs have found between the given anchors.
func (c *Checker) HistoryGaps(anchors []volumelog.Snapshot) (gaps []HistoryGap) {
	for i, a := range anchors {
		gap := c.gapAfter(a.ID)
		if reason := c.SnapshotDamage(a.ID); reason != "" {
			gap = HistoryGap{From: a.Time, Reason: reason}
		}
		if i+1 < len(anchors) {
			gap.To = anchors[i+1].Time
		}
		if gap.Reason != "" {
			gaps = append(gaps, gap)
		}
	}
	return gaps
}

func (c *Checker) gapAfter(anchor uuid.UUID) HistoryGap {
	found, _ := c.gaps.Load(anchor)
	gap, _ := found.(HistoryGap)
	return gap
}

// checkHistory checks and repairs the log after each anchor, and records and returns the gaps. It reads
// the objects that are not listed, and those of the share that are not known to be good. A nil share
// includes all.
func (c *Checker) checkHistory(ctx context.Context, stored home.Meta, share *scrubShare, good map[volumelog.Position]bool) (damaged []DamagedSnapshot, err error) {
	for anchor := range c.gaps.Range {
		if !c.hasSnapshot(anchor.(uuid.UUID)) {
			c.gaps.Delete(anchor)
		}
	}
	inventory, anchors := c.inventory(share), stored.Snapshots.Anchors()
	for i, a := range anchors {
		known, end := c.gapAfter(a.ID), stored.Position
		if i+1 < len(anchors) {
			end = anchors[i+1].Position
		}
		lost, err := inventory.FindGap(ctx, c.env.ID, a.Position, end, func(p volumelog.Position) bool {
			return p == known.lost || !good[p] && (share == nil || share.has(p))
		}, func(p volumelog.Position) (*volumelog.Header, error) {
			began := time.Now()
			h, err := c.readLogObject(ctx, a, p)
			if err == nil && share != nil {
				err = backoff.Sleep(ctx, scrubRest*time.Since(began))
			}
			return h, err
		})
		if err != nil {
			return nil, err
		} else if lost.IsZero() || !c.hasSnapshot(a.ID) {
			c.gaps.Delete(a.ID)
			continue
		}
		if lost != known.lost {
			if known, err = c.recordGap(ctx, a, lost); err != nil {
				return nil, err
			}
		}
		damaged = append(damaged, DamagedSnapshot{a.Name, known.Reason})
	}
	return damaged, nil
}

// readLogObject reads an object after an anchor in full, and repairs it if it can.
func (c *Checker) readLogObject(ctx context.Context, anchor volumelog.Snapshot, p volumelog.Position) (*volumelog.Header, error) {
	reader := volumelog.Reader{Keys: c.home.Keys}
	h, _, err := reader.ReadObject(ctx, c.home.Bucket, c.env.ID, p)
	if home.IsDamage(err) && c.hasSnapshot(anchor.ID) && c.PutBack(ctx, volumelog.LogKey(c.env.ID, p)) {
		h, _, err = reader.ReadObject(ctx, c.home.Bucket, c.env.ID, p)
	}
	return h, err
}

func (c *Checker) recordGap(ctx context.Context, anchor volumelog.Snapshot, lost volumelog.Position) (HistoryGap, error) {
	gap := HistoryGap{From: anchor.Time, Reason: volumelog.LogKey(c.env.ID, lost) + " is missing, corrupt or archived", lost: lost}
	if anchor.Position.Before(lost) && lost.Seq > 0 {
		if h, err := volumelog.ReadHeader(ctx, c.home.Bucket, c.env.ID, volumelog.Position{Epoch: lost.Epoch, Seq: lost.Seq - 1}); err == nil {
			gap.From = h.Time
		}
	}
	if err := c.ConfirmOwner(ctx); err != nil { // a successor may have collected the object
		return gap, err
	}
	c.gaps.Store(anchor.ID, gap)
	c.env.Event("error", "history_gap", fmt.Sprintf("the history has a gap from %s to its next anchor, because %s: put an intact copy of the object back, or wait until the gap expires",
		gap.From.UTC().Format(time.RFC3339), gap.Reason))
	return gap, nil
}
