package forward

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/iser/scsi"
	"github.com/isergate/isergate/iser/scsi/scsitest"
)

// Both nodes still have a quorum, so the epoch does not end, but the owner stays out of reach.
func TestScanSurvivesTheLossOfTheOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFarm(t, 2)
		v := f.newDisk(0, 64)
		p, check := v[1].path("a"), make([]byte, 6)
		v[0].medium.Before = func(ctx context.Context, _ scsitest.Op, _ scsi.Extent) error {
			<-ctx.Done()
			return ctx.Err()
		}
		answer := make(chan status, 1)
		go func() { answer <- p.do(t.Context(), scsitest.NewData(nil, 0), check...) }()
		time.Sleep(time.Second)
		f.mu.Lock()
		f.nodes = f.nodes[1:]
		f.mu.Unlock()
		f.cut()
		select {
		case s := <-answer:
			if s.sense != "02/04/0C" {
				t.Errorf("TEST UNIT READY: %v", s)
			}
		case <-time.After(2 * time.Minute):
			t.Fatal("TEST UNIT READY hangs")
		}
		data := scsitest.NewData(nil, 8)
		s := p.do(t.Context(), data, 0x25, 0, 0, 0, 0, 0, 0, 0, 0, 0)
		if s != good || data.In[3] != 63 {
			t.Errorf("READ CAPACITY: %v, % x", s, data.In)
		}
	})
}
