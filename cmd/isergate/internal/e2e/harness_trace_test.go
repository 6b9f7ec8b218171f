package e2e

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/isergate/isergate/internal/blocktrace"
	"github.com/isergate/isergate/internal/blocktrace/qemutrace"
	"github.com/isergate/isergate/iser/initiator"
)

// timedRead is a read of a guest or of a replay. Lists of them are in the order in which they began.
type timedRead = qemutrace.Read

func traceOf(reads []timedRead) (trace blocktrace.Trace) {
	for _, r := range reads {
		trace = append(trace, r.Read)
	}
	return trace
}

// recordGuest boots a LUN that holds the site lab's image, runs a command, and shuts the guest down.
func recordGuest(t *testing.T, image, url, command string) []timedRead {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), labLimit)
	defer cancel()
	events := filepath.Join(t.TempDir(), "events")
	guest := exec.CommandContext(ctx, repoRoot+"/.ci/sitelab/guest", image,
		`systemd.run="`+command+`" systemd.run_success_action=poweroff systemd.run_failure_action=reboot`,
		"-drive", "format=raw,if=virtio,cache=none,file="+url)
	guest.Args = append(guest.Args, qemutrace.Options(events)...)
	console, err := guest.CombinedOutput()
	if err != nil || !bytes.Contains(console, []byte("reboot: Power down")) {
		t.Fatalf("the guest did not complete %q: %v\n%s", command, err, console)
	}
	reads, err := qemutrace.Parse(fileText(t, events))
	if err != nil {
		t.Fatal(err)
	}
	return reads
}

// replayTrace sends a trace to LUN 0 of a target.
func replayTrace(t *testing.T, o initiator.Options, trace blocktrace.Trace) (reads []timedRead) {
	t.Helper()
	lun, closeLUN, err := initiator.Open(t.Context(), o, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer closeLUN()
	var mu sync.Mutex
	reads = make([]timedRead, 0, len(trace)) // never reallocated
	if _, err := trace.Replay(func(off, n int64) error {
		mu.Lock()
		reads = append(reads, timedRead{Read: blocktrace.Read{Offset: off, Length: n}, Began: time.Now()})
		r := &reads[len(reads)-1]
		mu.Unlock()
		defer func() { r.Ended = time.Now() }()
		return lun.Read(t.Context(), uint64(off)/uint64(lun.BlockSize), make([]byte, n))
	}); err != nil {
		t.Fatal(err)
	}
	return reads
}

// saveTrace writes NAME.gz into the directory ISERGATE_TRACES, if that is set.
func saveTrace(t *testing.T, name, comment string, trace blocktrace.Trace) {
	t.Helper()
	dir := os.Getenv("ISERGATE_TRACES")
	if dir == "" {
		return
	}
	var file bytes.Buffer
	text := gzip.NewWriter(&file)
	fmt.Fprintf(text, "# %s\n%v", comment, trace)
	if err := errors.Join(text.Close(), os.MkdirAll(dir, 0o755), os.WriteFile(filepath.Join(dir, name+".gz"), file.Bytes(), 0o644)); err != nil {
		t.Error(err)
	}
}
