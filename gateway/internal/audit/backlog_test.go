package audit

import (
	"fmt"
	"log/slog"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

// faultyDisk has the faults of a log's files. A test changes them only while no write is running.
type faultyDisk struct {
	free    int // bytes
	syncErr error
	resume  chan struct{} // if set, a sync waits for it
}

type faultyFile struct {
	file
	*faultyDisk
}

func (f faultyFile) Write(p []byte) (int, error) {
	n, err := f.file.Write(p[:min(len(p), f.free)])
	if f.free -= n; n < len(p) {
		err = syscall.ENOSPC
	}
	return n, err
}

func (f faultyFile) Sync() error {
	if f.resume != nil {
		<-f.resume
	}
	return f.syncErr
}

func onFaultyDisk(dir string, log slog.Handler) (*Log, *faultyDisk) {
	l, disk := New(dir, "n", slog.New(log)), &faultyDisk{free: 1 << 30}
	l.open = func(path string) (file, error) {
		f, err := openFile(path)
		return faultyFile{f, disk}, err
	}
	return l, disk
}

// stored returns the actions in a log's file, and the count of each entry that reports a loss.
func stored(t *testing.T, l *Log) (actions []string) {
	t.Helper()
	if err := read(l.path, func(e api.AuditEntry) {
		if e.Action == lossAction {
			e.Action = fmt.Sprint("lost:", e.Omitted)
		}
		actions = append(actions, e.Action)
	}); err != nil {
		t.Fatal(err)
	}
	return actions
}

func TestFullDiskDelaysEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		size := len(encode(api.AuditEntry{Action: "a", Node: "n", Time: time.Now().UTC()}).line)
		for _, free := range []int{0, 1, size - 2, size - 1, size, size + 1, 2*size - 1} {
			l, disk := onFaultyDisk(t.TempDir(), slog.DiscardHandler)
			disk.free = free
			for _, action := range []string{"a", "b", "c"} {
				l.Record(api.AuditEntry{Action: action})
			}
			if shown, err := l.Latest(); len(shown) != 3 || err != nil || l.Fault() == nil {
				t.Errorf("%d bytes free: %d entries are shown, %v; fault %v", free, len(shown), err, l.Fault())
			}
			disk.free = 1 << 20
			l.Retry()
			synctest.Wait()
			shown, _ := l.Latest()
			if got := strings.Join(stored(t, l), ""); got != "abc" || len(shown) != 3 || l.Fault() != nil || l.Dropped() != 0 {
				t.Errorf("%d bytes free: %q are stored, %d shown and %d dropped; fault %v", free, got, len(shown), l.Dropped(), l.Fault())
			}
		}
	})
}

func TestHungDiskDelaysOneRequestAndLosesNothingSilently(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const entries = 3000 // more than the backlog holds
		l, disk := onFaultyDisk(t.TempDir(), slog.DiscardHandler)
		disk.resume = make(chan struct{})
		began := time.Now()
		for i := range entries {
			l.Record(api.AuditEntry{Action: fmt.Sprint(i), Request: strings.Repeat("r", 1000), Path: strings.Repeat("p", 500)})
		}
		if took := time.Since(began); took != writeTimeout {
			t.Errorf("the requests took %v", took)
		}
		if _, err := l.Latest(); api.CodeOf(err) != api.CodeUnavailable || l.Fault() == nil {
			t.Errorf("reading: %v; fault %v", err, l.Fault())
		}
		close(disk.resume)
		synctest.Wait()
		got, kept := stored(t, l), entries-int(l.Dropped())
		if kept == entries || len(got) != kept+1 || got[kept] != fmt.Sprint("lost:", l.Dropped()) || l.Fault() != nil {
			t.Fatalf("%d entries are stored, ending with %q, and %d dropped; fault %v", len(got), got[len(got)-1], l.Dropped(), l.Fault())
		}
		for i, action := range got[:kept] {
			if action != fmt.Sprint(i) {
				t.Fatalf("entry %d is %s", i, action)
			}
		}
	})
}

func TestFailedSyncIsRecordedAsALoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, disk := onFaultyDisk(t.TempDir(), slog.DiscardHandler)
		disk.syncErr = syscall.EIO
		l.Record(api.AuditEntry{Action: "a"})
		disk.syncErr = nil
		l.Record(api.AuditEntry{Action: "b"})
		if got := strings.Join(stored(t, l), " "); got != "a lost:1 b" || l.Dropped() != 1 {
			t.Errorf("%q, %d dropped", got, l.Dropped())
		}
	})
}

func TestFlushWritesOrReportsTheBacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		l, disk := onFaultyDisk(t.TempDir(), slog.NewTextHandler(&log, nil))
		disk.free = 0
		l.Record(api.AuditEntry{Action: "a"})
		l.Record(api.AuditEntry{Action: "b"})
		if l.Flush(); !strings.HasSuffix(log.String(), " entries=2\n") {
			t.Errorf("the log lacks the loss: %s", &log)
		}
		disk.free = 1 << 20
		if l.Flush(); len(stored(t, l)) != 2 {
			t.Errorf("stored: %q", stored(t, l))
		}
	})
}
