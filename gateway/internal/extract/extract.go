// Package extract reads one state of a volume straight from its bucket, and writes nothing there.
//
// The volume's owner does not know of the reader, so collection may delete objects that it needs.
// Data is therefore identified by its write, an LSN, which a relocation preserves. When an object is
// unreadable, the reader loads the map again:
//
//   - Copy moves on to the new state. It erases what differs from that, and copies what is lacking.
//   - Next cannot take data back, so it keeps its state and adopts only the new locations.
//
// An object that fails again although the new map needs it is damaged.
//
// Memory is two maps of 32 bytes per extent, and buffers of a fixed size.
package extract

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	sector = extent.SectorSize
	// attempts is how often a map or an object must be unreadable before it counts as damaged.
	attempts = 3
	// outageLimit is how long a store may fail once the reading has begun.
	outageLimit = 5 * time.Minute
)

// Errors of a reader that the volume's owner has overtaken.
var (
	// ErrResized means that the volume's new state has another size, so the caller must start again.
	ErrResized = errors.New("the volume was resized meanwhile")
	// ErrOvertaken means that no consistent state can be finished.
	ErrOvertaken = errors.New("the site has overwritten and collected data before it could be read")
)

// Disk is one state of a volume. Use either Copy or Next, from one goroutine.
type Disk struct {
	bucket objectstore.Bucket
	id     uuid.UUID
	moment volumelog.Moment
	reader volumelog.Reader

	info     volumelog.MapInfo
	want     *extent.Map // of the state
	have     *extent.Map // what the receiver of Copy holds
	failures map[volumelog.Position]int
	buffers  []byte // runBytes for each worker
	width    *width
	window   window

	done, total atomic.Int64
}

// Open loads the map of a state, and checks that the bucket has its objects.
func Open(ctx context.Context, b objectstore.Bucket, id uuid.UUID, ring *volumelog.KeyRing, m volumelog.Moment) (*Disk, error) {
	d := &Disk{
		bucket: b, id: id, moment: m, have: extent.NewMap(), failures: map[volumelog.Position]int{}, buffers: make([]byte, workers*runBytes),
		reader: volumelog.Reader{Keys: volumelog.NewKeys(id, ring, false), Tables: volumelog.NewTableCache(4 << 20)},
		width:  newWidth(),
	}
	if err := d.reload(ctx); err != nil {
		return nil, err
	}
	if m.Snapshot != "" { // its name may pass to another snapshot
		d.moment.Snapshot = d.info.Snapshot.ID.String()
	}
	if err := d.checkListed(ctx); err != nil {
		return nil, err
	}
	d.bucket = objectstore.WithRetry(b, objectstore.RetryOptions{Budget: outageLimit, OutlastThrottling: true})
	d.total.Store(d.lackingBytes())
	return d, nil
}

// Since makes Copy start from a snapshot of the volume, instead of an empty disk.
func (d *Disk) Since(ctx context.Context, snapshot string) (volumelog.Snapshot, error) {
	have, info, err := d.load(ctx, volumelog.Moment{Snapshot: snapshot})
	if err == nil {
		d.have = have
		d.total.Store(d.lackingBytes())
	}
	return info.Snapshot, err
}

// Info describes the state. Copy may change it to a later one.
func (d *Disk) Info() volumelog.MapInfo { return d.info }

// Progress returns the bytes of data read and planned. Any goroutine may call it.
func (d *Disk) Progress() (done, total int64) { return d.done.Load(), d.total.Load() }

func (d *Disk) reload(ctx context.Context) (err error) {
	d.want = nil // so that it can be freed
	d.want, d.info, err = d.load(ctx, d.moment)
	return err
}

func (d *Disk) load(ctx context.Context, moment volumelog.Moment) (m *extent.Map, info volumelog.MapInfo, err error) {
	m = extent.NewMap()
	for range attempts {
		info, err = volumelog.ReadMap(ctx, AsListed(d.bucket), d.id, moment, replayInto(m, d.reader.Keys))
		if !unreadable(err) {
			break
		}
	}
	return m, info, err
}

// checkListed finds a lost object before anything is downloaded or written.
func (d *Disk) checkListed(ctx context.Context) error {
	inventory, unlisted := volumelog.Inventory{Bucket: d.bucket}, map[volumelog.Position]bool{}
	for x := range d.want.Walk() {
		p := objectOf(x)
		listed, err := inventory.HasData(ctx, d.holderOf(p), p)
		if err != nil {
			return err
		}
		if !listed {
			unlisted[p] = true
		}
	}
	if len(unlisted) == 0 {
		return nil
	}
	// A map that is newer than the listing does not need what collection had deleted by then.
	if err := d.reload(ctx); err != nil {
		return err
	}
	for x := range d.want.Walk() {
		if !unlisted[objectOf(x)] {
			continue
		}
		delete(unlisted, objectOf(x))
		err := d.fetch(ctx, []extent.Extent{x.Part(x.Start, 1)}, func(extent.Extent, []byte) error { return nil })
		if err != nil {
			return err
		}
	}
	return nil
}

func (d *Disk) holderOf(p volumelog.Position) uuid.UUID { return d.info.Table.Resolve(d.id, p.Epoch) }

// retryable returns the failed read in err, unless its object has failed too often.
func (d *Disk) retryable(err error) (_ *readError, retry bool) {
	failed, ok := errors.AsType[*readError](err)
	if !ok {
		return nil, false
	}
	p := objectOf(failed.extents[0])
	d.failures[p]++
	return failed, d.failures[p] < attempts
}

func unreadable(err error) bool {
	return errors.Is(err, objectstore.ErrCorrupt) || errors.Is(err, objectstore.ErrNotFound)
}

// reloadError explains a failure to load the map again.
func reloadError(err error) error {
	gone := errors.Is(err, volumelog.ErrNoSnapshot) || errors.Is(err, volumelog.ErrNoHistory) || errors.Is(err, volumelog.ErrNoVolume)
	if gone {
		return fmt.Errorf("the site has deleted that state meanwhile: %w", err)
	}
	return err
}
