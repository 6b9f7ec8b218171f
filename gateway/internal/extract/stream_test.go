package extract_test

import (
	"bytes"
	"errors"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/diskimage"
	"github.com/isergate/isergate/gateway/internal/extract"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

// A restore from an earlier copy of the bucket gives the LSN of a write to other data.
func TestStreamAdoptsNothingFromAnotherGeneration(t *testing.T) {
	onSite(t, 1, mib, func(t *testing.T, r *rig) {
		lsn := func() uint64 { return uint64(r.engine().Status().Watermarks.Acked.LSN) }
		r.fill()
		bucket := r.Options.Bucket
		earlier := bucket.Backup()
		for range 8 {
			r.write(0, 4096)
		}
		reused := lsn()
		r.upload()
		d := r.open(latest)

		r.Wipe()
		bucket.RollBack(earlier)
		NoError(t, r.Start())
		NoError(t, ErrorOf(r.Client().RestoreVolume(t.Context(), api.RestoreVolume{From: bucket.URL, Volume: "v", Force: true})))
		for lsn() < reused {
			r.write(0, 4096)
		}
		if lsn() != reused {
			t.Fatalf("the restored volume is at LSN %d, want %d", lsn(), reused)
		}
		r.upload()
		if err := diskimage.WriteRaw(t.Context(), new(bytes.Buffer), d); !errors.Is(err, extract.ErrOvertaken) {
			t.Errorf("a stream whose history was replaced: %v", err)
		}
	})
}
