package standby

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/importpass"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// ErrRecordDamaged means that a rebuild could not read a site's record.
var ErrRecordDamaged = errors.New("the site's record is damaged")

var errRecordOutdated = errors.New("the site's record is missing or outdated")

// CheckRecords verifies the checksum of each site's record, which needs no master key.
func CheckRecords(ctx context.Context, b objectstore.Bucket) error {
	l, err := list(ctx, b)
	if err != nil {
		return err
	}
	for _, key := range l.ofNodes(recordPrefix, recordTerm) {
		if err := checkSealed(ctx, b, key); errors.Is(err, objectstore.ErrCorrupt) {
			return fmt.Errorf("%w in %s: %w", ErrRecordDamaged, api.ReadableURLs(b.URL()), err)
		} else if err != nil && !errors.Is(err, objectstore.ErrNotFound) { // replaced since the listing
			return err
		}
	}
	return nil
}

func checkSealed(ctx context.Context, b objectstore.Bucket, key volumelog.SiteKey) error {
	if err := key.Read(ctx, b, new(Record), nil); !errors.Is(err, volumelog.ErrKeyMissing) {
		return err
	}
	return nil
}

// Verify reads this site's record in the bucket at url as a rebuild would, and stores it again if it
// is damaged or outdated. It works on any node. A success counts for maxAge, so that the checks of
// many volumes share one read.
func (r *Recorder) Verify(ctx context.Context, url string, maxAge time.Duration) error {
	c := r.copyAt(url)
	if c == nil {
		return nil
	}
	shared, _ := r.verified.LoadOrStore(url, &verification{turn: make(chan struct{}, 1)})
	last := shared.(*verification)
	release, err := take(ctx, last.turn)
	if err != nil {
		return err
	}
	defer release()
	if last.err != nil {
		maxAge = min(maxAge, interval)
	}
	if time.Since(last.at) < maxAge {
		return last.err
	}
	if err = r.verify(ctx, c); ctx.Err() == nil {
		last.at, last.err = time.Now(), err
	}
	return err
}

// Update stores the record in the volumes' own buckets if it is found outdated or damaged there. A
// node without a quorum or the record's master key cannot tell, and leaves it alone.
func (r *Recorder) Update(ctx context.Context) error {
	if r.p.source.Ready() != nil || r.p.source.Refresh() != nil {
		return nil
	}
	for _, d := range r.p.source.Destinations() {
		c := r.copyAt(d.URL)
		if c == nil || !slices.ContainsFunc(r.p.source.State().Volumes, func(v catalog.Volume) bool { return v.Bucket == d.URL }) {
			continue
		}
		if r.hasStored(ctx, c) {
			continue
		}
		if err := r.verify(ctx, c); err != nil && !errors.Is(err, volumelog.ErrKeyMissing) {
			return err
		}
	}
	return nil
}

// hasStored reports, without a request, whether this node has stored the present record.
func (r *Recorder) hasStored(ctx context.Context, c *recordCopy) bool {
	release, err := take(ctx, c.turn)
	if err != nil {
		return false
	}
	defer release()
	record, _ := r.build(new(r.p.source.State()), c.Destination) // an incomplete one is stored too
	return !c.compared.IsZero() && reflect.DeepEqual(record, c.stored)
}

// verification is the last result of Verify in one bucket.
type verification struct {
	turn chan struct{} // a lock; guards the other fields
	at   time.Time
	err  error
}

func (r *Recorder) verify(ctx context.Context, c *recordCopy) error {
	found := r.compare(ctx, c.Destination)
	if errors.Is(found, ErrRecordDamaged) || errors.Is(found, errRecordOutdated) {
		if err := r.storeNow(ctx, c); err != nil && !errors.Is(err, errSetup) {
			return fmt.Errorf("%w, and cannot be stored: %s", found, explain(c.URL, err))
		}
		if found = r.compare(ctx, c.Destination); errors.Is(found, errRecordOutdated) {
			found = nil // the catalogue has changed again
		}
	}
	if errors.Is(found, volumelog.ErrKeyMissing) {
		return fmt.Errorf("cannot read the site's record: %w", found)
	}
	if found != nil && !errors.Is(found, ErrRecordDamaged) {
		return fmt.Errorf("cannot read the site's record: %s", explain(c.URL, found))
	}
	return found
}

