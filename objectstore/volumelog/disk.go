package volumelog

import (
	"context"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
)

const magicDisk = "ISERGDSK"

// Disk is what a restore must know before it presents a volume to hosts. Records are stored at
// disk/EPOCH/REVISION, and the last one counts. Each restore stores one.
type Disk struct {
	// Identity replaces the volume's UUID as the source of its NAA and serial number.
	Identity uuid.UUID `json:"identity,omitzero"`
	// Incomplete marks an import that has not finished.
	Incomplete bool `json:"incomplete,omitempty"`
}

func diskPrefix(id uuid.UUID) string { return volumePrefix(id) + "disk/" }

// PutDisk stores a new revision of a volume's Disk. The error Is ErrFenced at a former owner.
func (t Term) PutDisk(ctx context.Context, b objectstore.Bucket, id uuid.UUID, d Disk) error {
	body, err := encodeRecord(magicDisk, d)
	if err != nil {
		return err
	}
	floor := Position{Epoch: 1}
	if t.Open && t.Epoch > 1 {
		floor = Position{Epoch: t.Epoch, Seq: 1} // a Copier takes revision 1 for the start of an import
	}
	_, err = t.putRevision(ctx, steady(b), id, diskPrefix(id), floor, body)
	return err
}

// PutDisk is Term.PutDisk for a caller that knows that the volume has no newer owner.
func PutDisk(ctx context.Context, b objectstore.Bucket, id uuid.UUID, d Disk) error {
	return Term{}.PutDisk(ctx, b, id, d)
}

// ReadDisk returns the newest Disk of a volume. Most volumes have none, and get the zero value.
func ReadDisk(ctx context.Context, b objectstore.Bucket, id uuid.UUID) (d Disk, err error) {
	b = steady(b)
	all, err := listPositions(ctx, b, diskPrefix(id), "", "")
	if err == nil && len(all) > 0 {
		err = readRecord(ctx, b, diskPrefix(id)+all[len(all)-1].Path(), magicDisk, &d)
	}
	return d, err
}
