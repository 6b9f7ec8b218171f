package volumes

import (
	"cmp"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

func TestCloneOfALiveVolume(t *testing.T) {
	onEachPlatformIfLong(t, func(p *Platform) {
		ctx, again, request := p.Context(), api.Idempotent(p.Context()), api.CloneVolume{Name: "copy"}
		p.Create("v")
		p.Create("other")
		a := p.Attach("v", HostA)
		lun := p.Open(LoginOptions(a, a.Portals[0].Address), a.LUN)
		p.Ok(lun.Write(ctx, 0, Filled(1), false))
		clone, err := p.Last.CloneVolume(again, "v", request)
		p.Ok(err)
		p.Ok(lun.Write(ctx, 0, Filled(2), false))
		p.Ok(ErrorOf(p.First.ChangeVolume(ctx, "v", api.ChangeVolume{SizeBytes: new(int64(2 << 20))})))
		if same, err := p.First.CloneVolume(again, "v", request); err != nil || same.UUID != clone.UUID {
			p.Errorf("repeated: %+v, %v", same, err)
		}
		p.Fails(api.ReasonAlreadyExists, ErrorOf(p.First.CloneVolume(ctx, "v", request)))
		p.Fails(api.ReasonAlreadyExists, ErrorOf(p.First.CloneVolume(again, "other", request)))
		p.Fails(api.ReasonAlreadyExists, ErrorOf(p.First.CloneVolume(again, "v", api.CloneVolume{Name: "other"})))
		p.Holds("copy", 1)
		p.Holds("v", 2)
		if all, err := p.Last.Snapshots(ctx, "v"); err != nil || len(all) != 1 || !all[0].Deleted || !slices.Equal(all[0].Clones, []string{"copy"}) {
			p.Errorf("%+v, %v", all, err)
		}
		p.Ok(p.Last.DeleteVolume(ctx, "copy", api.DeleteVolume{Purge: true}))
		if all, err := p.Last.Snapshots(ctx, "v"); err != nil || len(all) > 0 {
			p.Errorf("left: %+v, %v", all, err)
		}
	})
}

// Everything that a driver has stored for an encrypted volume survives the move to a cluster.
func TestDriverStateSurvivesClusterInit(t *testing.T) {
	InSimulatedTime(t, func(t *testing.T) {
		ctx, c := t.Context(), NodeConfig(t)
		c.Encryption.KeyFile = t.TempDir() + "/key"
		if err := os.WriteFile(c.Encryption.KeyFile, []byte(strings.Repeat("1", 64)), 0o600); err != nil {
			t.Fatal(err)
		}
		p := NewPlatform(t, StartNode(t, c))
		scope := api.Scope{Prefix: "k-", QuotaBytes: 1 << 30}
		token := p.ScopedToken(scope)
		v, err := p.First.CreateVolume(ctx, api.CreateVolume{Name: "k-v", SizeBytes: 1 << 20, Encrypt: true})
		p.Ok(err)
		p.Fill("k-v", 1)
		p.Ok(ErrorOf(p.First.CreateSnapshot(ctx, "k-v", api.CreateSnapshot{Name: "s", Retain: true})))
		p.Ok(ErrorOf(p.First.CloneVolume(ctx, "k-v", api.CloneVolume{Name: "k-copy"})))
		p.Ok(p.First.DeleteVolume(ctx, "k-v", PurgeAfter(week)))
		before, err := p.Remote(token, p.Nodes...).AttachVolume(ctx, "k-copy", HostA, api.AttachVolume{Exclusive: true})
		p.Ok(err)

		p.Ok(p.First.InitCluster(ctx))
		StopNode(t, p.Nodes[0])
		p = NewPlatform(t, StartNode(t, c))
		Until(t, "the deleted volume is served", func() bool { return ErrorOf(p.First.Snapshot(ctx, v.UUID, "s")) == nil })
		driver := p.Remote(token, p.Nodes...)
		if who, err := driver.WhoAmI(ctx); err != nil || who.Scope != scope {
			t.Errorf("%+v, %v", who, err)
		}
		if after, err := driver.AttachVolume(ctx, "k-copy", HostA, api.AttachVolume{Exclusive: true}); err != nil || !reflect.DeepEqual(after, before) {
			t.Errorf("%+v, %v; want %+v", after, err, before)
		}
		p.Fails(api.ReasonSnapshotRetained, driver.DeleteVolume(ctx, v.UUID, api.DeleteVolume{Purge: true}))
		p.Ok(driver.DeleteSnapshot(ctx, v.UUID, "s"))
		p.EditTrash(v, expire)
		Until(t, "the parent is purged", func() bool { return p.Entry(v) == nil })
		p.Ok(ErrorOf(driver.DetachAll(ctx, "k-copy")))
		p.Holds("k-copy", 1)
	})
}

// BenchmarkCloneAndAttach provisions 100 disks from one snapshot on three nodes, eight at a time, as
// a driver with a quota does.
func BenchmarkCloneAndAttach(b *testing.B) {
	nodes, _ := StartCluster(b, 3)
	ctx := b.Context()
	token, err := nodes[0].CreateAccessToken(ctx, api.CreateAccessToken{Name: "driver", Role: api.RoleOperator, Scope: api.Scope{Prefix: "k-", QuotaBytes: 1 << 50}})
	if err != nil {
		b.Fatal(err)
	}
	call := func(i int, method, path string, body any) error {
		if w := CallRemote(nodes[i%len(nodes)], token.Secret, method, path+"?idempotent=true", body); w.Code != 200 {
			return fmt.Errorf("%s %s: %s", method, path, w.Body)
		}
		return nil
	}
	if err := cmp.Or(
		call(0, "POST", "/v1/volumes", api.CreateVolume{Name: "k-template", SizeBytes: 10 << 30}),
		call(0, "POST", "/v1/volumes/k-template/snapshots", api.CreateSnapshot{Name: "s"}),
	); err != nil {
		b.Fatal(err)
	}
	for round := 0; b.Loop(); round++ {
		var drivers errgroup.Group
		drivers.SetLimit(8)
		for i := range 100 {
			name := fmt.Sprintf("k-%d-%d", round, i)
			drivers.Go(func() error {
				if err := call(i, "POST", "/v1/volumes/k-template/clone", api.CloneVolume{Snapshot: "s", Name: name}); err != nil {
					return err
				}
				return call(i, "PUT", fmt.Sprintf("/v1/volumes/%s/attachments/%s%d", name, HostA, i%10), api.AttachVolume{Exclusive: true})
			})
		}
		if err := drivers.Wait(); err != nil {
			b.Fatal(err)
		}
	}
}
