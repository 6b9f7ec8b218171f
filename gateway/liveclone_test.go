package gateway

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
)

func TestCloneOfALiveVolume(t *testing.T) {
	onEachPlatformIfLong(t, func(p *platform) {
		ctx, again, request := p.Context(), api.Idempotent(p.Context()), api.CloneVolume{Name: "copy"}
		p.create("v")
		p.create("other")
		a := p.attach("v", hostA)
		lun := p.open(loginOptions(a, a.Portals[0].Address), a.LUN)
		p.ok(lun.Write(ctx, 0, filled(1), false))
		clone, err := p.last.CloneVolume(again, "v", request)
		p.ok(err)
		p.ok(lun.Write(ctx, 0, filled(2), false))
		p.ok(errorOf(p.first.ChangeVolume(ctx, "v", api.ChangeVolume{SizeBytes: new(int64(2 << 20))})))
		if same, err := p.first.CloneVolume(again, "v", request); err != nil || same.UUID != clone.UUID {
			p.Errorf("repeated: %+v, %v", same, err)
		}
		p.fails(api.ReasonAlreadyExists, errorOf(p.first.CloneVolume(ctx, "v", request)))
		p.fails(api.ReasonAlreadyExists, errorOf(p.first.CloneVolume(again, "other", request)))
		p.fails(api.ReasonAlreadyExists, errorOf(p.first.CloneVolume(again, "v", api.CloneVolume{Name: "other"})))
		p.holds("copy", 1)
		p.holds("v", 2)
		if all, err := p.last.Snapshots(ctx, "v"); err != nil || len(all) != 1 || !all[0].Deleted || !slices.Equal(all[0].Clones, []string{"copy"}) {
			p.Errorf("%+v, %v", all, err)
		}
		p.ok(p.last.DeleteVolume(ctx, "copy", api.DeleteVolume{Purge: true}))
		if all, err := p.last.Snapshots(ctx, "v"); err != nil || len(all) > 0 {
			p.Errorf("left: %+v, %v", all, err)
		}
	})
}

// Everything that a driver has stored for an encrypted volume survives the move to a cluster.
func TestDriverStateSurvivesClusterInit(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		ctx, c := t.Context(), testConfig(t)
		c.Encryption.KeyFile = t.TempDir() + "/key"
		if err := os.WriteFile(c.Encryption.KeyFile, []byte(strings.Repeat("1", 64)), 0o600); err != nil {
			t.Fatal(err)
		}
		p := newPlatform(t, startNode(t, c))
		scope := api.Scope{Prefix: "k-", QuotaBytes: 1 << 30}
		token := p.scopedToken(scope)
		v, err := p.first.CreateVolume(ctx, api.CreateVolume{Name: "k-v", SizeBytes: 1 << 20, Encrypt: true})
		p.ok(err)
		p.fill("k-v", 1)
		p.ok(errorOf(p.first.CreateSnapshot(ctx, "k-v", api.CreateSnapshot{Name: "s", Retain: true})))
		p.ok(errorOf(p.first.CloneVolume(ctx, "k-v", api.CloneVolume{Name: "k-copy"})))
		p.ok(p.first.DeleteVolume(ctx, "k-v", purgeAfter(week)))
		before, err := p.remote(token, p.nodes...).AttachVolume(ctx, "k-copy", hostA, api.AttachVolume{Exclusive: true})
		p.ok(err)

		p.ok(p.first.InitCluster(ctx))
		stopNode(t, p.nodes[0])
		p = newPlatform(t, startNode(t, c))
		until(t, "the deleted volume is served", func() bool { return errorOf(p.first.Snapshot(ctx, v.UUID, "s")) == nil })
		driver := p.remote(token, p.nodes...)
		if who, err := driver.WhoAmI(ctx); err != nil || who.Scope != scope {
			t.Errorf("%+v, %v", who, err)
		}
		if after, err := driver.AttachVolume(ctx, "k-copy", hostA, api.AttachVolume{Exclusive: true}); err != nil || !reflect.DeepEqual(after, before) {
			t.Errorf("%+v, %v; want %+v", after, err, before)
		}
		p.fails(api.ReasonSnapshotRetained, driver.DeleteVolume(ctx, v.UUID, api.DeleteVolume{Purge: true}))
		p.ok(driver.DeleteSnapshot(ctx, v.UUID, "s"))
		p.editTrash(v, expire)
		until(t, "the parent is purged", func() bool { return p.entry(v) == nil })
		p.ok(errorOf(driver.DetachAll(ctx, "k-copy")))
		p.holds("k-copy", 1)
	})
}

// BenchmarkCloneAndAttach provisions 100 disks from one snapshot on three nodes, eight at a time, as
// a driver with a quota does.
func BenchmarkCloneAndAttach(b *testing.B) {
	nodes, _ := startCluster(b, 3)
	ctx := b.Context()
	token, err := nodes[0].CreateAccessToken(ctx, api.CreateAccessToken{Name: "driver", Role: api.RoleOperator, Scope: api.Scope{Prefix: "k-", QuotaBytes: 1 << 50}})
	if err != nil {
		b.Fatal(err)
	}
	call := func(i int, method, path string, body any) error {
		if w := callRemote(nodes[i%len(nodes)], token.Secret, method, path+"?idempotent=true", body); w.Code != 200 {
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
				return call(i, "PUT", fmt.Sprintf("/v1/volumes/%s/attachments/%s%d", name, hostA, i%10), api.AttachVolume{Exclusive: true})
			})
		}
		if err := drivers.Wait(); err != nil {
			b.Fatal(err)
		}
	}
}
