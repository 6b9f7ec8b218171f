package volumelog

import (
	"context"
	"errors"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
)

// CopyWorkingSets gives the copy the newest intact lists of a volume's snapshots, and deletes their
// older revisions there. It includes the volume's own list if epoch is not 0, and has no successor in
// the copy. If the source has no list, it makes one request.
func (b *Pair) CopyWorkingSets(ctx context.Context, id uuid.UUID, epoch uint64) error {
	return b.copyWorkingSets(ctx, id, func() error {
		if epoch == 0 {
			return ErrFenced
		}
		return Term{Epoch: epoch, Open: true}.check(ctx, steady(b.To), id)
	})
}

// copyWorkingSets is for a volume that was copied without an error. No copy fails for lack of a hint.
func (m *Copier) copyWorkingSets(ctx context.Context, id uuid.UUID) {
	for range workingSetAttempts {
		err := (&Pair{From: m.From, To: m.To}).copyWorkingSets(ctx, id, func() error { return nil })
		if !errors.Is(err, objectstore.ErrNotFound) { // otherwise a list was replaced since the listing
			return
		}
	}
}

// copyWorkingSets skips the volume's own list if checkOwner returns ErrFenced.
func (b *Pair) copyWorkingSets(ctx context.Context, id uuid.UUID, checkOwner func() error) error {
	source, err := listWorkingSets(ctx, b.From, id)
	if err != nil || len(source) == 0 {
		return err
	}
	copied, err := listWorkingSets(ctx, b.To, id)
	if err != nil {
		return err
	}
	var failed error
	for _, k := range slices.CompactFunc(source, workingSetKey.sameList) {
		there := slices.DeleteFunc(slices.Clone(copied), func(c workingSetKey) bool { return !c.sameList(k) })
		if len(there) > 0 && there[0].revision >= k.revision {
			continue
		}
		var err error
		if k.snapshot == uuid.Nil {
			err = checkOwner()
		}
		if err == nil {
			err = b.copyWorkingSet(ctx, k, there)
		}
		if !errors.Is(err, ErrFenced) {
			failed = errors.Join(failed, err)
		}
	}
	return failed
}

// copyWorkingSet keeps the older revisions if the source's is unusable.
func (b *Pair) copyWorkingSet(ctx context.Context, k workingSetKey, older []workingSetKey) error {
	s := k.sidecar()
	object, err := steady(b.From).Get(ctx, s.key, int64(s.limit))
	if err == nil {
		_, err = s.decode(nil, object)
	}
	if unusableSidecar(err) && !errors.Is(err, objectstore.ErrNotFound) {
		return nil
	} else if err != nil {
		return err
	}
	if err := b.Put(ctx, s.key, object); err != nil {
		return err
	}
	deleteWorkingSets(ctx, b.To, older)
	return nil
}
