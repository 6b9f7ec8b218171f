package volumelog

import (
	"context"
	"errors"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
)

const magicDisk = "ISERGDSK"

// Disk is what a restore must know before it presents a volume to hosts. It is independent of the
// owner's epoch. Records are stored at disk/1/REVISION, and the last one counts.
type Disk struct {
	// Identity replaces the volume's UUID as the source of its NAA and serial number.
	Identity uuid.UUID `json:"identity,omitzero"`
	// Incomplete marks an import that has not finished.
	Incomplete bool `json:"incomplete,omitempty"`
}

func diskPrefix(id uuid.UUID) string { return volumePrefix(id) + "disk/" }

// PutDisk stores a new revision of a volume's Disk.
func PutDisk(ctx context.Context, b objectstore.Bucket, id uuid.UUID, d Disk) error {
	b = steady(b)
	body, err := encodeRecord(magicDisk, d)
	if err != nil {
		return err
	}
	all, err := listPositions(ctx, b, diskPrefix(id), "", "")
	if err != nil {
		return err
	}
	p := Position{Epoch: 1}
	if len(all) > 0 {
		p = all[len(all)-1]
	}
	for {
		p.Seq++
		if err := putOnce(ctx, b, diskPrefix(id)+p.path(), body); !errors.Is(err, errTaken) {
			return err
		}
	}
}

// ReadDisk returns the newest Disk of a volume. Most volumes have none, and get the zero value.
func ReadDisk(ctx context.Context, b objectstore.Bucket, id uuid.UUID) (d Disk, err error) {
	b = steady(b)
	all, err := listPositions(ctx, b, diskPrefix(id), "", "")
	if err == nil && len(all) > 0 {
		err = readRecord(ctx, b, diskPrefix(id)+all[len(all)-1].path(), magicDisk, &d)
	}
	return d, err
}
