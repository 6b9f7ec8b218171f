package e2e

import (
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/isergate/isergate/objectstore/s3test"
)

// A killed demo leaves its prefix to the next. That one survives the printed advice, and removes only its own.
func TestDemoOnTheUsersStore(t *testing.T) {
	t.Parallel()
	need(t, "qemu-img")
	server, u := s3test.New(t, s3test.Versitygw), newDemoUser(t)
	if err := server.CreateLockedBucket(t.Context(), "locked", 1); err != nil {
		t.Fatal(err)
	}
	b, err := server.Open(t.Context(), "locked", "")
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	foreign := []string{"trial-2/file", "trial/isergate-demo-abcdefgh2345/file", "trial/z"}
	for _, key := range foreign {
		if err := b.PutIfAbsent(t.Context(), key, []byte("mine")); err != nil {
			t.Fatal(err)
		}
	}
	count := func(prefix string) int {
		page, err := b.List(t.Context(), prefix, "", 1000)
		if err != nil {
			t.Fatal(err)
		}
		return len(page)
	}
	u.env = append(server.Env(), "ISERGATE_API=", "ISERGATE_TOKEN=", "PATH="+os.Getenv("PATH"))
	mentions(t, u.types(binary+" demo --bucket '"+server.URL("absent", "trial")+"'", exitFailed), "cannot use")
	command := "demo --bucket '" + server.URL("locked", "trial") + "'"
	text, stop := u.start(command)
	killed := submatches(`(trial/isergate-demo-\w+)`, text)[0]
	if stop(syscall.SIGKILL); !poll(time.Minute, func() bool { return len(u.nodes()) == 0 }) || count(killed) == 0 {
		t.Fatal("nodes still run, or nothing was uploaded:", u.nodes())
	}

	text, stop = u.start(command)
	wantWords(t, text, "512 MiB of uploads", "stay as old versions", "Object Lock")
	if count(killed) > 0 {
		t.Error("the killed demo's prefix stays")
	}
	mentions(t, u.types(binary+" status", exitOK), "node1")
	mentions(t, u.types(strings.Join(submatches(`(?m)^  (.*laptop.*)`, text), " && "), exitOK), "64 MiB")

	u.types(binary+" volume wait db --level object", exitOK)
	revert := submatches(`(?m)^  isergate (volume .*)`, u.types(binary+" volume revert db --at '0s ago'", exitFailed))[0]
	mentions(t, u.types(binary+" "+revert, exitFailed), "still being written", "detach it") // the demo's host cannot be stopped
	steps := []string{"volume detach db db1", revert, "volume attach db db1"}
	says := func(words string) {
		t.Helper()
		if !poll(2*time.Minute, func() bool { return strings.Contains(fileText(t, u.out), words) }) {
			t.Fatalf("the demo does not say %q", words)
		}
	}
	u.types(binary+" "+steps[0], exitOK)
	says("The disk was detached")
	mentions(t, u.types(binary+" demo kill", exitFailed), "volume attach db db1")
	u.types(binary+" "+steps[2], exitOK)
	says("The host has its disk back")
	u.types(binary+" "+strings.Join(steps, " && "+binary+" "), exitOK)
	says("The host has the reverted disk back")

	mentions(t, u.types(binary+" demo rebuild", exitOK), "every byte matches")
	if code := stop(syscall.SIGINT); code != exitOK || count("") != len(foreign) {
		t.Errorf("after Ctrl-C: exit %d, %d objects", code, count(""))
	}
	for _, key := range foreign {
		if _, err := b.Head(t.Context(), key); err != nil {
			t.Error(err)
		}
	}
}
