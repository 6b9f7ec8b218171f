package cache

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// ErrNotRestorable means that a restore from a bucket would fail, or would lack or change data.
var ErrNotRestorable = errors.New("not restorable")

const (
	trialAttempts = 5
	// trialSiteWait bounds the reads of the volume's own bucket, whose outage must not stop a mirror's trial.
	trialSiteWait = 10 * time.Second
)

// RestoreTrial is the result of TryRestore.
type RestoreTrial struct {
	Sampled      int  // sectors read from the bucket
	Compared     int  // those of them that the volume still has unchanged
	AcceptedLoss bool // see volumelog.Trial
}

// TryRestore opens the volume from b alone, with the master keys in force and nothing that this node
// has cached, and compares sampled sectors with its own. b is the volume's bucket or a mirror, and is
// known to have held the receipt. TryRestore writes nothing. An error other than ErrNotRestorable
// leaves the question open.
func (v *Volume) TryRestore(ctx context.Context, b objectstore.Bucket, held volumelog.Receipt) (RestoreTrial, error) {
	seed, url, term := uint64(time.Now().UnixNano()), v.BucketURL(), v.ownership()
	var before []volumelog.Position
	for attempt := range trialAttempts {
		result, found := v.tryRestoreOnce(ctx, b, held, seed)
		if !errors.Is(found, ErrNotRestorable) {
			return result, found
		}
		// A finding counts if it recurs without a new checkpoint, which lets collection delete what was read.
		after, err := volumelog.ListCheckpoints(ctx, b, v.id)
		if err != nil {
			return RestoreTrial{}, err
		}
		if url != v.BucketURL() || term != v.ownership() {
			break
		}
		if attempt > 0 && slices.Equal(before, after) {
			return RestoreTrial{}, cmp.Or(v.confirmTrialOwner(ctx), found)
		}
		before = after
	}
	return RestoreTrial{}, errors.New("collection or a move has changed the bucket during the check: retry")
}

// confirmTrialOwner returns an error if another owner may explain a finding.
func (v *Volume) confirmTrialOwner(ctx context.Context) error {
	if v.home.Locked() != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, trialSiteWait)
	defer cancel()
	_ = v.CheckOwner(ctx) // it fences the volume if it finds one
	return cmp.Or(v.serving(), integrityHost{v}.Current())
}

func (v *Volume) tryRestoreOnce(ctx context.Context, b objectstore.Bucket, held volumelog.Receipt, seed uint64) (RestoreTrial, error) {
	keys := volumelog.NewKeys(v.id, v.e.opt.MasterKeys, v.home.Keys.Encrypted())
	trial, err := held.Try(ctx, b, keys, rand.New(rand.NewPCG(seed, 0)))
	if err == nil && b.URL() == v.BucketURL() {
		err = v.integrity.StillDamaged(ctx) // samples would rarely hit what the scrub has found
	}
	if errors.Is(err, volumelog.ErrBadCopy) || errors.Is(err, volumelog.ErrDiverged) || errors.Is(err, ErrBucketDamaged) {
		return RestoreTrial{}, fmt.Errorf("%w: %w", ErrNotRestorable, err)
	} else if err != nil {
		return RestoreTrial{}, err
	}
	result := RestoreTrial{Sampled: len(trial.Samples), AcceptedLoss: trial.AcceptedLoss}
	wait := work.Timeout{Parent: ctx, Limit: trialSiteWait}
	defer wait.Stop()
	for _, s := range trial.Samples {
		own, known := v.sectorAt(&wait, s.Entry, trial.LSN)
		if !known {
			continue
		}
		if result.Compared++; !bytes.Equal(own, s.Data) {
			return RestoreTrial{}, fmt.Errorf("%w: at LSN %d, the sector at byte %d differs from the site's", ErrNotRestorable, trial.LSN, s.Offset)
		}
	}
	return result, ctx.Err()
}

// sectorAt returns this node's version of a sample as of an LSN, unless it is unreadable or may have
// changed since. Zeros are nil.
func (v *Volume) sectorAt(wait *work.Timeout, sample volumelog.Entry, lsn uint64) (data []byte, known bool) {
	if v.serving() != nil {
		return nil, false
	}
	var found []extent.Extent
	reached := v.home.At().LSN
	done, err := v.home.TryLookup(wait, func() (err error) {
		found, err = v.home.LookupWithin(wait, sample.Offset/sectorBytes, 1, nil)
		return err
	})
	if !done || err != nil {
		return nil, false
	}
	unchanged := reached == lsn && v.Uploaded().LSN == lsn
	if len(found) == 0 || found[0].Kind == extent.Zero {
		return nil, unchanged
	}
	own := home.EntryOf(found[0])
	if sameWrite := own.LSN != 0 && own.LSN == sample.LSN || own == sample; !unchanged && !sameWrite {
		return nil, false
	}
	data = make([]byte, home.PayloadOf(&found[0]))
	_, pieces, err := v.tier.Peek(wait.Context(), found, data, func(volumelog.Position) {})
	return data[:sectorBytes], err == nil && pieces[0].Found
}
