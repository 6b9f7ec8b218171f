package modeltest

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/objectstore"
)

// TestSpill lets a neighbour push the records of owners and replicas out of the journal.
func TestSpill(t *testing.T) {
	campaign{
		steps: slices.Concat(volumeSteps, []step{
			{"snapshot", 8, (*world).snapshot},
			{"rollback", 4, (*world).rollback},
			{"crowd out", 15, (*world).crowdOut},
		}),
		length: 10, oldestLevel: newestLevel, finish: (*world).deleteAll,
		required: []string{"spilled owner", "spilled replica", "crash", "restore"},
	}.run(t)
}

// crowdOut changes a volume while one of its nodes cannot use the bucket, and then writes more than
// that node's journal holds to another volume.
func (w *world) crowdOut(v *volume) {
	node, role := v.owner, "spilled owner"
	if w.clustered && w.rng.IntN(2) == 0 {
		node, role = 1-v.owner, "spilled replica"
	}
	w.checkOwner(v) // a rollback or a load of the map has ended
	if node != v.owner {
		w.replica(v).catchUp() // it may have to load from the bucket
	}
	began := time.Now()
	resume, err := v.copies[node].PauseUploads()
	w.must("pause", err)
	defer resume()
	if time.Since(began) >= 20*time.Second { // CommandWait
		return // an outage has held up a reload, so reads wait for resume
	}
	w.write(v)
	w.trim(v)
	if node != v.owner {
		w.replica(v).catchUp()
	}
	n, id := w.nodes[node], uuid.UUID{0: 1, 3: byte(len(w.contents)), 4: byte(len(w.contents) >> 8)}
	neighbour, err := n.Create(w.ctx, cache.VolumeConfig{
		ID: id, Name: "neighbour", SizeBytes: pageBytes, BlockSize: 512, Policy: cache.DefaultPolicy, Bucket: objectstore.NewMem(),
	})
	w.must("create the neighbour", err)
	for range w.options.JournalBytes >> 17 {
		l, err := neighbour.Reserve(w.ctx, 0, 1<<17)
		w.must("the neighbour's write", err)
		w.must("the neighbour's write", l.Commit(w.ctx, true))
	}
	w.must("forget the neighbour", n.Forget(w.ctx, id, nil, false))
	files, err := n.disk.ReadDir("/cache/journal")
	w.must("list the journal", err)
	if strings.HasPrefix(files[len(files)-1].Name, "spill-") {
		w.count(role)
	}
	w.checkOwner(v)
	if w.rng.IntN(2) == 0 {
		w.reboot(node, pick(w, reboots...))
	}
}
