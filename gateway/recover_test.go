package gateway

import (
	"net"
	"os"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// A volume goes on with the copy whose last write is of the newest epoch, and of that the last one, if that is known to have all that the bucket has. It is not given up for lost while a copy is further than the bucket.
func TestHeirs(t *testing.T) {
	const goesOn, restore, unclear = "", "volume delete --lost, volume restore", "would discard the replica's writes"
	a, b, lost, other := uuid.New(), uuid.New(), uuid.New(), uuid.New()
	for _, c := range []struct {
		name   string
		a, b   [2]uint64 // epoch and LSN; zero: no copy
		opened uint64    // the newest epoch in the bucket
		bucket [2]uint64
		inSync []uuid.UUID
		heir   uuid.UUID
		newest uuid.UUID
		waits  string
	}{
		{"more writes", [2]uint64{3, 10}, [2]uint64{3, 11}, 3, [2]uint64{3, 9}, []uuid.UUID{a}, b, b, goesOn},
		{"a newer epoch", [2]uint64{4, 10}, [2]uint64{3, 90}, 3, [2]uint64{3, 9}, []uuid.UUID{b}, a, a, goesOn},
		{"as much", [2]uint64{3, 10}, [2]uint64{3, 10}, 3, [2]uint64{3, 10}, []uuid.UUID{b}, a, a, goesOn},
		{"a newer owner has put nothing", [2]uint64{3, 10}, [2]uint64{3, 11}, 5, [2]uint64{3, 10}, []uuid.UUID{lost}, b, b, goesOn},
		{"an empty bucket with an owner", [2]uint64{3, 10}, [2]uint64{}, 5, [2]uint64{}, []uuid.UUID{lost}, a, a, goesOn},
		{"the bucket has more", [2]uint64{3, 10}, [2]uint64{3, 11}, 3, [2]uint64{3, 12}, []uuid.UUID{a, other, lost}, lost, b, restore},
		{"the bucket has more, of a newer owner", [2]uint64{3, 10}, [2]uint64{3, 11}, 4, [2]uint64{4, 12}, []uuid.UUID{a}, other, b, restore},
		{"a newer owner has put less", [2]uint64{7, 150}, [2]uint64{}, 8, [2]uint64{8, 110}, []uuid.UUID{a}, other, a, unclear},
		{"a newer owner has put as much", [2]uint64{7, 110}, [2]uint64{}, 8, [2]uint64{8, 110}, []uuid.UUID{a}, other, a, unclear},
		{"no copy", [2]uint64{}, [2]uint64{}, 0, [2]uint64{}, []uuid.UUID{lost, other}, lost, uuid.Nil, restore},
	} {
		config := &meta.Configuration{Volume: uuid.New(), Owner: lost}
		for _, n := range c.inSync {
			config.InSync = append(config.InSync, meta.Member{Node: n, Incarnation: uuid.New()})
		}
		remains := func(node uuid.UUID, last [2]uint64) Remains {
			r := Remains{Node: node, Journal: uuid.New(), Copies: []Copy{{Volume: uuid.New(), Epoch: 99, LSN: 99}}}
			if last[1] > 0 {
				r.Copies = append(r.Copies, Copy{Volume: config.Volume, Incarnation: uuid.New(), Promised: last[0] + 7, Epoch: last[0], LSN: last[1]})
			}
			return r
		}
		all := []Remains{remains(a, c.a), remains(b, c.b)}
		heir, shown := inherit(all, config, []uuid.UUID{other, lost}, &volumelog.VolumeInfo{Epoch: c.opened, Written: c.bucket[0], LSN: c.bucket[1]})
		if heir.Node != c.heir || heir.Incarnation == uuid.Nil || heir.Above < max(c.a[0], c.b[0], c.opened) {
			t.Errorf("%s: %+v", c.name, heir)
		}
		if shown.Node != c.newest || (shown.Waits == "") != (c.waits == "") || !strings.Contains(shown.Waits, c.waits) || shown.BucketLSN != c.bucket[1] {
			t.Errorf("%s: shown as %+v", c.name, shown)
		}
	}
}

// Behind a damaged object there may be anything: a copy that ends there is not taken for the newest.
func TestHeirOfDamagedBucket(t *testing.T) {
	v := &meta.Volume{ID: uuid.New(), Name: "v", Bucket: "file://" + t.TempDir()}
	b, err := objectstore.Open(t.Context(), v.Bucket, objectstore.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	buckets := map[string]objectstore.Bucket{v.Bucket: b}
	if there, err := stored(t.Context(), buckets, v, nil); err != nil || there.Epoch != 0 {
		t.Fatalf("an empty bucket: %+v, %v", there, err)
	}
	want := volumelog.Want{Epoch: 3, Generation: 1, Writer: volumelog.NewIdentity(uuid.New()), Attributes: volumelog.Attributes{Name: "v", SizeBytes: 1 << 20, BlockSize: 4096}}
	if _, _, err := volumelog.Attach(t.Context(), b, v.ID, want, volumelog.Replay{}); err != nil {
		t.Fatal(err)
	}
	if err := b.PutIfAbsent(t.Context(), volumelog.LogKey(v.ID, volumelog.Position{Epoch: 3, Seq: 1}), make([]byte, volumelog.HeaderBlock)); err != nil {
		t.Fatal(err)
	}
	there, err := stored(t.Context(), buckets, v, nil)
	if err != nil {
		t.Fatal(err) // the other volumes go on
	}
	left, lost := uuid.New(), uuid.New()
	all := []Remains{{Node: left, Copies: []Copy{{Volume: v.ID, Epoch: 3, LSN: 10}}}}
	heir, shown := inherit(all, &meta.Configuration{Volume: v.ID, Owner: left}, []uuid.UUID{lost}, &there)
	if heir.Node != lost || shown.Node != left || !strings.Contains(shown.Waits, "bucket is unreadable") {
		t.Errorf("%+v, shown as %+v", heir, shown)
	}
}

// Whoever repeats a recovery without the file of a node that it has chosen hears of that.
func TestAwaited(t *testing.T) {
	owner, other := &meta.Node{ID: uuid.New(), State: meta.Up}, &meta.Node{ID: uuid.New(), State: meta.Up}
	s := new(meta.State)
	c := meta.Configuration{Volume: uuid.New(), Owner: owner.ID}
	meta.Put(&s.Configurations, &c)
	if awaited(s, owner) {
		t.Error("no recovery has chosen it")
	}
	c.Recovered = true
	if !awaited(s, owner) || awaited(s, other) {
		t.Error("the owner is awaited, and nobody else")
	}
	owner.State = meta.Draining
	if awaited(s, owner) {
		t.Error("it was given up")
	}
}

func TestMayRecover(t *testing.T) {
	socket, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	var nodes []uuid.UUID
	s := new(meta.State)
	for range 4 {
		n := &meta.Node{ID: uuid.New(), State: meta.Up, Address: "127.0.0.1:1"}
		meta.Put(&s.Nodes, n)
		nodes = append(nodes, n.ID)
	}
	left := &cluster.Remains{Node: nodes[0], Term: 3, Index: 100, State: s, Voters: nodes[:3]}
	file := func(n uuid.UUID, term, index uint64) Remains { return Remains{Node: n, Term: term, Index: index} }
	for _, c := range []struct {
		name, refusal string
		others        []Remains
	}{
		{"one of three voters", "", nil},
		{"one that does not vote beside it", "", []Remains{file(nodes[3], 3, 100)}},
		{"two of three", "2 of 3 voters survive", []Remains{file(nodes[1], 2, 200)}},
		{"another one knows more", "run the recovery there", []Remains{file(nodes[3], 3, 101)}},
		{"itself", "named twice", []Remains{file(nodes[0], 3, 100)}},
		{"a stranger", "not a member of this cluster", []Remains{file(uuid.New(), 3, 100)}},
	} {
		err := mayRecover(t.Context(), left, c.others)
		if (err == nil) != (c.refusal == "") || err != nil && !strings.Contains(err.Error(), c.refusal) {
			t.Errorf("%s: %v", c.name, err)
		}
	}
	meta.Put(&s.Configurations, &meta.Configuration{Volume: uuid.New(), Recovered: true})
	if err := mayRecover(t.Context(), left, []Remains{file(nodes[1], 2, 200)}); err != nil {
		t.Errorf("a volume waits for a node since an earlier recovery: %v", err)
	}
	runs := *s.Node(nodes[1])
	runs.Address = socket.Addr().String()
	meta.Put(&s.Nodes, &runs)
	if err := mayRecover(t.Context(), left, nil); api.CodeOf(err) != api.CodeConflict || !strings.Contains(err.Error(), "is still running") {
		t.Errorf("another node listens: %v", err)
	}
}

func TestDirectoryOfAnotherUser(t *testing.T) {
	dir := t.TempDir()
	if err := ownDir(dir); err != nil {
		t.Error(err)
	}
	if os.Geteuid() != 0 {
		t.Skip("only root can give a directory away")
	}
	if err := os.Chown(dir, 12345, -1); err != nil {
		t.Fatal(err)
	}
	if err := ownDir(dir); err == nil || !strings.Contains(err.Error(), "12345") {
		t.Errorf("the directory of another user: %v", err)
	}
}

func TestOutdatedVotersAreNoMajority(t *testing.T) {
	a, b, c, nonvoter := uuid.New(), uuid.New(), uuid.New(), uuid.New()
	state := new(meta.State)
	for _, node := range []uuid.UUID{a, b, c} {
		meta.Put(&state.Leases, &meta.Lease{Node: node, Applied: 90})
	}
	for name, x := range map[string]struct {
		here  uuid.UUID
		ends  map[uuid.UUID]uint64 // of the other survivors' logs; this node's ends at 100
		votes int
	}{
		"all voters are outdated":    {nonvoter, map[uuid.UUID]uint64{a: 50, b: 50, c: 50}, 0},
		"two are outdated":           {nonvoter, map[uuid.UUID]uint64{a: 50, b: 50, c: 95}, 1},
		"they only lag":              {nonvoter, map[uuid.UUID]uint64{a: 90, b: 95, c: 95}, 3},
		"a voter has the same log":   {nonvoter, map[uuid.UUID]uint64{a: 50, b: 50, c: 100}, 3},
		"a voter has the newest log": {a, map[uuid.UUID]uint64{b: 50, nonvoter: 50}, 2},
	} {
		var others []Remains
		for node, end := range x.ends {
			others = append(others, Remains{Node: node, Term: 2, Index: end})
		}
		left := &cluster.Remains{Node: x.here, Term: 2, Index: 100, State: state, Voters: []uuid.UUID{a, b, c}}
		if got := usableVotes(left, others); got != x.votes {
			t.Errorf("%s: %d votes, want %d", name, got, x.votes)
		}
	}
}
