package calls

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/uuid"
	"google.golang.org/grpc/codes"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/initiator"
)

func (r *rig) createGroup(name string, volumes ...string) (*csi.VolumeGroupSnapshot, error) {
	reply, err := csi.NewGroupControllerClient(r.controller.conn).CreateVolumeGroupSnapshot(r.Context(),
		&csi.CreateVolumeGroupSnapshotRequest{Name: name, SourceVolumeIds: volumes})
	return reply.GetGroupSnapshot(), err
}

func (r *rig) getGroup(id string, snapshots ...string) (*csi.VolumeGroupSnapshot, error) {
	reply, err := csi.NewGroupControllerClient(r.controller.conn).GetVolumeGroupSnapshot(r.Context(),
		&csi.GetVolumeGroupSnapshotRequest{GroupSnapshotId: id, SnapshotIds: snapshots})
	return reply.GetGroupSnapshot(), err
}

func (r *rig) deleteGroup(id string, snapshots ...string) error {
	return errorOf(csi.NewGroupControllerClient(r.controller.conn).DeleteVolumeGroupSnapshot(r.Context(),
		&csi.DeleteVolumeGroupSnapshotRequest{GroupSnapshotId: id, SnapshotIds: snapshots}))
}

// group takes a group snapshot, waits until it is ready, and returns its members in the volumes' order.
func (r *rig) group(name string, volumes ...string) (id string, snapshots []string) {
	r.Helper()
	var g *csi.VolumeGroupSnapshot
	r.until("the group snapshot is ready", func() bool {
		r.retry(func() (err error) { g, err = r.createGroup(name, volumes...); return err })
		return g.GetReadyToUse()
	})
	snapshots, moments := make([]string, len(volumes)), map[string]bool{}
	for _, s := range g.GetSnapshots() {
		stored, err := r.gateway.Snapshot(r.Context(), s.SourceVolumeId, snapshotUUID(s.SnapshotId))
		if err != nil || !stored.Retain || stored.Level != "object" || s.GroupSnapshotId != g.GroupSnapshotId {
			r.Fatalf("member %v is %+v, %v", s, stored, err)
		}
		snapshots[slices.Index(volumes, s.SourceVolumeId)], moments[stored.Group] = s.SnapshotId, true
	}
	if slices.Contains(snapshots, "") || len(moments) != 1 || len(volumes) > 1 && moments[""] || g.CreationTime == nil {
		r.Fatalf("the group is %v, taken as %v", g, moments)
	}
	return g.GroupSnapshotId, snapshots
}

func snapshotUUID(id string) string {
	_, snapshot, _ := strings.Cut(id, "@")
	return snapshot
}

// spread creates volumes. In a cluster, each gets another owner.
func (r *rig) spread(n int) (ids []string) {
	r.Helper()
	nodes := r.nodes()
	for i := range n {
		ids = append(ids, r.create(request(fmt.Sprint("disk", i), mib, block(single))))
		if node := nodes[i%len(nodes)]; len(nodes) > 1 {
			s, err := node.Status(r.Context())
			check(r.T, err)
			check(r.T, node.MoveVolume(r.Context(), ids[i], api.MoveVolume{Node: s.Node}))
		}
	}
	return ids
}

func (r *rig) hasSnapshots(want int) {
	r.Helper()
	if all, err := r.gateway.ListSnapshots(r.Context(), api.SnapshotFilter{}); err != nil || len(all) != want {
		r.Fatalf("want %d snapshots, got %+v, %v", want, all, err)
	}
}

