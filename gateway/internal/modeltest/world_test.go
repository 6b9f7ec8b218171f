package modeltest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/gateway/internal/mirror"
	"github.com/isergate/isergate/internal/refsite"
	"github.com/isergate/isergate/internal/replay"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// timeout bounds one operation in simulated time. It is far above any injected stall.
const timeout = 3 * time.Minute

// world is the run of one seed. One goroutine drives it.
type world struct {
	t     *testing.T
	ctx   context.Context
	rng   *rand.Rand
	began time.Time

	options            cache.Options
	masterKey          volumelog.MasterKey
	blockSize          int64
	clustered, encrypt bool
	sharesHeaders      bool         // owners tell replicas of their uploads
	level              atomic.Int32 // the format level; see upgrade
	wrongClocks        bool
	skew               atomic.Int64 // of the nodes' wall clock

	mirror       *store // nil without one
	mirrorMemory int64
	mirrorProbe  time.Duration
	mirrorPoll   time.Duration
	siteMirrors  []mirror.Config // of a site's buckets
	deleteAfter  time.Duration
	listed       sync.Map   // the UUIDs of volumes
	watermarks   sync.Map   // in the mirror, by UUID
	changing     sync.Mutex // held while the mirror changes and is checked

	store    *store
	nodes    [2]*node
	standby  *node // nil without a second site
	volumes  []*volume
	gone     []*volume // purged, or abandoned while being cloned
	contents [][]byte  // by stamp
	names    int       // of volumes so far

	mu     sync.Mutex // guards the rest
	trace  []traceLine
	counts map[string]int
}

// traceLine is formatted only when needed.
type traceLine struct {
	at     time.Duration
	format string
	args   []any
}

func pick[T any](w *world, from ...T) T { return from[w.rng.IntN(len(from))] }

// newWorld starts most seeds at the newest format level, and some at each older one from oldestLevel
// on. Snapshots and encryption need level 3, so only campaigns from level 2 have plaintext seeds.
func newWorld(t *testing.T, seed uint64, oldestLevel int32, counts map[string]int) *world {
	w := &world{t: t, rng: rand.New(rand.NewPCG(seed, 1)), began: time.Now(), counts: counts}
	w.store = w.newStore(rand.New(rand.NewPCG(seed, 2)))
	w.clustered, w.encrypt = seed%4 != 0, oldestLevel > 2 || seed%3 == 0
	switch {
	case !w.encrypt && seed%3 == 2 && seed%5 != 0:
		w.level.Store(2)
	case seed%5 == 0:
		w.level.Store(max(3, oldestLevel))
	default:
		w.level.Store(newestLevel)
	}
	w.sharesHeaders = seed%2 == 1
	if seed%7 < 2 { // most objects have to be downloaded
		w.mirrorMemory = 32 << 10
	}
	w.blockSize = pick[int64](w, 512, 512, 512, 4096)
	w.contents = [][]byte{make([]byte, w.blockSize)}
	w.options = cache.Options{
		Dir: "/cache", SegmentBytes: 1 << 20, JournalBytes: 6 << 20, ArenaBytes: 2 << 20, MapMemoryBytes: 1 << 20,
		ReadCacheBytes: pick[int64](w, -1, -1, 4<<20), ReadCacheMemoryBytes: 4 << 20, DirtyBudget: 4 << 20,
		MaxObjectBytes: 128 << 10, MaxObjectAge: pick(w, time.Millisecond, 30*time.Millisecond), DestageParallel: 3,
		CheckpointObjects: pick(w, 1, 3, 8), Clock: w.clock, MasterKeys: volumelog.NewKeyRing(w.masterKey),
		Collection: cache.CollectionOptions{Grace: cache.NoGrace, MinBytes: 1, Idle: pick(w, 300*time.Millisecond, 5*time.Second)},
	}
	if seed%11 > 3 { // most maps are shared, at once or as they grow
		w.options.PrivateMapExtents = []int{1, 1, 12}[seed%11%3]
	}
	w.options.HotMemoryBytes = 128 << 10 // evicts constantly
	if seed%13 < 5 {
		w.options.Collection.Prices = priced(refsite.AWS)
	}
	w.tracef("clustered %v, encrypted %v, level %d, block size %d, read cache %d", w.clustered, w.encrypt, w.level.Load(), w.blockSize, w.options.ReadCacheBytes)
	w.start(seed, 10*timeout)
	return w
}

// start boots the nodes. The run fails if it takes longer than limit in simulated time.
func (w *world) start(seed uint64, limit time.Duration) {
	var cancel context.CancelFunc
	w.ctx, cancel = context.WithTimeout(context.Background(), limit)
	w.t.Cleanup(func() {
		defer cancel()
		w.saveTrace(seed)
		for _, n := range append(w.nodes[:], w.standby) {
			if n != nil {
				w.halt(n, false)
			}
		}
	})
	for i := range w.nodes {
		w.boot(i, vfs.NewMem(), homemap.NewMem())
	}
}

func (w *world) count(what string) { w.add(what, 1) }

func (w *world) add(what string, n int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.counts[what] += int(n)
}

func (w *world) tracef(format string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.trace = append(w.trace, traceLine{time.Since(w.began), format, args})
}

// Write adds the engines' logs to the trace.
func (w *world) Write(line []byte) (int, error) {
	w.tracef("  %s", strings.TrimSpace(string(line)))
	return len(line), nil
}

var padding = regexp.MustCompile(`volumes/|-0000-0000-0000-0{12}|\b0{6,15}|time=\S+ `)

func (w *world) saveTrace(seed uint64) {
	replay.Save(w.t, w.traceText)
	if !w.t.Failed() && os.Getenv("ISERGATE_SEED") == "" {
		return
	}
	out := w.t.Output()
	if w.t.Failed() {
		if f, err := os.CreateTemp("", fmt.Sprintf("isergate-model-%d-", seed)); err == nil {
			defer f.Close()
			w.t.Logf("trace: %s", f.Name())
			out = f
		}
	}
	fmt.Fprint(out, w.traceText())
}

func (w *world) traceText() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	out := new(strings.Builder)
	for _, l := range w.trace {
		fmt.Fprintf(out, "%.3f %s\n", l.at.Seconds(), padding.ReplaceAllString(fmt.Sprintf(l.format, l.args...), ""))
	}
	return out.String()
}

func (w *world) errorf(format string, args ...any) {
	w.tracef("FAIL: "+format, args...)
	w.t.Errorf(format, args...)
}

func (w *world) fatalf(format string, args ...any) {
	w.errorf(format, args...)
	w.t.FailNow()
}

func (w *world) must(what string, err error) {
	if err != nil {
		w.fatalf("%s: %v", what, err)
	}
}

func temporary(err error, also ...error) bool {
	also = append(also, cache.ErrBusy, cache.ErrOpening, cache.ErrStandby, objectstore.ErrTransient, objectstore.ErrUnknown)
	return slices.ContainsFunc(also, func(e error) bool { return errors.Is(err, e) })
}

// retry repeats op after temporary errors and the given ones. Any other error fails the test.
func (w *world) retry(what string, op func() error, also ...error) {
	for began := time.Now(); ; time.Sleep(time.Millisecond + time.Since(began)/4) {
		err := op()
		if time.Since(began) > timeout || !temporary(err, also...) {
			w.must(what, err)
			return
		}
	}
}

func (w *world) upTo(d time.Duration) time.Duration { return time.Duration(w.rng.Int64N(int64(d))) }
