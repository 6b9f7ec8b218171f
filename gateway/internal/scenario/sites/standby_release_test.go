package sites

import (
	"strings"
	"sync"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/objectstore"
)

// The last step of a handover waits for the bucket, and an operator cancels the handover at another
// node. The step must not take the volume from the hosts that have it again.
func TestCancelledHandoverReleasesNoVolume(t *testing.T) {
	o := SharedKey
	o.Nodes = 3
	RunPair(t, o, func(t *testing.T, p *SitePair) {
		var once sync.Once
		waiting, resume, ended := make(chan struct{}), make(chan struct{}), make(chan error, 1)
		p.A.Link(p.Bucket).Intercept(func(op objectstore.Op, key string) error {
			if op == objectstore.OpPut && strings.Contains(key, "receipt") {
				once.Do(func() { close(waiting) })
				<-resume
			}
			return nil
		})
		go func() {
			ended <- ErrorOf(p.A.Nodes[0].Client.HandOverSite(t.Context(), api.HandOverSite{Force: true, TimeoutSeconds: 600}))
		}()
		<-waiting
		other := p.A.Nodes[1].Client
		err := ErrorOf(other.PromoteSite(t.Context(), api.PromoteSite{}))
		if err == nil {
			err = other.UnmapLUN(t.Context(), IQN, 0) // a mapping alone would keep the volume
		}
		close(resume)
		NoError(t, err)

		WantCode(t, <-ended, api.CodeConflict, "role has changed")
		NoError(t, ErrorOf(other.MapLUN(t.Context(), IQN, api.MapLUN{Volume: "v", LUN: new(0)})))
		p.Disk.MustHoldAt(p.A.Nodes[0], 'a')
		p.Store('b')
	})
}
