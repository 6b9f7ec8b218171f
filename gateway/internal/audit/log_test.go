package audit

import (
	"log/slog"
	"os"
	"strings"
	"testing"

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