// compare returns how the stored record falls short of the catalogue, or nil.
func (r *Recorder) compare(ctx context.Context, d Destination) error {
	ctx, cancel := context.WithTimeout(ctx, requestWait)
	defer cancel()
	state := r.p.source.State()
	want := r.p.Config(&state, d)
	if !records(&state) || len(want.Volumes) == 0 {
		return nil
	}
	b, err := r.p.source.Open(ctx, d)
	if err != nil {
		return err
	}
	l, err := list(ctx, b)
	key := l.newest(recordName(r.opt.Identity().Site))
	if err != nil || key.Term == 0 {
		return cmp.Or(err, errRecordOutdated)
	}
	var stored Record
	switch err := key.Read(ctx, b, &stored, r.p.keys); {
	case errors.Is(err, objectstore.ErrCorrupt), errors.Is(err, objectstore.ErrArchived):
		r.reportDamage(d)
		return ErrRecordDamaged
	case errors.Is(err, objectstore.ErrNotFound):
		return errRecordOutdated
	case err != nil: // a node that lacks the master key must not replace the record
		return err
	}
	stored.DeletionDelay = want.DeletionDelay // it is the writing node's
	had, hadErr := json.Marshal(stored.Config)
	wanted, err := json.Marshal(want)
	if !bytes.Equal(had, wanted) {
		return errRecordOutdated
	}
	return cmp.Or(err, hadErr)
}

func (r *Recorder) reportDamage(d Destination) {
	r.opt.Event("warning", "site_record_damaged", uuid.Nil, "the site's record in "+api.ReadableURLs(d.URL)+" is unreadable, and will be stored again")
}

// Unrecorded returns the restorable volumes that the record lacks although the site has written them
// since. An older volume was deleted, even if the bucket does not say so, as in a mirror that delays
// a purge. Nodes in also count as the site's. The site's unfinished first imports are returned too,
// whatever their age, and have FirstImport set.
func (r *Record) Unrecorded(ctx context.Context, b objectstore.Bucket, also []uuid.UUID) (all []Volume, _ error) {
	var known []uuid.UUID
	for _, v := range r.Volumes {
		known = append(known, v.ID)
	}
	writers := slices.Clone(also)
	for _, n := range r.Nodes {
		if n.Name != "" { // a removed node may be another site now
			writers = append(writers, n.ID)
		}
	}
	found, err := volumelog.ScanUnknown(ctx, b, known)
	if err != nil {
		return nil, err
	}
	for _, v := range found {
		used := v.Time
		if v.Settings != nil && v.Settings.Time.After(used) { // a new clone has its parent's time
			used = v.Settings.Time
		}
		elsewhere := slices.ContainsFunc(r.Export.Volumes, func(x api.ExportedVolume) bool { return x.UUID == v.ID.String() })
		mayBeImport := slices.ContainsFunc(v.Snapshots.All(), volumelog.MarksUnfinishedImport)
		if !used.After(r.Time) && !mayBeImport || elsewhere || v.Snapshots.Value().Holds.Trashed() {
			continue
		}
		report, err := volumelog.Examine(ctx, b, v.ID, volumelog.Need{Depth: volumelog.DepthTail})
		if err != nil {
			return nil, err
		}
		firstImport := importpass.NeverWhole(report.Disk, v.Snapshots) && report.Err(volumelog.ErrImportUnfinished) == nil
		newer := used.After(r.Time) && report.Err() == nil
		if !firstImport && !newer || !slices.Contains(writers, report.End.Writer.Node) {
			continue
		}
		if deleted, err := volumelog.ReadDeletion(ctx, b, v.ID); err != nil {
			return nil, err
		} else if deleted == nil {
			all = append(all, Volume{ID: v.ID, Name: v.Name, Created: used.UTC(), FirstImport: firstImport})
		}
	}
	return all, nil
}
