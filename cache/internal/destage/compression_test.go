package destage_test

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/cache/internal/destage"
	"github.com/isergate/isergate/cache/internal/parttest"
	"github.com/isergate/isergate/objectstore"
)

func TestCompressionIsSkippedOnlyWhileItLimitsWriters(t *testing.T) {
	const size, fast, slow = 1 << 20, time.Microsecond, time.Second
	data := append(bytes.Repeat([]byte("text"), size/8), make([]byte, size/2)...)
	for _, c := range []struct {
		name             string
		backlog, retry   bool
		put              time.Duration
		objects, skipped int
	}{
		{"no backlog", false, false, fast, 3, 0},
		{"slow link", true, false, slow, 3, 0},
		{"slow builders", true, false, fast, 34, 32}, // the first and the 33rd are measured
		{"a retry keeps the choice", true, true, fast, 2, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			bucket := parttest.NewBucket()
			v := parttest.New(t, parttest.Config{Bucket: bucket, ObjectBytes: size})
			v.Destage.ChangeSettings(func(s *destage.Settings) { s.Compress = true })
			v.Must(v.Destage.AwaitSettings(t.Context()))
			v.Destage.AssumeCompression(100e6)
			v.Backlog.Store(c.backlog)
			skipped := 0
			for i := range c.objects {
				before := bucket.Puts.Load()
				bucket.OnPut(func(n int64) (time.Duration, error) {
					if c.retry && i > 0 && n <= before+2 {
						v.Backlog.Store(false)
						return 0, objectstore.ErrTransient
					}
					return c.put, nil
				})
				v.WriteData(0, data)
				v.Upload()
				info, err := bucket.Head(t.Context(), v.KeyAt(0))
				if v.Must(err); info.Size >= size {
					t.Errorf("%s: zeros were stored", c.name)
				} else if info.Size >= size/2 {
					skipped++
				}
			}
			if v.Must(v.Read(0, size/2)); skipped != c.skipped {
				t.Errorf("%s: %d of %d objects are uncompressed, want %d", c.name, skipped, c.objects, c.skipped)
			}
		})
	}
}
