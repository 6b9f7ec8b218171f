package modeltest

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/isergate/isergate/cache"
)

const (
	// The test uses a few blocks on either side of the boundary between two pages of the map.
	blocks    = 48
	pageBytes = 4 << 20

	marker  = "PLAINTXT"
	garbage = -1
)

// image holds a stamp for each block, from which its bytes follow. Stamp 0 is zeros.
type image [blocks]int

// state is the model of a volume at one time. Its map is never changed in place.
type state struct {
	image     image
	snapshots map[string]image
}

func (s state) names() []string { return slices.Sorted(maps.Keys(s.snapshots)) }

// version is a state that began at an LSN in [earliest, latest]. The engine's own records take
// LSNs too, so the test does not always know which.
type version struct {
	state
	earliest, latest cache.LSN
}

// volume is the model of a volume, and its copies on the nodes.
type volume struct {
	state
	history []version
	stored  cache.LSN // the highest object watermark that an owner reported

	lineage    []version // like history, but it reaches back beyond restores
	moments    []moment  // that the volume's history must hold
	uploadedAt time.Time // when nothing was last seen dirty
	misdated   cache.LSN // records up to here may have a wrong time

	follower           *cache.Follower // on the standby
	followed, mirrored cache.LSN       // the highest watermarks that the standby and the mirror have shown

	config cache.VolumeConfig
	parent *volume
	levels map[string]int32 // the format level at which each snapshot was taken
	group  *group           // nil without a cluster
	owner  int
	copies [2]*volumeCopy
}

type volumeCopy struct {
	*cache.Volume
	member     *member // nil without a cluster
	superseded bool    // by a restore on the other node
}

func (c *volumeCopy) leave() {
	if c != nil && c.member != nil {
		c.member.close()
	}
}

func (v *volume) served() *volumeCopy { return v.copies[v.owner] }

// changed records the present state, which began after the given LSN.
func (v *volume) changed(after cache.LSN) {
	v.history = append(v.history, version{v.state, after + 1, v.served().LastLSN()})
	v.lineage = append(v.lineage, v.history[len(v.history)-1])
}

// restoredTo records that the volume continues from lsn, with its present state.
func (v *volume) restoredTo(lsn cache.LSN) {
	v.history = []version{{state: v.state}}
	v.lineage = slices.DeleteFunc(v.lineage, func(x version) bool { return x.earliest > lsn })
	for i := range v.lineage {
		v.lineage[i].latest = min(v.lineage[i].latest, lsn+1)
	}
	v.lineage = append(v.lineage, version{v.state, lsn, lsn})
}

// versionsAt returns the versions that may have been current at lsn.
func versionsAt(all []version, lsn cache.LSN) (found []version) {
	for i, x := range all {
		if x.earliest <= lsn && (i+1 == len(all) || lsn < all[i+1].latest) {
			found = append(found, x)
		}
	}
	return found
}

// checkHistory fails unless the volume had the observed state at lsn.
func (w *world) checkHistory(v *volume, source string, lsn cache.LSN, got state) {
	if lsn < v.stored {
		w.fatalf("%s of %s ends at LSN %d, below the object watermark %d", source, v.config.Name, lsn, v.stored)
	}
	var want version
	for _, want = range versionsAt(v.history, lsn) {
		if want.image == got.image && maps.Equal(want.snapshots, got.snapshots) {
			return
		}
	}
	w.fatalf("%s of %s differs from the model at LSN %d:\n got %v\nwant %v", source, v.config.Name, lsn, got, want.state)
}

func (w *world) offset(block int) int64 { return pageBytes + int64(block-blocks/2)*w.blockSize }

// newStamp makes the content of a block. Half of them are compressible.
func (w *world) newStamp() int {
	stamp, b := len(w.contents), make([]byte, w.blockSize)
	if rng := rand.NewPCG(uint64(stamp), 0); stamp/16%2 == 0 {
		for i := 0; i < len(b); i += 8 {
			binary.LittleEndian.PutUint64(b[i:], rng.Uint64())
		}
	}
	binary.LittleEndian.PutUint32(b, uint32(stamp))
	copy(b[4:], marker)
	w.contents = append(w.contents, b)
	return stamp
}

