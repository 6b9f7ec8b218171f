package integrity

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// HistoryGap is a period of the history whose states are known to need a damaged object.
type HistoryGap struct {
	From, To time.Time // To is zero until an anchor ends the gap
	Reason   string
}

// HistoryGaps returns what verifications and scrubs have found between the given anchors.
func (c *Checker) HistoryGaps(anchors []volumelog.Snapshot) (gaps []HistoryGap) {
	for i, a := range anchors {
		gap := c.GapAfter(a)
		if i+1 < len(anchors) {
			gap.To = anchors[i+1].Time
		}
		if gap.Reason != "" {
			gaps = append(gaps, gap)
		}
	}
	return gaps
}

// GapAfter returns the known gap between an anchor and the next, without its end. Its Reason is empty if
// there is none.
func (c *Checker) GapAfter(anchor volumelog.Snapshot) HistoryGap {
	if fault, gap := c.past.at(anchor.ID); fault != "" {
		return HistoryGap{From: anchor.Time, Reason: fault}
	} else if !gap.Lost.IsZero() {
		return HistoryGap{From: gap.From, Reason: c.gapReason(gap.Lost)}
	}
	return HistoryGap{}
}

// CheckPast returns volumelog.ErrNoHistory if a state lies in a known gap. A replay does not find all of
// them, because it reads neither the anchor's data nor payloads.
func (c *Checker) CheckPast(ctx context.Context, anchors []volumelog.Snapshot, p volumelog.HistoryPoint) error {
	i := slices.IndexFunc(anchors, func(a volumelog.Snapshot) bool { return a.ID == p.Anchor })
	if fault, gap := c.past.at(p.Anchor); fault == "" {
		if gap.Lost.IsZero() || !gap.Lost.Before(p.End) {
			return nil
		}
		if _, err := c.readLogObject(ctx, anchors[i], gap.Lost); !home.IsDamage(err) {
			return err
		}
	}
	gap, until := c.GapAfter(anchors[i]), "the next anchor"
	if i+1 < len(anchors) {
		until = anchors[i+1].Time.UTC().Format(time.RFC3339)
	}
	return fmt.Errorf("that time is %w, which has a gap from %s to %s (%s): choose a time outside it, or repair the object and verify the volume",
		volumelog.ErrNoHistory, gap.From.UTC().Format(time.RFC3339), until, gap.Reason)
}

func (c *Checker) gapReason(lost volumelog.Position) string {
	return volumelog.LogKey(c.env.ID, lost) + " is missing, corrupt or archived"
}

// checkHistory checks and repairs the log after each anchor, and notes and returns the gaps. It reads
// the objects that are not listed, and those of the share that are not known to be good. A nil share
// includes all. It skips the anchors outside the share's window.
func (c *Checker) checkHistory(ctx context.Context, stored home.Meta, share *scrubShare, good map[volumelog.Position]bool) (damaged []DamagedSnapshot, err error) {
	inventory, anchors := c.inventory(share), stored.Snapshots.Anchors()
	for i, a := range anchors {
		if !inventory.Window.Has(a.Position) {
			continue
		}
		_, known := c.past.at(a.ID)
		end := stored.Position
		if i+1 < len(anchors) {
			end = anchors[i+1].Position
		}
		lost, err := inventory.FindGap(ctx, c.env.ID, a.Position, end, func(p volumelog.Position) bool {
			return p == known.Lost || !good[p] && (share == nil || share.has(p))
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
			c.past.change(func(d volumelog.PastDamage) { delete(d.Gaps, a.ID) })
			continue
		}
		if lost != known.Lost {
			if err := c.noteGap(ctx, a, lost); err != nil {
				return nil, err
			}
		}
		damaged = append(damaged, DamagedSnapshot{a.Name, c.gapReason(lost)})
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

func (c *Checker) noteGap(ctx context.Context, anchor volumelog.Snapshot, lost volumelog.Position) error {
	gap := volumelog.LogGap{From: anchor.Time, Lost: lost}
	if anchor.Position.Before(lost) && lost.Seq > 0 {
		if h, err := volumelog.ReadHeader(ctx, c.home.Bucket, c.env.ID, volumelog.Position{Epoch: lost.Epoch, Seq: lost.Seq - 1}); err == nil {
			gap.From = h.Time
		}
	}
	if err := c.ConfirmOwner(ctx); err != nil { // a successor may have collected the object
		return err
	}
	c.past.change(func(d volumelog.PastDamage) { d.Gaps[anchor.ID] = gap })
	c.env.Event("error", "history_gap", fmt.Sprintf("the history has a gap from %s to its next anchor, because %s: put an intact copy of the object back, or wait until the gap expires",
		gap.From.UTC().Format(time.RFC3339), c.gapReason(lost)))
	return nil
}
