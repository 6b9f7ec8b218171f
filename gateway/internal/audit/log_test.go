package audit

import (
	"errors"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

func TestTornLineAndRotation(t *testing.T) {
	l := New(t.TempDir(), "n", slog.New(slog.DiscardHandler))
	if err := os.WriteFile(l.path, []byte(strings.Repeat(" ", rotateBytes-20)+`{"time":`), 0o600); err != nil {
		t.Fatal(err)
	}
	l.Record(api.AuditEntry{Action: "first"})
	l.Record(api.AuditEntry{Action: "second"})
	if got, err := l.Latest(); err != nil || len(got) != 2 || got[0].Action != "first" || got[1].Node != "n" {
		t.Errorf("%+v, %v", got, err)
	}
	if text, err := os.ReadFile(l.path); err != nil || strings.Count(string(text), "\n") != 1 {
		t.Errorf("not rotated: %d bytes, %v", len(text), err)
	}
}

func TestFailedWriteIsLogged(t *testing.T) {
	var log strings.Builder
	New(t.TempDir()+"/missing", "n", slog.New(slog.NewTextHandler(&log, nil))).Record(api.AuditEntry{Principal: "backup"})
	if !strings.Contains(log.String(), "backup") {
		t.Errorf("the entry is lost: %q", &log)
	}
}

func TestFilesExpireOnlyByAge(t *testing.T) {
	dir := t.TempDir()
	open := func() *Log { return New(dir, "n", slog.New(slog.DiscardHandler)) }
	l := open()
	rotate := func(action string) {
		if err := os.Truncate(l.path, rotateBytes); err != nil {
			t.Fatal(err)
		}
		l.Record(api.AuditEntry{Action: action})
	}
	want := func(want string) {
		t.Helper()
		entries, err := open().Latest()
		got := ""
		for _, e := range entries {
			got += e.Action
		}
		if got != want || err != nil {
			t.Fatalf("the files hold %q, want %q: %v", got, want, err)
		}
	}
	l.Record(api.AuditEntry{Action: "a"})
	rotate("b")
	rotate("c")
	// A crash in the next rotation leaves a gap, and an operator leaves a copy.
	expired := time.Now().Add(-retention - time.Hour)
	if err := errors.Join(os.Rename(l.file(2), l.file(3)), os.Link(l.file(3), l.file(3)+".bak")); err != nil {
		t.Fatal(err)
	}
	rotate("d")
	want("abcd")

	if err := os.Chtimes(l.file(4), expired, expired); err != nil {
		t.Fatal(err)
	}
	rotate("e")
	want("bcde")
	if _, err := os.Stat(l.file(3) + ".bak"); err != nil {
		t.Error(err)
	}
}
