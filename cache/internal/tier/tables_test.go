package tier

import (
	"bytes"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/isergate/isergate/cache/vfs"
)

func TestTablesEvictAndSurviveTheirDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var stalled atomic.Bool
		mem, resume := vfs.NewMem(), make(chan struct{})
		disk := vfs.Faulty(mem, func(_ vfs.Op, name string, _ int64, _ int) error {
			if stalled.Load() && strings.HasSuffix(name, tablesSuffix) {
				<-resume
			}
			return nil
		})
		n, err := Open(Options{FS: disk, Path: "/c", DiskBytes: 1 << 20, MemoryBytes: 4 << 20, Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		defer n.Close()
		defer close(resume)
		s := n.OpenTables(func() int { return keepLevel })
		table := func(key uint64) []byte { return bytes.Repeat([]byte{byte(key)}, 384) }
		for key := range uint64(100) {
			s.Put(key, table(key+1))
			s.Put(key, table(key))
		}
		for key := range uint64(100) { // two pages of ten
			if got := s.Get(t.Context(), key); key < 80 && got != nil || key >= 80 && !bytes.Equal(got, table(key)) {
				t.Errorf("table %d is %.4x", key, got)
			}
		}
		if err := mem.Corrupt("/c"+tablesSuffix, 100, []byte{1}); err != nil || s.Get(t.Context(), 98) != nil {
			t.Errorf("a corrupt page was used: %v", err)
		}
		if stalled.Store(true); s.Get(t.Context(), 99) != nil {
			t.Error("a stalled disk returned a table")
		}
		for range 2 * tablesQueue {
			s.Put(0, table(0)) // synctest reports a deadlock if this blocks
		}
	})
}

func FuzzTablePage(f *testing.F) {
	f.Add(appendTable(appendTable(nil, 1, []byte{2}), 3, []byte{4, 5}))
	f.Add(bytes.Repeat([]byte{0xff}, 20))
	f.Fuzz(func(t *testing.T, page []byte) {
		var again []byte
		for key, table := range tablesIn(page[:min(len(page), tablePageBytes)]) {
			again = appendTable(again, key, table)
		}
		if !bytes.HasPrefix(page, again) {
			t.Errorf("%x is written as %x", page, again)
		}
	})
}
