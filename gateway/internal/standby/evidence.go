package standby

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/lineage"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// parallelReads bounds the records or volumes that are read at once.
const parallelReads = 32

// PutReceipt stores a volume's receipt until MarkHandover moves it into the configuration. Its revision
// is its LSN, so a repeated handover needs no listing.
func PutReceipt(ctx context.Context, b objectstore.Bucket, keys *volumelog.KeyRing, term uint64, r volumelog.Receipt) error {
	err := volumelog.SiteKey{Name: receiptPrefix + r.Volume.String(), Term: term, Revision: r.LSN}.Put(ctx, b, r, keys)
	if errors.Is(err, volumelog.ErrSiteKeyTaken) {
		return nil
	}
	return err
}

// addReceipts gives each volume its newest stored receipt, and returns the keys that it has read.
func (l listing) addReceipts(ctx context.Context, b objectstore.Bucket, keys *volumelog.KeyRing, s *Site) (read []string, _ error) {
	stored := l.ofNodes(receiptPrefix, s.Term)
	var reads errgroup.Group
	reads.SetLimit(parallelReads)
	for i, v := range s.Volumes {
		if key, ok := stored[receiptPrefix+v.ID.String()]; ok {
			read = append(read, key.String())
			reads.Go(func() error { return key.Read(ctx, b, &s.Volumes[i].Receipt, keys) })
		}
	}
	return read, reads.Wait()
}

// Reports holds the last report on each volume.
type Reports map[uuid.UUID]progress

// ReadReports returns the site's last reports, and adds the receipts of an unfinished handover to s.
// It skips a damaged report, which must not prevent a recovery.
func (s *Site) ReadReports(ctx context.Context, b objectstore.Bucket, keys *volumelog.KeyRing) (reports Reports, err error) {
	for range 3 {
		if reports, err = s.readReports(ctx, b, keys); !errors.Is(err, objectstore.ErrNotFound) { // replaced since the listing
			break
		}
	}
	return reports, err
}

func (s *Site) readReports(ctx context.Context, b objectstore.Bucket, keys *volumelog.KeyRing) (Reports, error) {
	unreadable := func(err error) bool {
		return errors.Is(err, objectstore.ErrCorrupt) || errors.Is(err, volumelog.ErrKeyMissing)
	}
	l, err := list(ctx, b)
	if err == nil && !s.HandedOver {
		_, err = l.addReceipts(ctx, b, keys, s)
	}
	if err != nil && !unreadable(err) {
		return nil, err
	}
	reports, newest := Reports{}, l.ofNodes(feedPrefix, s.Term)
	for _, key := range l {
		if key != newest[key.Name] {
			continue
		}
		var f feed
		if err := key.Read(ctx, b, &f, keys); err != nil && !unreadable(err) {
			return nil, err
		}
		for id, p := range f.Volumes {
			if p.Epoch >= reports[id].Epoch {
				reports[id] = p
			}
		}
	}
	for _, v := range s.Volumes {
		if r := v.Receipt; v.HasReceipt() {
			reports[v.ID] = progress{Epoch: r.Position.Epoch, Generation: r.Generation, Stored: r.LSN}
		}
	}
	return reports, nil
}

// Mismatch says how a log that ends at an LSN and a generation contradicts the last report, or is empty.
func (r Reports) Mismatch(id uuid.UUID, lsn, generation uint64) string {
	switch p, reported := r[id]; {
	case !reported:
	case p.Trouble == troubleDiverged:
		return p.Trouble
	case lineage.RestoredSince(p.Generation, generation):
		return "it was restored in this bucket before, as by a test or an interrupted promotion, and may hold other data than the former site's"
	case lsn < p.Stored:
		return fmt.Sprintf("the bucket ends at LSN %d, but the former site had stored LSN %d", lsn, p.Stored)
	}
	return ""
}

// Pending describes the writes that the bucket lacked at the last report, unless its log has grown since.
func (r Reports) Pending(id uuid.UUID, lsn uint64) string {
	switch p := r[id]; {
	case p.Trouble != "":
		return "at its last report, " + p.Trouble
	case lsn <= p.Stored && (p.DirtyBytes > 0 || p.Lag > 0):
		return "the former site had acknowledged " + units.FormatDuration(p.Lag.Truncate(time.Second)+time.Second) + " of writes that have not reached the bucket"
	}
	return ""
}

// Verify reads a volume's log, and says how it differs from the volume's receipt, or else from its last
// report. A restore by one of the nodes in own, with no write since, is an interrupted promotion.
// The error is the store's, or the refusal of an unfinished copy or import.
func (s *Site) Verify(ctx context.Context, b objectstore.Bucket, v Volume, reports Reports, own []uuid.UUID) (mismatch string, _ error) {
	if !v.HasReceipt() {
		if s.HandedOver && s.Whole {
			return "the bucket has lost its receipt", nil
		}
		return reports.verify(ctx, b, v.ID, own)
	}
	found, err := examine(ctx, b, v.ID, &v.Receipt)
	if err == nil && errors.Is(found.Mismatch, volumelog.ErrDiverged) && slices.Contains(own, found.End.Writer.Node) {
		if at, mismatch, forkErr := v.RestoredAt(ctx, b); forkErr != nil || mismatch != "" {
			return mismatch, forkErr
		} else if at >= found.End.LSN {
			found, err = examine(ctx, b, v.ID, &found.End)
		}
	}
	if err == nil && found.Err() != nil {
		return found.Err().Error(), nil
	}
	return "", err
}

func (r Reports) verify(ctx context.Context, b objectstore.Bucket, id uuid.UUID, own []uuid.UUID) (string, error) {
	found, err := examine(ctx, b, id, nil)
	switch {
	case err != nil:
		return "", err
	case len(found.Obstacles) > 0 && !found.Has(volumelog.ErrNoVolume): // a promotion leaves an absent volume out
		return found.Err().Error(), nil
	case slices.Contains(own, found.End.Writer.Node):
		found.End.Generation = 0
	}
	return r.Mismatch(id, found.End.LSN, found.End.Generation), nil
}

// examine returns an error for the obstacles that even a forced promotion cannot pass.
func examine(ctx context.Context, b objectstore.Bucket, id uuid.UUID, through *volumelog.Receipt) (volumelog.Report, error) {
	found, err := volumelog.Examine(ctx, b, id, volumelog.Need{Through: through, Depth: volumelog.DepthListing})
	return found, cmp.Or(err, buckets.Refusal(id, found.RecordErr()))
}

// HasReceipt reports whether a handover has recorded where the volume's log ends.
func (v Volume) HasReceipt() bool { return v.Receipt.Volume == v.ID }

// RestoredAt returns the LSN at which the volume was restored, and says how that falls short of its receipt.
func (v Volume) RestoredAt(ctx context.Context, b objectstore.Bucket) (lsn uint64, mismatch string, _ error) {
	p := v.Receipt.Point()
	l, err := volumelog.ReadLineage(ctx, b, v.ID, p.Epoch)
	if err == nil && l.Locate(p) != lineage.Ancestor {
		mismatch = fmt.Sprintf("it was restored without all of the former site's writes, which end at LSN %d", v.Receipt.LSN)
	}
	lsn, _ = l.Kept(p)
	return lsn, mismatch, err
}
