package volumes

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/diskimage"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/network/simnet"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
)

// downloadCounter counts the bytes that are read from a bucket.
type downloadCounter struct {
	objectstore.Bucket
	bytes, gets atomic.Int64
}

func (b *downloadCounter) Get(ctx context.Context, key string, limit int64) ([]byte, error) {
	body, err := b.Bucket.Get(ctx, key, limit)
	b.bytes.Add(int64(len(body)))
	b.gets.Add(1)
	return body, err
}

func (b *downloadCounter) GetRange(ctx context.Context, key string, off int64, into []byte) (int, error) {
	n, err := b.Bucket.GetRange(ctx, key, off, into)
	b.bytes.Add(int64(n))
	b.gets.Add(1)
	return n, err
}

type receiveCounter struct {
	net.Conn
	bytes *atomic.Int64
}

func (c receiveCounter) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.bytes.Add(int64(n))
	return n, err
}

// backedUpDisk is an encrypted volume v, with a model of its content.
type backedUpDisk struct {
	*SimDisk
	t      *testing.T
	site   *WorldSite
	bucket *downloadCounter
	source *rand.ChaCha8
	random *rand.Rand
	image  []byte
	text   bool // half of each sector compresses away
}

func newBackedUpDisk(w *SimWorld, nodes int, size int64) *backedUpDisk {
	t, b := w.T, w.NewBucket("first")
	d := &backedUpDisk{t: t, bucket: &downloadCounter{Bucket: b.Store}, source: rand.NewChaCha8([32]byte{}), image: make([]byte, size)}
	b.Store, d.random = d.bucket, rand.New(d.source)
	d.site = w.NewSite("a", SiteOptions{Bucket: b, Nodes: nodes, Keys: []string{strings.Repeat("1", 64)}, Configure: func(c *config.Config) {
		c.Scrub.Disabled = true // its downloads would be counted
	}})
	NoError(t, ErrorOf(d.site.Client().CreateVolume(t.Context(), api.CreateVolume{Name: "v", SizeBytes: size, Encrypt: true, Target: IQN, LUN: new(0)})))
	session, err := w.NewHost(Initiator).Login(d.site.Nodes[0], IQN)
	NoError(t, err)
	d.SimDisk, err = session.Attach(0)
	NoError(t, err)
	return d
}

func (d *backedUpDisk) change(off, n int64) {
	p := d.image[off:][:n]
	_, _ = d.source.Read(p)
	for s := range slices.Chunk(p, 512) {
		if d.text {
			copy(s, strings.Repeat("text", 64))
		}
	}
	NoError(d.t, d.Write(off, p, false))
}

// fill sets a range with WRITE SAME, and discards it if the value is 0.
func (d *backedUpDisk) fill(off int64, n int, value byte) {
	cdb := d.Cdb16(0x93, off, n)
	if value == 0 {
		cdb[1] |= 8
	}
	copy(d.image[off:], bytes.Repeat([]byte{value}, n))
	NoError(d.t, d.Command(cdb, bytes.Repeat([]byte{value}, 512), nil))
}

func (d *backedUpDisk) snapshot(name string) (content []byte) {
	NoError(d.t, ErrorOf(d.site.Client().CreateSnapshot(d.t.Context(), "v", api.CreateSnapshot{Name: name})))
	return bytes.Clone(d.image)
}

// applyChanges brings an image up to date with an incremental export.
func applyChanges(ctx context.Context, c *api.Client, image []byte, name, since string) error {
	return c.ExportChanges(ctx, name, since, func(changes diskimage.Changes) error {
		return changes.Each(ctx, func(x diskimage.Change) error {
			clear(image[x.Offset:][:x.Length])
			copy(image[x.Offset:], x.Data)
			return nil
		})
	})
}

// The volume is aged with random 4 KiB writes, so the data around each change lies in many frames. A
// night's changes are 1 % of it, and each lies in its object between two writes that are discarded
// later. So it spans two frames, and shares neither with another change.
func TestIncrementalExportDownloadsTheChange(t *testing.T) {
	for _, size := range []int64{25 << 20, 250 << 20} {
		for _, text := range []bool{false, true} {
			t.Run(fmt.Sprintf("%d MiB, compressible %t", size>>20, text), func(t *testing.T) {
				if size > 25<<20 || text {
					testtier.Long.Only(t)
				}
				RunWorld(t, 1, func(w *SimWorld) { checkIncrementalCost(w, size, text) })
			})
		}
	}
}

