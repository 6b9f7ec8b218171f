package gateway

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
	onEachPlatformIfLong(t, func(p *platform) {
		ctx := p.Context()
		token := p.scopedToken(api.Scope{Prefix: "k-", QuotaBytes: 3 * mib})
		p.ok(errorOf(p.first.CreateVolume(ctx, api.CreateVolume{Name: "k-old", SizeBytes: 2 * mib})))
		p.ok(p.first.DeleteVolume(ctx, "k-old", purgeAfter(week)))
		p.ok(errorOf(p.first.CreateVolume(ctx, api.CreateVolume{Name: "k-a", SizeBytes: 2 * mib})))
		small := p.create("k-small")
		p.ok(errorOf(p.first.CreateSnapshot(ctx, small.Name, api.CreateSnapshot{Name: "s"})))
		for _, r := range []request{
			{"POST", "", api.CreateVolume{Name: "k-a", SizeBytes: 2 * mib}, away},
			{"POST", "/" + small.UUID + "/clone", api.CloneVolume{Snapshot: "s", Name: "k-a"}, away},
			{"POST", "/k-old/undelete", api.UndeleteVolume{As: "k-a"}, away},
			{"PATCH", "/" + small.UUID, api.ChangeVolume{SizeBytes: new(int64(2 * mib))}, []string{"k-small", "k-moved", "k-a", "k-small"}},
		} {
			rename := func(from, to string) { p.ok(errorOf(p.first.RenameVolume(ctx, from, api.RenameVolume{Name: to}))) }
			for range 8 {
				var racing sync.WaitGroup
				for i := range 8 {
					racing.Go(func() { callRemote(p.nodes[i%len(p.nodes)], token, r.method, "/v1/volumes"+r.path, r.body) })
				}
				for i := 0; i < len(r.renames); i += 2 {
					_, _ = p.first.RenameVolume(ctx, r.renames[i], api.RenameVolume{Name: r.renames[i+1]}) // the name may be reserved
				}
				racing.Wait()
				p.ok(p.nodes[0].Refresh(ctx))
				state := p.nodes[0].catalog.State()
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
	onEachPlatform(t, func(p *platform) {
		token := p.scopedToken(api.Scope{Prefix: "k-", QuotaBytes: 3 << 20})
		var created atomic.Int32
		var racing sync.WaitGroup
		for i := range 9 {
			racing.Go(func() {
				w := callRemote(p.nodes[i%len(p.nodes)], token, "POST", "/v1/volumes", api.CreateVolume{Name: fmt.Sprint("k-", i), SizeBytes: 1 << 20})
				if w.Code == 200 {
					created.Add(1)
				} else if !strings.Contains(w.Body.String(), string(api.ReasonQuotaExceeded)) {
					p.Error(w.Body)
				}
			})
		}
		racing.Wait()
		p.ok(p.nodes[0].Refresh(p.Context()))
		if s := p.nodes[0].catalog.State(); created.Load() != 3 || len(s.Volumes) != 3 || len(s.QuotaClaims) > 0 {
			p.Errorf("%d created, %d listed, claims %v", created.Load(), len(s.Volumes), s.QuotaClaims)
		}

		// The volume's owner checks these, whichever node receives them.
		name := p.nodes[0].catalog.State().Volumes[0].Name
		for _, n := range p.nodes {
			c := p.remote(token, n)
			p.fails(api.ReasonQuotaExceeded, errorOf(c.CloneVolume(p.Context(), name, api.CloneVolume{Name: "k-clone"})))
			p.fails(api.ReasonQuotaExceeded, errorOf(c.ChangeVolume(p.Context(), name, api.ChangeVolume{SizeBytes: new(int64(2 << 20))})))
		}
	})
}

func TestClaimsOfACrashedNode(t *testing.T) {
	t.Parallel()
	p := newPlatform(t, startNode(t, testConfig(t)))
	c := p.remote(p.scopedToken(api.Scope{Prefix: "k-", QuotaBytes: 2 << 20}), p.nodes...)
	p.ok(errorOf(p.nodes[0].catalog.Update(func(s *catalog.State) error {
		s.QuotaClaims = []catalog.QuotaClaim{
			{ID: uuid.New(), For: uuid.New(), Volume: "k-retried", Bytes: 1 << 20, Expires: time.Now().Add(time.Hour)},
			{ID: uuid.New(), For: uuid.New(), Volume: "k-expired", Bytes: 1 << 20, Expires: time.Now()},
			{ID: uuid.New(), For: uuid.New(), Volume: "k-wrong-clock", Bytes: 1 << 20, Expires: time.Now().AddDate(1, 0, 0)},
		}
		return nil
	})))
	create := func(name string, size int64) error {
		return errorOf(c.CreateVolume(t.Context(), api.CreateVolume{Name: name, SizeBytes: size}))
	}
	p.fails(api.ReasonQuotaExceeded, create("k-other", 2<<20))
	p.fails(api.ReasonInProgress, create("k-retried", 2<<20))
	p.ok(create("k-retried", 1<<20))
}
