package volumes

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

// The quota is full, and each request names k-a, which is as large as the request asks for. While it
// runs, renames give that name to another volume or to none.
func TestQuotaHoldsWhileVolumesAreRenamed(t *testing.T) {
	const mib = 1 << 20
	type request struct {
		method, path string
		body         any
		renames      []string // pairs
	}
	away := []string{"k-a", "k-moved"}
	onEachPlatformIfLong(t, func(p *Platform) {
		ctx := p.Context()
		token := p.ScopedToken(api.Scope{Prefix: "k-", QuotaBytes: 3 * mib})
		p.Ok(ErrorOf(p.First.CreateVolume(ctx, api.CreateVolume{Name: "k-old", SizeBytes: 2 * mib})))
		p.Ok(p.First.DeleteVolume(ctx, "k-old", PurgeAfter(week)))
		p.Ok(ErrorOf(p.First.CreateVolume(ctx, api.CreateVolume{Name: "k-a", SizeBytes: 2 * mib})))
		small := p.Create("k-small")
		p.Ok(ErrorOf(p.First.CreateSnapshot(ctx, small.Name, api.CreateSnapshot{Name: "s"})))
		for _, r := range []request{
			{"POST", "", api.CreateVolume{Name: "k-a", SizeBytes: 2 * mib}, away},
			{"POST", "/" + small.UUID + "/clone", api.CloneVolume{Snapshot: "s", Name: "k-a"}, away},
			{"POST", "/k-old/undelete", api.UndeleteVolume{As: "k-a"}, away},
			{"PATCH", "/" + small.UUID, api.ChangeVolume{SizeBytes: new(int64(2 * mib))}, []string{"k-small", "k-moved", "k-a", "k-small"}},
		} {
			rename := func(from, to string) { p.Ok(ErrorOf(p.First.RenameVolume(ctx, from, api.RenameVolume{Name: to}))) }
			for range 8 {
				var racing sync.WaitGroup
				for i := range 8 {
					racing.Go(func() { CallRemote(p.Nodes[i%len(p.Nodes)], token, r.method, "/v1/volumes"+r.path, r.body) })
				}
				for i := 0; i < len(r.renames); i += 2 {
					_, _ = p.First.RenameVolume(ctx, r.renames[i], api.RenameVolume{Name: r.renames[i+1]}) // the name may be reserved
				}
				racing.Wait()
				p.Ok(p.Nodes[0].Refresh(ctx))
				state := p.Nodes[0].Parts.Catalog.State()
				var total int64
				for _, v := range state.Volumes {
					if !v.Trashed() {
						total += v.SizeBytes
					}
				}
				if total != 3*mib || len(state.QuotaClaims) > 0 {
					p.Fatalf("%s %s: %d MiB are provisioned, with a quota of 3; claims: %v", r.method, r.path, total/mib, state.QuotaClaims)
				}
				for i := len(r.renames) - 2; i >= 0; i -= 2 {
					if state.Volume(r.renames[i+1]) != nil {
						rename(r.renames[i+1], r.renames[i])
					}
				}
			}
		}
	})
}

func TestQuotaHoldsUnderConcurrentRequests(t *testing.T) {
	OnEachPlatform(t, func(p *Platform) {
		token := p.ScopedToken(api.Scope{Prefix: "k-", QuotaBytes: 3 << 20})
		var created atomic.Int32
		var racing sync.WaitGroup
		for i := range 9 {
			racing.Go(func() {
				w := CallRemote(p.Nodes[i%len(p.Nodes)], token, "POST", "/v1/volumes", api.CreateVolume{Name: fmt.Sprint("k-", i), SizeBytes: 1 << 20})
				if w.Code == 200 {
					created.Add(1)
				} else if !strings.Contains(w.Body.String(), string(api.ReasonQuotaExceeded)) {
					p.Error(w.Body)
				}
			})
		}
		racing.Wait()
		p.Ok(p.Nodes[0].Refresh(p.Context()))
		if s := p.Nodes[0].Parts.Catalog.State(); created.Load() != 3 || len(s.Volumes) != 3 || len(s.QuotaClaims) > 0 {
			p.Errorf("%d created, %d listed, claims %v", created.Load(), len(s.Volumes), s.QuotaClaims)
		}

		// The volume's owner checks these, whichever node receives them.
		name := p.Nodes[0].Parts.Catalog.State().Volumes[0].Name
		for _, n := range p.Nodes {
			c := p.Remote(token, n)
			p.Fails(api.ReasonQuotaExceeded, ErrorOf(c.CloneVolume(p.Context(), name, api.CloneVolume{Name: "k-clone"})))
			p.Fails(api.ReasonQuotaExceeded, ErrorOf(c.ChangeVolume(p.Context(), name, api.ChangeVolume{SizeBytes: new(int64(2 << 20))})))
		}
	})
}

func TestClaimsOfACrashedNode(t *testing.T) {
	t.Parallel()
	p := NewPlatform(t, StartNode(t, NodeConfig(t)))
	c := p.Remote(p.ScopedToken(api.Scope{Prefix: "k-", QuotaBytes: 2 << 20}), p.Nodes...)
	p.Ok(ErrorOf(p.Nodes[0].Parts.Catalog.Update(func(s *catalog.State) error {
		s.QuotaClaims = []catalog.QuotaClaim{
			{ID: uuid.New(), For: uuid.New(), Volume: "k-retried", Bytes: 1 << 20, Expires: time.Now().Add(time.Hour)},
			{ID: uuid.New(), For: uuid.New(), Volume: "k-expired", Bytes: 1 << 20, Expires: time.Now()},
			{ID: uuid.New(), For: uuid.New(), Volume: "k-wrong-clock", Bytes: 1 << 20, Expires: time.Now().AddDate(1, 0, 0)},
		}
		return nil
	})))
	create := func(name string, size int64) error {
		return ErrorOf(c.CreateVolume(t.Context(), api.CreateVolume{Name: name, SizeBytes: size}))
	}
	p.Fails(api.ReasonQuotaExceeded, create("k-other", 2<<20))
	p.Fails(api.ReasonInProgress, create("k-retried", 2<<20))
	p.Ok(create("k-retried", 1<<20))
}