func checkIncrementalCost(w *SimWorld, size int64, text bool) {
	const piece = 64 << 10
	t, ctx, d := w.T, w.T.Context(), newBackedUpDisk(w, 1, size)
	n, last := d.site.Nodes[0], size-piece
	d.text = text
	for off := int64(piece); off < last; off += piece {
		d.change(off, piece)
	}
	for range size / 4096 / 4 {
		d.change(piece+d.random.Int64N((last-piece)/4096)*4096, 4096)
	}
	backup := d.snapshot("0")
	var received atomic.Int64
	operator := w.Net.NewInterface()
	client := api.NewClientOver(n.Name, func(ctx context.Context) (net.Conn, error) {
		c, err := operator.DialContext(ctx, "tcp", n.Net.Address(simnet.APIPort))
		return receiveCounter{c, &received}, err
	})
	defer client.Close()
	for night, alignment := range []int64{piece, 4096, 512} {
		pieces := size / 100 / piece
		for i := range pieces { // one in each part of the disk, so that none overlap
			off := piece + i*100*piece + d.random.Int64N(97*piece/alignment)*alignment
			d.change(off, piece)
			d.change(0, 4096+i%7*4096)
			d.change(last, piece)
			NoError(t, ErrorOf(n.Client.WaitVolume(ctx, "v", api.WaitVolume{Level: "object"})))
		}
		d.fill(0, piece, 0)
		d.fill(last, piece, 0)
		name := fmt.Sprint(night + 1)
		want := d.snapshot(name)
		NoError(t, ErrorOf(n.Client.WaitSnapshot(ctx, "v", name)))
		if night == 2 {
			NoError(t, ErrorOf(n.Client.CollectVolume(ctx, "v", api.CollectVolume{Wait: true, GraceSeconds: new(0.0)})))
		}
		d.site.Wipe() // so that neither the read cache nor the journal has the data
		NoError(t, d.site.Start())
		NoError(t, ErrorOf(n.Client.RestoreVolume(ctx, api.RestoreVolume{From: d.site.Options.Bucket.URL, Volume: "v"})))
		time.Sleep(time.Minute)

		d.bucket.bytes.Store(0)
		d.bucket.gets.Store(0)
		received.Store(0)
		NoError(t, applyChanges(ctx, client, backup, "v@"+name, fmt.Sprint(night)))
		time.Sleep(10 * time.Second) // for any read-ahead
		change, downloaded := float64(pieces*piece), float64(d.bucket.bytes.Load())
		t.Logf("aligned to %5d: %.2f times the change from the bucket in %d GETs, %.3f times to the client", alignment, downloaded/change, d.bucket.gets.Load(), float64(received.Load())/change)
		if !bytes.Equal(backup, want) {
			t.Fatal("the backup differs from the snapshot")
		}
		if downloaded > 3*change || float64(received.Load()) > 1.02*change {
			t.Error("the export costs too much")
		} else if downloaded < change/2 {
			t.Error("the cache was not cold")
		}
		NoError(t, ErrorOf(n.Client.CreateTarget(ctx, api.CreateTarget{Name: IQN})))
		NoError(t, ErrorOf(n.Client.MapLUN(ctx, IQN, api.MapLUN{Volume: "v", LUN: new(0)})))
		NoError(t, d.Session.Reconnect(n))
	}
}

