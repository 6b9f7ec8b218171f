package volumelog

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
)

// A copy is extended or purged only if the source's log includes the copy's receipt.

// readReceipt returns the receipt of a volume's last owner in b, or the zero value if it had none.
// In a damaged log, the LSN is the last readable one, and the position follows the owner's last data.
func readReceipt(ctx context.Context, b objectstore.Bucket, id uuid.UUID) (end Receipt, err error) {
	h, err := (&walker{b: b, id: id}).newestOwner(ctx)
	if h == nil {
		return end, err
	}
	w := &walker{b: b, id: id}
	w.trackEnd(&end)
	if err = w.readTable(ctx); err != nil && !unreadable(err) {
		return Receipt{}, err
	}
	if w.onFence(w.pos); end.Position.Epoch < h.Epoch {
		end = Receipt{id, h.Writer, h.Generation, Position{Epoch: h.Epoch, Seq: 1}, h.LastLSN, h.Time.UTC()}
	} else if err == nil {
		return end, nil
	}
	err = eachPage(ctx, b, logPrefix(id)+epochDir(end.Position.Epoch), "", func(page []objectstore.Info) error {
		for _, o := range page {
			if role, at := roleOf(id, o.Key); role == RoleData && o.Size > HeaderBlock {
				end.Position.Seq = max(end.Position.Seq, at.Seq+1)
			}
		}
		return nil
	})
	return end, err
}

// checkPurged reports whether the purged log in b is known to have included the receipt, and returns
// ErrDiverged if it has not. writers are those of that log. A purge leaves the fences, which tell
// where each epoch has ended.
func (r Receipt) checkPurged(ctx context.Context, b objectstore.Bucket, writers ...Identity) (included bool, err error) {
	if !slices.Contains(writers, r.Writer) {
		return false, errTakenOver(&Header{Writer: r.Writer, Epoch: r.Position.Epoch})
	}
	fence, err := lastFence(ctx, b, r.Volume, r.Position.Epoch)
	if fence != nil && fence.Position().Before(r.Position) {
		return false, fmt.Errorf("%w: the copy has writes that the source's log lacks, from object %v on", ErrDiverged, fence.Position())
	}
	return fence != nil, err
}

// checkPrefix returns ErrBadCopy unless the source is known to continue the copy's last writes. In a
// listing, discarded writes look like objects that the source has collected.
func (m *Copier) checkPrefix(ctx context.Context, p *copyPlan) error {
	r, err := readReceipt(ctx, m.To, p.ID)
	if err != nil || r == (Receipt{}) {
		if unreadable(err) || errors.Is(err, ErrPurged) {
			return badCopyf("its history cannot be read: %w", err)
		}
		return err
	}
	source := &walker{b: m.From, id: p.ID, newest: p.checkpoint}
	if err = source.checkAncestor(ctx, r); errors.Is(err, ErrDiverged) {
		return badCopyf("it has writes that the source lacks: %w", err)
	} else if errors.Is(err, ErrPurged) { // since it was listed
		return p.vanish()
	}
	return err
}