func TestControllerGroupSnapshot(t *testing.T) {
	r, random := newRig(t), rand.NewChaCha8([32]byte{2})
	volumes := r.spread(3)
	a, b, c := volumes[0], volumes[1], volumes[2]
	contents := [][]byte{make([]byte, mib), make([]byte, mib)}
	r.scribble(a, contents[0], 6, random)
	r.scribble(b, contents[1], 6, random)
	id, members := r.group("nightly", a, b)
	r.scribble(b, make([]byte, mib), 6, random)
	lone := r.snapshot("nightly", a) // the names of groups and snapshots do not collide

	foreign, err := r.nodes()[0].CreateVolume(t.Context(), api.CreateVolume{Name: "foreign", SizeBytes: mib})
	check(t, err)
	r.fails(codes.NotFound, "", errorOf(r.createGroup("x", a, foreign.UUID)))
	check(t, r.nodes()[0].DeleteVolume(t.Context(), foreign.UUID, api.DeleteVolume{Purge: true}))
	r.fails(codes.NotFound, "", errorOf(r.createGroup("x", a, uuid.NewString())))
	r.fails(codes.NotFound, "", errorOf(r.createGroup("x", a, "k8s-disk1")))
	r.fails(codes.InvalidArgument, "twice", errorOf(r.createGroup("x", a, b, a)))
	r.fails(codes.InvalidArgument, "1 to 64", errorOf(r.createGroup("x")))
	r.fails(codes.InvalidArgument, "1 to 64", errorOf(r.createGroup("x", make([]string, 65)...)))
	for _, other := range [][]string{{a}, {c}, {a, c}, {a, b, c}} {
		r.fails(codes.AlreadyExists, id, errorOf(r.createGroup("nightly", other...)))
	}
	for _, wrong := range [][]string{nil, members[:1], {members[0], members[1], lone}} {
		r.fails(codes.InvalidArgument, "member", errorOf(r.getGroup(id, wrong...)))
		r.fails(codes.InvalidArgument, "member", r.deleteGroup(id, wrong...))
	}
	r.fails(codes.InvalidArgument, "not a member", r.deleteGroup("other", members...))
	r.fails(codes.InvalidArgument, "delete the group", r.deleteSnapshot(members[0]))
	for i, volume := range volumes[:2] {
		name := volume + "@" + snapshotUUID(members[i])
		check(t, errorOf(r.gateway.AttachVolume(t.Context(), name, otherNode, api.AttachVolume{ReadOnly: true})))
		r.fails(codes.FailedPrecondition, "in use", r.deleteGroup(id, members...))
		check(t, errorOf(r.gateway.DetachVolume(t.Context(), name, otherNode)))
	}
	r.hasSnapshots(3)

	// The snapshotter asks for each member until it is ready.
	for request, want := range map[*csi.ListSnapshotsRequest][]string{
		{}: {"", id, id}, {SourceVolumeId: b}: {id}, {SnapshotId: members[0]}: {id}, {SnapshotId: lone}: {""},
	} {
		reply, err := r.controller.ListSnapshots(t.Context(), request)
		var groups []string
		for _, e := range reply.GetEntries() {
			groups = append(groups, e.Snapshot.GroupSnapshotId)
		}
		if slices.Sort(groups); err != nil || !slices.Equal(groups, want) {
			t.Errorf("ListSnapshots(%v) has the groups %q, %v, want %q", request, groups, err, want)
		}
	}

	// The group outlives its volumes.
	for _, volume := range volumes[:2] {
		r.retry(func() error { return r.delete(volume) })
	}
	if again, reversed := r.group("nightly", b, a); again != id || reversed[0] != members[1] || reversed[1] != members[0] {
		t.Errorf("a late retry returns %s with %v instead of %s with %v", again, reversed, id, members)
	}
	if g, err := r.getGroup(id, members...); err != nil || !g.ReadyToUse || len(g.Snapshots) != 2 {
		t.Errorf("the group is %v, %v", g, err)
	}
	r.fails(codes.NotFound, "", errorOf(r.createGroup("x", a, c)))
	restored := []string{c}
	for i, member := range members {
		restored = append(restored, r.create(fromSnapshot(request(fmt.Sprint("restored", i), mib, block(single)), member)))
	}
	for range 2 {
		r.retry(func() error { return r.deleteGroup(id, members...) })
	}
	r.fails(codes.NotFound, id, errorOf(r.getGroup(id, members...)))
	for i, want := range contents {
		r.open(restored[1+i], func(lun *initiator.LUN) {
			got := make([]byte, mib)
			if err := lun.Read(t.Context(), 0, got); err != nil || !bytes.Equal(got, want) {
				t.Errorf("member %d is restored with other data: %v", i, err)
			}
		})
	}
	r.hasSnapshots(1)
	r.retry(func() error { return r.deleteSnapshot(lone) })
	r.finish(restored...)
}

// Each case begins with what a failing gateway, or an operator, leaves behind.
func TestControllerGroupSnapshotRecovery(t *testing.T) {
	r := newRig(t)
	volumes := r.spread(3)
	take := func(name string, volumes ...string) []api.Snapshot {
		taken, err := r.gateway.CreateGroupSnapshot(t.Context(), api.CreateGroupSnapshot{Name: name, Volumes: volumes})
		check(t, err)
		return taken
	}
	remove := func(id string, members []string) {
		t.Helper()
		r.retry(func() error { return r.deleteGroup(id, members...) })
		r.hasSnapshots(0)
	}

	// All members were taken, and one was labelled.
	taken := take("csi-whole", volumes...)
	check(t, errorOf(r.gateway.ChangeSnapshot(t.Context(), volumes[0], taken[0].UUID, api.ChangeSnapshot{Set: api.Labels{"csi.group": "csi-whole"}})))
	id, members := r.group("whole", volumes...)
	if members[2] != taken[2].Cursor() {
		t.Errorf("the group was taken again: %v", members)
	}
	remove(id, members)

	// Only some members were taken.
	taken = take("csi-part", volumes[:2]...)
	id, members = r.group("part", volumes...)
	if r.hasSnapshots(3); members[0] == taken[0].Cursor() {
		t.Errorf("the group has a member of the interrupted attempt: %v", members)
	}

	// An operator deletes a member. It must not be replaced by a snapshot of another moment.
	check(t, r.gateway.DeleteSnapshot(t.Context(), volumes[1], snapshotUUID(members[1])))
	r.fails(codes.AlreadyExists, "lost a member", errorOf(r.createGroup("part", volumes...)))
	r.fails(codes.NotFound, "2 of the 3", errorOf(r.getGroup(id, members...)))
	r.hasSnapshots(2)
	remove(id, members)

	// An operator's own snapshot has the name.
	take("csi-mine", volumes[0])
	r.fails(codes.AlreadyExists, "outside the group", errorOf(r.createGroup("mine", volumes...)))
	r.hasSnapshots(1)
	check(t, r.gateway.DeleteSnapshot(t.Context(), volumes[0], "csi-mine"))

	remove(r.group("a group of one, with a name that the gateway would refuse", volumes[0]))
	r.finish(volumes...)
}
