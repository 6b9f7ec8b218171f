package homemap

import (
	"runtime"
	"testing"
	"time"

	"github.com/isergate/isergate/cache/internal/mounttest"
)

// The garbage collector, and so the whole process, runs while a commit waits for a frozen file system.
func TestFrozenFileSystemStopsOnlyCommits(t *testing.T) {
	for _, kind := range mounttest.Kinds(t) {
		t.Run(kind, func(t *testing.T) {
			point := mounttest.New(t, t.TempDir(), kind, "2G")
			s := mustOpenBadger(t, point)
			defer s.Close()
			put(t, s, volume, Record{Pages, 1, []byte("before")})
			done := make(chan error, 1)
			func() {
				defer mounttest.Freeze(t, point)()
				go func() { done <- s.Apply(volume, &Batch{Records: []Record{{Pages, 2, []byte("during")}}}) }()
				for range 10 {
					time.Sleep(30 * time.Millisecond)
					runtime.GC()
				}
				if len(done) > 0 {
					t.Error("the commit has ended on a frozen file system")
				}
			}()
			if err := <-done; err != nil {
				t.Fatal(err)
			}
			if got, _, err := s.Get(volume, Pages, 2, nil); err != nil || string(got) != "during" {
				t.Fatalf("after the thaw: %q, %v", got, err)
			}
		})
	}
}
