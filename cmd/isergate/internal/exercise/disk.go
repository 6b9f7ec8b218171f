package exercise

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/iser/initiator/bench"
	"github.com/isergate/isergate/iser/initiator/oracle"
	"github.com/isergate/isergate/iser/verbs"
)

const (
	block    = oracle.BlockSize
	depth    = 16 // commands in flight while rates are measured
	mixDepth = 32 // and during mixed I/O
)

var errBudget = errors.New("the limit of written bytes is too low for so many portals: raise --max-written")

// disk is what the scratch volume must hold. The benchmark writes its first half, and the oracle
// its second. Neither overlaps a write with another command.
type disk struct {
	half, limit int64 // bytes
	history     *oracle.History
	seed        maphash.Seed
	verified    atomic.Int64 // bytes of written data that reads have returned intact

	mu      sync.RWMutex      // guards the rest
	sums    map[uint64]uint64 // of each written block
	sent    int64             // bytes
	pending int               // writes that have not been acknowledged
}

func newDisk(half, limit int64) (*disk, error) {
	h, err := oracle.NewHistory(oracle.Volume(uuid.New()), rand.Uint64(), uint64(half/block))
	return &disk{half: half, limit: limit, history: h, seed: maphash.MakeSeed(), sums: map[uint64]uint64{}}, err
}

func (d *disk) written() int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.sent
}

// content returns how many bytes hold data, and whether a failed write has left any in doubt.
func (d *disk) content() (bytes int64, doubtful bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return int64(len(d.sums)) * block, d.pending > 0
}

func (d *disk) beginWrite(bytes int) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.sent+int64(bytes) > d.limit {
		return errBudget
	}
	d.sent += int64(bytes)
	d.pending++
	return nil
}

func (d *disk) endWrite(first uint64, p []byte) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for b := first; len(p) > 0; b, p = b+1, p[block:] {
		d.sums[b] = maphash.Bytes(d.seed, p[:block])
	}
	d.pending--
}

func (d *disk) check(first uint64, p []byte) error {
	d.mu.RLock()
	defer d.mu.RUnlock()
	var verified int64
	for b := first; len(p) > 0; b, p = b+1, p[block:] {
		want, written := d.sums[b]
		if written && maphash.Bytes(d.seed, p[:block]) != want || !written && [block]byte(p) != [block]byte{} {
			return fmt.Errorf("the block at byte %d differs from what was written", b*block)
		}
		if written {
			verified += block
		}
	}
	d.verified.Add(verified)
	return nil
}

// unit is the disk over one session. It counts every write and checks every read.
type unit struct {
	*initiator.LUN
	disk *disk

	mu      sync.Mutex
	slowest time.Duration // of all commands; guarded by mu
	buffers [][]byte      // from the session's memory; guarded by mu
}

// command runs f, and like a host repeats it while the volume changes its owner.
func (u *unit) command(ctx context.Context, f func(context.Context) error) error {
	start := time.Now()
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	err := retry(ctx, func() error { return f(ctx) }, notReady)
	u.mu.Lock()
	defer u.mu.Unlock()
	u.slowest = max(u.slowest, time.Since(start))
	if err != nil && time.Since(start) >= commandTimeout {
		u.Session().Kill() // the remaining commands would each wait as long
		return fmt.Errorf("a command did not complete within %v: %w", commandTimeout, err)
	}
	return err
}

func notReady(err error) bool {
	status, ok := errors.AsType[*initiator.StatusError](err)
	return ok && status.Sense.Key == initiator.KeyNotReady
}

func (u *unit) Read(ctx context.Context, lba uint64, p []byte) error {
	if err := u.command(ctx, func(ctx context.Context) error { return u.LUN.Read(ctx, lba, p) }); err != nil {
		return err
	}
	return u.disk.check(lba*uint64(u.BlockSize)/block, p)
}

func (u *unit) Write(ctx context.Context, lba uint64, p []byte, fua bool) error {
	if err := u.disk.beginWrite(len(p)); err != nil {
		return err
	}
	if err := u.command(ctx, func(ctx context.Context) error { return u.LUN.Write(ctx, lba, p, fua) }); err != nil {
		return err
	}
	u.disk.endWrite(lba*uint64(u.BlockSize)/block, p)
	return nil
}

func (u *unit) Flush(ctx context.Context) error { return u.command(ctx, u.LUN.Flush) }

// buffer returns memory that an adapter can use without a copy. It is valid until close.
func (u *unit) buffer(bytes int) ([]byte, error) {
	b, err := u.Session().Alloc(bytes)
	if errors.As(err, new(*verbs.MemlockError)) {
		return nil, notTested(err.Error())
	} else if err != nil {
		return nil, err
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.buffers = append(u.buffers, b)
	return b, nil
}

func (u *unit) close() {
	_ = u.Session().Close()
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, b := range u.buffers {
		u.Session().Free(b)
	}
	u.buffers = nil
}

// measure runs the benchmark, and fails if any command does.
func (u *unit) measure(ctx context.Context, o bench.Options) (*bench.Result, error) {
	o.Seed, o.Force, o.Grace, o.Count = rand.Uint64(), true, 2*commandTimeout, max(1, o.Count)
	o.Open = func(context.Context) (*bench.Opened, error) {
		return &bench.Opened{Unit: u, BlockSize: u.BlockSize, Blocks: u.Blocks, Buffer: u.buffer, Close: func() {}}, nil
	}
	result, err := bench.Run(ctx, o)
	if err != nil {
		return nil, err
	}
	if result.Errors+result.Unfinished > 0 {
		return nil, fmt.Errorf("a %s failed: %s", o.Pattern, result.FirstError)
	}
	return result, ctx.Err()
}

// mix runs the load of "bench --rw verify": random writes, reads and flushes of self-identifying blocks.
func (u *unit) mix(ctx context.Context, o oracle.Options) (oracle.Result, error) {
	o.History, o.First, o.Seed, o.Operations = u.disk.history, uint64(u.disk.half/block), rand.Uint64(), max(1, o.Operations)
	o.ReadShare, o.FlushShare, o.FUAShare = 400, 5, 50
	return oracle.Run(ctx, func(context.Context) (oracle.Unit, uint32, func(), error) { return u, u.BlockSize, func() {}, nil }, o)
}

// compare reads the whole volume.
func (u *unit) compare(ctx context.Context) (*bench.Result, error) {
	const piece = 256 << 10
	return u.measure(ctx, bench.Options{Pattern: bench.Read, BlockSize: piece, Depth: depth, Count: uint64(2 * u.disk.half / piece)})
}
