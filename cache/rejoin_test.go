package cache

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/internal/lineage"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

func withAbsence(t *testing.T, kind absenteeKind, sharedMap bool, test func(*testing.T, *absence)) {
	t.Run(fmt.Sprintf("%s, shared map %v", kind, sharedMap), func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { test(t, newAbsence(t, kind, sharedMap)) })
	})
}

// wantCollected checks that the log has lost the object at a position.
func (a *absence) wantCollected(p volumelog.Position) {
	a.t.Helper()
	_, err := volumelog.ReadHeader(a.t.Context(), a.owner.w.bucket, a.owner.v.id, p)
	wantErrorIs(a.t, err, objectstore.ErrNotFound)
}

// writeUnsaved has the second node cache blocks after it has last saved its map.
func (a *absence) writeUnsaved(n int) {
	succeed(a.t, a.v.home.Save(a.t.Context()))
	a.w.setFault(func(op string) error {
		if op == "apply" && a.kind != asStandby { // a segment may fill meanwhile
			return homemap.ErrNoSpace
		}
		return nil
	})
	a.pin()
	a.write(n)
	a.warm()
}

// Five of 256 blocks change, and collection deletes or moves objects.
func TestReturnAfterCollectionKeepsTheCache(t *testing.T) {
	for i, kind := range append(absenteeKinds, asReplica) {
		withAbsence(t, kind, i%2 == 1, func(t *testing.T, a *absence) {
			a.writeUnsaved(40)
			next := a.v.home.At().Position
			a.leave(a.owner.rng)
			a.overtake()
			a.owner.restart(a.owner.w)
			a.write(4)
			if report := a.owner.collect(CollectOptions{Defragment: DefragmentAll}); a.owner.v.Relocations() == 0 {
				t.Fatalf("collection has moved nothing: %+v", report)
			}
			a.wantCollected(next)
			a.comeBack()
			a.wantKept(5)
			a.leave(nil)
			a.comeBack()
			a.wantKept(5)
		})
	}
}

// A replica that is behind hears of an upload before it has all its records. No later upload follows.
func TestReplicaFollowsAnUploadWhoseRecordsComeLate(t *testing.T) {
	withAbsence(t, asReplica, false, func(t *testing.T, a *absence) {
		first := a.owner.v.homeLSN() + 1
		a.owner.write(0, blockBytes)
		a.owner.write(blockBytes, blockBytes)
		a.receive(first, 0)
		a.upload()
		a.receive(first+1, blockBytes)
		time.Sleep(time.Second)
		a.wantKept(0)
	})
}

func TestReturnAfterARebootKeepsTheCache(t *testing.T) {
	for _, kind := range absenteeKinds {
		withAbsence(t, kind, false, func(t *testing.T, a *absence) {
			a.writeUnsaved(40)
			if kind != asStandby && a.v.homeLSN()-LSN(a.v.home.Saved().LSN) != 40 {
				t.Fatal("the map was saved")
			}
			a.leave(nil)
			a.write(5)
			a.comeBack()
			a.wantKept(5)
		})
	}
}

func TestReturnWithAMapThatWasSavedEmpty(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAbsence(t, asReplica, false)
		a.leave(nil)
		a.w = newWorld()
		a.replaceOwner(objectstore.NewMem())
		a.owner.snapshot("empty")
		a.comeBack()
		a.write(100)
		time.Sleep(time.Minute)
		a.leave(a.owner.rng)
		a.overtake()
		a.owner.collect(CollectOptions{Defragment: DefragmentAll})
		a.comeBack()
		a.wantKept(absenceBlocks - 100)
	})
}

// A checkpoint records only the last terms.
func TestReturnAfterManyOwners(t *testing.T) {
	testtier.SlowUnderRace(t)
	withAbsence(t, asReplica, true, func(t *testing.T, a *absence) {
		a.leave(nil)
		a.overtake()
		for range lineage.MaxTerms + 1 {
			a.owner.restart(a.owner.w)
		}
		a.overtake()
		a.comeBack()
		a.wantKept(1)
	})
}

func TestReturnSurvivesAFailedLoad(t *testing.T) {
	withAbsence(t, asReplica, false, func(t *testing.T, a *absence) {
		a.writeUnsaved(8)
		a.leave(nil)
		a.overtake()
		succeed(t, a.boot())
		var failures atomic.Int64
		a.w.setFault(func(op string) error {
			if strings.HasPrefix(op, "get") && a.v.home.At().Loading && failures.Add(1) == 1 {
				return objectstore.ErrDenied
			}
			return nil
		})
		succeed(t, a.catchUp(t.Context()))
		if a.wantKept(1); failures.Load() == 0 {
			t.Error("no request of the load has failed")
		}
	})
}