func TestIncrementalExportAtEveryNode(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, ctx, d := w.T, w.T.Context(), newBackedUpDisk(w, 3, 1<<20)
		d.change(0, 256<<10)
		first := d.snapshot("first")
		d.change(4608, 512)
		d.fill(64<<10, 64<<10, 0)
		d.fill(200<<10, 300<<10, 7)
		second := d.snapshot("second")
		check := func(c *api.Client, name, since string, from, want []byte) {
			t.Helper()
			got := bytes.Clone(from)
			if err := applyChanges(ctx, c, got, name, since); err != nil || !bytes.Equal(got, want) {
				t.Errorf("%s since %s is wrong: %v", name, since, err)
			}
		}
		for _, n := range d.site.Nodes {
			check(n.Client, "v@second", "first", first, second)
		}

		// After a rollback, the changes consist of older writes.
		c := d.site.Nodes[1].Client
		NoError(t, c.UnmapLUN(ctx, IQN, 0))
		NoError(t, ErrorOf(c.RollbackVolume(ctx, "v", api.RollbackVolume{Snapshot: "first"})))
		d.snapshot("third")
		check(c, "v@third", "second", second, first)
		check(c, "v@third", "first", first, first)

		for _, bad := range []struct {
			name, since string
			code        api.Code
		}{
			{"v", "first", api.CodeInvalid}, {"v@first", "first", api.CodeInvalid}, {"v@first", "second", api.CodeInvalid},
			{"v@first", "", api.CodeInvalid}, {"v@second", "typo", api.CodeNotFound}, {"v@typo", "first", api.CodeNotFound},
		} {
			if err := applyChanges(ctx, c, nil, bad.name, bad.since); api.CodeOf(err) != bad.code {
				t.Errorf("%s since %q: %v", bad.name, bad.since, err)
			}
		}

		v, err := c.Volume(ctx, "v")
		NoError(t, err)
		d.site.Nodes[slices.IndexFunc(d.site.Nodes, func(n *SimNode) bool { return n.Gateway().Parts.Member.Raft.ID().String() == v.Owner })].Crash()
		check(d.site.Client(), "v@second", "first", first, second)
	})
}

func TestIncrementalExportIsGuardedLikeAFullOne(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, d := w.T, newBackedUpDisk(w, 1, 1<<20)
		d.snapshot("first")
		d.change(0, 4096)
		d.snapshot("second")
		const path = "/v1/volumes/v@second/image?format=incremental&since=first"
		n := d.site.Nodes[0].Gateway()
		token := func(name string, role api.Role, scope api.Scope) string {
			created, err := d.site.Client().CreateAccessToken(t.Context(), api.CreateAccessToken{Name: name, Role: role, Scope: scope})
			NoError(t, err)
			return created.Secret
		}
		operator := token("operator", api.RoleOperator, api.Scope{})
		for token, want := range map[string]int{operator: 200, token("viewer", api.RoleViewer, api.Scope{}): 403, token("scoped", api.RoleOperator, api.Scope{Prefix: "v"}): 403} {
			if reply := CallRemote(n, token, "GET", path, nil); reply.Code != want {
				t.Errorf("want %d, got %d", want, reply.Code)
			} else if want == 200 && binary.BigEndian.Uint64(reply.Body.Bytes()[16:]) != 4096 {
				t.Errorf("the stream begins with %q", reply.Body.Bytes()[:24])
			}
		}
		auditHas(t, n, func(e api.AuditEntry) bool { return e.Action == "exportImage" && e.Principal == "operator" })
		if reply := CallRemote(n, operator, "GET", "/v1/volumes/v@second/image?since=first", nil); reply.Code != 400 {
			t.Errorf("since without its format: %d", reply.Code)
		}
		operations, err := n.Operations(t.Context())
		if !slices.ContainsFunc(operations.Items, func(op api.Operation) bool { return op.Kind == "export" && op.Total == 4096 }) {
			t.Errorf("no operation has the size of the change: %+v, %v", operations, err)
		}

		request := httptest.NewRequestWithContext(t.Context(), "GET", path, nil)
		request.Header.Set("Authorization", "Bearer "+operator)
		go n.Parts.RemoteHandler().ServeHTTP(stalledReply{httptest.NewRecorder(), make(chan struct{})}, request)
		time.Sleep(5 * time.Second)
		NoError(t, d.site.Client().RevokeAccessToken(t.Context(), "operator"))
		time.Sleep(20 * time.Second)
		auditHas(t, n, func(e api.AuditEntry) bool { return e.Action == "exportImage" && e.Outcome == "access_ended" })
	})
}
