package clitest

import (
	"encoding/json"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/sitetest"
	"github.com/isergate/isergate/iser/initiator"
)

const Target = "iqn.2026-11.com.example:t"

// Shell runs command lines in this process against one gateway.
type Shell struct {
	T      *testing.T
	API    string
	Bucket string // a directory
}

// OfflineShell has no gateway.
func OfflineShell(t *testing.T) Shell {
	return Shell{T: t, API: "unix:" + filepath.Join(t.TempDir(), "none")}
}

func StartShell(t *testing.T) Shell {
	t.Helper()
	c := sitetest.Config(t)
	c.Open = true
	if _, err := sitetest.Start(t, gateway.Start, gateway.Options{Config: c, Logger: slog.New(slog.DiscardHandler)}); err != nil {
		t.Fatal(err)
	}
	return Shell{t, "unix:" + c.API.Socket, strings.TrimPrefix(c.Bucket.URL, "file://")}
}

// Exits runs a command line, which must exit with code and print each of words.
func (s Shell) Exits(code int, line string, words ...string) (stdout, stderr string) {
	s.T.Helper()
	var out, errs strings.Builder
	if got := Run(append([]string{"--api", s.API}, strings.Fields(line)...), &out, &errs); got != code {
		s.T.Fatalf("%s: exit %d, want %d\n%s%s", line, got, code, &out, &errs)
	}
	for _, word := range words {
		if !strings.Contains(out.String()+errs.String(), word) {
			s.T.Errorf("%s: missing %q in\n%s%s", line, word, &out, &errs)
		}
	}
	return out.String(), errs.String()
}

func (s Shell) OK(line string, words ...string) string {
	s.T.Helper()
	out, _ := s.Exits(ExitOK, line, words...)
	return out
}

func Decoded[T any](t *testing.T, text string) (v T) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), &v); err != nil {
		t.Fatalf("%v in %s", err, text)
	}
	return v
}

// FailsWith runs a command line with -o json, and checks the error on its last line.
func (s Shell) FailsWith(code int, reason api.Reason, line string) api.Error {
	s.T.Helper()
	_, stderr := s.Exits(code, line+" -o json")
	lines := strings.Split(strings.TrimSpace(stderr), "\n")
	e := Decoded[struct{ Error api.Error }](s.T, lines[len(lines)-1]).Error
	if e.Reason != reason || e.Text == "" {
		s.T.Errorf("%s: got %s, want reason %s", line, stderr, reason)
	}
	return e
}

// Login opens a session to LUN 0 of Target.
func (s Shell) Login() *initiator.Session {
	s.T.Helper()
	portal := Decoded[api.Status](s.T, s.OK("status -o json")).Portals[0].Listen
	session, err := initiator.Dial(s.T.Context(), initiator.Options{Portal: portal, TargetName: Target, InitiatorName: "iqn.2026-11.com.example:host"})
	if err != nil {
		s.T.Fatal(err)
	}
	s.T.Cleanup(func() { _ = session.Close() })
	return session
}