func (w *world) stampOf(b []byte) int {
	if stamp := int(binary.LittleEndian.Uint32(b)); stamp < len(w.contents) && bytes.Equal(b[:w.blockSize], w.contents[stamp]) {
		return stamp
	}
	return garbage
}

func scatter(into [][]byte, data []byte) {
	for _, b := range into {
		data = data[copy(b, data):]
	}
}

func (w *world) tryRead(ctx context.Context, v *cache.Volume) (got image, err error) {
	b, err := v.Read(ctx, w.offset(0), blocks*w.blockSize)
	if err != nil {
		return got, err
	}
	defer b.Release()
	data := bytes.Join(b.Buffers(), nil)
	for i := range got {
		got[i] = w.stampOf(data[int64(i)*w.blockSize:])
	}
	return got, nil
}

func (w *world) read(v *cache.Volume) (got image) {
	w.retry("read", func() (err error) {
		got, err = w.tryRead(w.ctx, v)
		return err
	})
	return got
}

func (w *world) compare(what string, got, want image) {
	if got != want {
		w.fatalf("%s differs from the model:\n got %v\nwant %v", what, got, want)
	}
}

// newVolume returns the model of a volume that no node has yet.
func (w *world) newVolume(owner int, content image) *volume {
	w.names++
	v := &volume{state: state{image: content}, owner: owner, levels: map[string]int32{}, config: cache.VolumeConfig{
		ID: [16]byte{3: byte(w.names)}, Name: fmt.Sprintf("v%x", w.names), SizeBytes: 2 * pageBytes, BlockSize: int32(w.blockSize),
		Policy: cache.DefaultPolicy, Compress: w.rng.IntN(2) == 0, Encrypt: w.encrypt,
	}}
	v.restoredTo(0)
	return v
}

func (w *world) configAt(v *volume, node int) cache.VolumeConfig {
	c := v.config
	if c.Bucket == nil {
		c.Bucket = w.nodes[node].bucket
	} else {
		c.Bucket = w.nodes[node].mirrors.Tap(c.Bucket)
	}
	return c
}

// adopt serves a volume that was just created, restored or cloned on its owner.
func (w *world) adopt(v *volume, opened *cache.Volume) {
	v.copies[v.owner] = &volumeCopy{Volume: opened}
	w.listed.Store(v.config.ID, nil)
	if !w.clustered {
		return
	}
	epoch, err := w.nodes[v.owner].Detach(w.ctx, v.config.ID)
	w.must("detach", err)
	v.group = &group{epoch: epoch, base: opened.LastLSN()}
	w.open(v, v.owner)
	w.serve(v, v.owner)
}

// open opens a node's copy of a volume.
func (w *world) open(v *volume, node int) {
	c, config := new(volumeCopy), w.configAt(v, node)
	var err error
	if w.clustered {
		config.Policy = cache.ClusterPolicy
		c.Volume, err = w.nodes[node].Replicate(w.ctx, config, func(r *cache.Replica, held cache.Held) cache.Replicator {
			c.member = v.group.join(w, r, held)
			return c.member
		})
	} else {
		c.Volume, err = w.nodes[node].Volume(w.ctx, config)
	}
	w.must("open", err)
	v.copies[node] = c
}

// serve makes a node the owner, and waits until it takes commands.
func (w *world) serve(v *volume, node int) {
	v.owner = node
	if w.clustered {
		v.served().member.takeOver()
	}
	w.retry("serve", v.served().Serving)
}

// forget removes a node's copy of a volume, if it has one.
func (w *world) forget(v *volume, node int) {
	if c := v.copies[node]; c != nil {
		c.leave()
		w.must("forget", w.nodes[node].Forget(w.ctx, v.config.ID, nil, false))
		v.copies[node] = nil
	}
}

// replica returns the member on the node that does not own v, and adds it if necessary.
func (w *world) replica(v *volume) *member {
	other := 1 - v.owner
	if c := v.copies[other]; c == nil || c.superseded {
		w.forget(v, other)
		w.open(v, other)
	}
	return v.copies[other].member
}
