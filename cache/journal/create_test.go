package journal

import (
	"sync"
	"testing"

	"github.com/isergate/isergate/cache/vfs"
)

// When a cluster is founded, many volumes find the journal full at once.
func TestConcurrentExtends(t *testing.T) {
	j := mustOpen(t, testOptions(vfs.NewMem(), newRecorder(0)), nil)
	defer j.Close()
	var callers sync.WaitGroup
	for range 16 {
		callers.Go(func() {
			for range 300 {
				if err := j.Extend(); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	callers.Wait()
}
