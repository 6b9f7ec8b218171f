package journal

import (
	"bytes"
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/isergate/isergate/cache/vfs"
)

// greedyPool takes every segment, for a spare of the given size.
type greedyPool struct {
	fs    vfs.FS
	bytes int64
	kept  []uint64
}

func keptPath(generation uint64) string {
	return filepath.Join(testDir, fmt.Sprint(PoolPrefix, generation))
}

func (p *greedyPool) Buffered() bool { return false }

func (p *greedyPool) Exchange(generation uint64, swap func(spare, kept string) bool) {
	spare := filepath.Join(testDir, PoolPrefix+"spare")
	if vfs.WriteFile(p.fs, spare, make([]byte, p.bytes), 0o600) == nil && swap(spare, keptPath(generation)) {
		p.kept = append(p.kept, generation)
	}
}

// The power fails before each operation of an exchange in turn, or that operation fails.
func TestExchange(t *testing.T) {
	for _, c := range []struct {
		name          string
		op            vfs.Op
		file          string // the end of its name
		missing       int64  // bytes of the spare
		kept, stopped bool
	}{
		{name: "no fault", kept: true},
		{name: "truncated spare", missing: BlockSize},
		{name: "first rename", op: vfs.OpRename, file: "spare"},
		{name: "open", op: vfs.OpOpen, file: incomingSuffix},
		{name: "second rename", op: vfs.OpRename, file: "000000"},
		{name: "third rename", op: vfs.OpRename, file: incomingSuffix, kept: true, stopped: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				mem, sink := vfs.NewMem(), newRecorder(0)
				images := map[*vfs.Mem]uint64{} // with the LSN that each must replay
				cutPower := func() {
					for _, survive := range []vfs.Survival{vfs.SurviveNone, vfs.SurviveAll} {
						images[mem.CrashClone(nil, vfs.CrashOptions{Survive: survive})] = sink.syncedLSN()
					}
				}
				armed := false
				opts := testOptions(vfs.Faulty(mem, func(op vfs.Op, name string, _ int64, _ int) error {
					if !armed {
						return nil
					}
					if cutPower(); op == c.op && strings.HasSuffix(name, c.file) {
						if c.stopped {
							return syscall.EIO // a full disk is waited for
						}
						return syscall.ENOSPC
					}
					return nil
				}), sink)
				j, pool := mustOpen(t, opts, nil), &greedyPool{fs: mem, bytes: opts.SegmentBytes - c.missing}
				defer j.Close()
				j.SetPool(pool)
				write := func(key uint64) {
					if err := put(j, sink, newEntry(KindData, key, BlockSize)); (err != nil) != (armed && c.stopped) {
						t.Fatalf("write %d: %v", key, err)
					}
					synctest.Wait()
				}
				for generation := uint64(1); generation <= 4; generation++ {
					write(generation)
					armed = generation == 4
					if j.Release(generation-1) != nil || (j.Seal(t.Context()) != nil) != (armed && c.stopped) {
						t.Fatalf("generation %d: %v", generation, j.Err())
					}
				}
				synctest.Wait()
				write(5)
				cutPower()
				armed = false

				first := make([]byte, BlockSize)
				fill(1, first)
				file, _ := vfs.ReadFile(mem, keptPath(1), opts.SegmentBytes) // it may be missing
				if bytes.Contains(file, first) != c.kept || (len(pool.kept) > 0) != c.kept {
					t.Errorf("the pool has kept %v, and a file of %d bytes", pool.kept, len(file))
				}
				for image, synced := range images {
					var got []replayed
					after := mustOpen(t, testOptions(image, newRecorder(0)), collect(&got))
					if last := got[len(got)-1]; last.rec.LSN < synced || checkPayload(after, last) != nil {
						t.Errorf("replay ends with %+v, but LSN %d was synced", last, synced)
					}
					after.Close()
				}
			})
		})
	}
}
