package demo

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

type memoryDisk struct {
	data        []byte
	losesWrites bool
}

func (d *memoryDisk) Read(_ context.Context, lba uint64, p []byte) error {
	copy(p, d.data[lba*sector:])
	return nil
}

func (d *memoryDisk) Write(_ context.Context, lba uint64, p []byte, _ bool) error {
	if !d.losesWrites {
		copy(d.data[lba*sector:], p)
	}
	return nil
}

func (d *memoryDisk) Close() {}

func filledHost(t *testing.T) (*host, *memoryDisk) {
	h, d := newHost(), &memoryDisk{data: make([]byte, diskMiB*mib)}
	h.disk, h.busy = d, true
	check(t, h.fill(t.Context()))
	return h, d
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func failsWith(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Fatalf("got %v, want an error with %q", err, text)
	}
}

func TestHostFindsOneWrongBit(t *testing.T) {
	h, d := filledHost(t)
	for _, at := range []int{0, mib + block - 1, len(d.data) - 1} {
		check(t, h.verify(t.Context()))
		d.data[at] ^= 1
		failsWith(t, h.verify(t.Context()), "wrong data: 1 of")
		d.data[at] ^= 1
	}
}

func TestDamageStaysUntilTheDiskIsReverted(t *testing.T) {
	h, d := filledHost(t)
	before := slices.Clone(d.data)
	if wrong, err := h.damage(t.Context(), 2); wrong != 512 || err != nil {
		t.Fatalf("%d wrong blocks, %v", wrong, err)
	}
	failsWith(t, h.verify(t.Context()), "wrong data: 512 of")
	d.data = before
	check(t, h.verify(t.Context()))
}

func TestLoadFindsLostWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, d := filledHost(t)
		work := func() error {
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
			defer cancel()
			return h.work(ctx)
		}
		failsWith(t, work(), "deadline exceeded")
		d.losesWrites = true
		failsWith(t, work(), "wrong data")
	})
}
