package fair

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestMutexServesWaitersInOrderWhileTimePasses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var m Mutex
		var holders sync.WaitGroup
		began := time.Now()
		for i := range time.Duration(5) {
			holders.Go(func() {
				m.Lock()
				defer m.Unlock()
				if waited := time.Since(began); waited != i*time.Second || m.TryLock() {
					t.Errorf("holder %d got the lock after %s, or shares it", i, waited)
				}
				time.Sleep(time.Second)
			})
			synctest.Wait()
		}
		holders.Wait()
		if !m.TryLock() || m.TryLock() {
			t.Error("a free lock must be taken exactly once")
		}
	})
}
