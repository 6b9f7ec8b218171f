package volume

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/isergate/isergate/objectstore/volumelog"
)

// How long a deletion waits for each of the two steps that record it in the bucket. A deletion with
// --lost is often the answer to an outage.
const (
	recordTimeout     = 30 * time.Second
	lostRecordTimeout = 3 * time.Second
)

// prepareRecord returns a function that records the deletion in the bucket, so that "bucket purge"
// can tell the volume from one in use. The epoch is read before the volume is unlisted, because
// another node may restore it right afterwards. The record is stored only after that, because until
// then the deletion can fail. A missing record is safe: it makes the purge ask for --force.
func (v *Volume) prepareRecord(d *deletion) (record func() (note string)) {
	timeout := recordTimeout
	if d.request.Lost {
		timeout = lostRecordTimeout
	}
	ctx, cancel := context.WithTimeout(d.ctx, timeout)
	defer cancel()
	var prepared *volumelog.Deletion
	bucket, err := v.set.opt.Buckets.Open(ctx, v.Entry().Bucket)
	if err == nil {
		prepared, err = volumelog.PrepareDeletion(ctx, bucket, v.ID, v.claim())
	}
	return func() string {
		if prepared != nil {
			ctx, cancel := context.WithTimeout(v.set.ctx, timeout)
			defer cancel()
			err = prepared.Put(ctx, bucket)
		}
		if err == nil || errors.Is(err, volumelog.ErrNotOwner) || errors.Is(err, volumelog.ErrPurged) {
			return ""
		}
		return fmt.Sprintf("; the deletion is not recorded in the bucket, so \"isergate bucket purge\" will need --force: %v", err)
	}
}
