package cache

import (
	"testing"
	"testing/synctest"
)

func TestSurveyReadsNoHeadersOfOwnUploads(t *testing.T) {
	for _, objects := range []int64{8, 64} {
		synctest.Test(t, func(t *testing.T) {
			r := newTierRig(t, 8<<20, func(o *Options) { o.FormatLevel, o.Collection.Manual = formatLevel5, true })
			for i := range objects {
				r.upload(i*8192, markedData(16384))
			}
			survey := func() (CollectReport, int64) {
				synctest.Wait()
				r.bucket.headers.Store(true)
				report, err := r.v.Collect(t.Context(), CollectOptions{DryRun: true})
				succeed(t, err)
				return report, r.bucket.gets.Load()
			}
			noted, gets := survey()
			r.restart(r.w)
			read, getsAfterRestart := survey()
			if gets > 2 || getsAfterRestart < objects || noted.RelocatedBytes != read.RelocatedBytes || read.RelocatedBytes == 0 {
				t.Errorf("%d objects: %d GETs for %+v; after a restart %d for %+v", objects, gets, noted, getsAfterRestart, read)
			}
		})
	}
}