// earlierStates are states of the volume from before the second node left.
type earlierStates struct {
	snapshot []byte // "s", 64 writes before
	setBack  func() // to that state
	loseLast func() // sets the owner back by the 32 writes after the node's saved map
}

// departures are what may happen to a volume while a node is away. Each returns the number of blocks
// that the node can prove to be still valid. Two others are overwritten in every case.
var departures = map[string]func(*absence, earlierStates) (kept int64){
	"the same history": func(*absence, earlierStates) int64 {
		return absenceBlocks - 2
	},
	"rolled back": func(a *absence, was earlierStates) int64 {
		a.owner.rollBack("s", was.snapshot)
		return absenceBlocks - 64 - 2
	},
	"moved to another bucket": func(a *absence, _ earlierStates) int64 {
		a.backUp()()
		return absenceBlocks - 2
	},
	"lost its last writes": func(a *absence, was earlierStates) int64 {
		was.loseLast()
		a.overtake()             // so that only the checkpoint tells of the new writer
		if a.kind == asStandby { // its saved map has them
			return 0
		}
		return absenceBlocks - 32 - 2
	},
	"set back": func(_ *absence, was earlierStates) int64 {
		was.setBack()
		return 0
	},
	"rebuilt from an old copy of the bucket": func(a *absence, was earlierStates) int64 {
		was.setBack()
		a.replaceOwner(a.owner.w.bucket)
		return 0
	},
	"taken over": func(a *absence, _ earlierStates) int64 {
		a.replaceOwner(a.owner.w.bucket)
		return 0
	},
	"created again": func(a *absence, _ earlierStates) int64 {
		a.replaceOwner(objectstore.NewMem())
		return 0
	},
}

// depart cuts the power of the second node, and changes the volume's history while it is away.
func (a *absence) depart(name string) (kept int64) {
	a.leave(nil)
	_ = a.owner.v.DeleteSnapshot(a.t.Context(), "s") // an earlier absence may have left it
	was := earlierStates{snapshot: a.owner.snapshot("s"), setBack: a.backUp()}
	a.comeBack()
	a.write(32)
	was.loseLast = a.backUp()
	a.writeUnsaved(32)
	at := a.v.home.At()
	a.leave(a.owner.rng)
	a.overtake()
	kept = departures[name](a, was)
	a.outrun(LSN(at.LSN), at.Position)
	return kept
}

func TestReturnToAnotherHistory(t *testing.T) {
	kinds := absenteeKinds[:1]
	if testtier.Long.On() {
		kinds = absenteeKinds
	}
	for i, name := range slices.Sorted(maps.Keys(departures)) {
		t.Run(name, func(t *testing.T) {
			for _, kind := range kinds {
				withAbsence(t, kind, i%2 == 0, func(t *testing.T, a *absence) {
					kept := a.depart(name)
					a.comeBack()
					a.wantKept(absenceBlocks - kept)
				})
			}
		})
	}
}

// TestReturnsUnderFaults lets a node miss random changes of the volume's history, and lose power at
// random steps of its returns. Its cache must never return stale data.
func TestReturnsUnderFaults(t *testing.T) {
	from, to := seeds(t, 3, 1)
	count := newTally(t)
	for seed := from; seed < to; seed++ {
		count.round()
		if !t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { returnsRun(t, seed, count) })
		}) {
			t.Errorf("run it again with ISERGATE_SEED=%d", seed)
		}
	}
}

func returnsRun(t *testing.T, seed uint64, count *tally) {
	rng := rand.New(rand.NewPCG(seed, 21))
	a := newAbsence(t, absenteeKinds[seed%3], rng.IntN(2) == 0)
	names := slices.Sorted(maps.Keys(departures))
	for range 3 {
		name := names[rng.IntN(len(names))]
		a.depart(name)
		count.fault("away: "+name, 1)
		for range rng.IntN(3) {
			if a.crashOnReturn(rng, rng.Int64N(40)) {
				count.fault("power cut during a return", 1)
			}
			a.write(rng.IntN(4))
		}
		a.comeBack()
		kept := a.cached()
		count.read(int(kept / sectorBytes))
		if kept > 0 {
			count.fault("cache kept across a checkpoint", 1)
		}
		a.warm()
		a.cached()
	}
}
