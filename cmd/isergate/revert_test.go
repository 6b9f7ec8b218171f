package main

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

func TestRevertPrintsItsUndo(t *testing.T) {
	t.Parallel()
	s, file := startShell(t), filepath.Join(t.TempDir(), "image")
	s.ok("volume create db --size 1MiB --protect --history 1h --label tier=gold --target " + shellTarget)
	blank := decoded[api.Volume](t, s.ok("volume show db -o json")).History.End
	portal := decoded[api.Status](t, s.ok("status -o json")).Portals[0].Listen
	s.ok("bench iscsi://" + portal + "/" + shellTarget + "/0 --rw write --time 100ms --force")
	content := func() []byte {
		s.ok("volume export db " + file)
		data, err := os.ReadFile(file)
		if err != nil || os.Remove(file) != nil {
			t.Fatal(err)
		}
		return data
	}
	written := content()
	for len(decoded[[]api.Session](t, s.ok("session ls -o json"))) > 0 {
		time.Sleep(10 * time.Millisecond)
	}

	at := " --at " + blank.In(time.FixedZone("", -7*3600)).Format(time.RFC3339Nano)
	undo := regexp.MustCompile(`isergate (volume revert \S+)`).FindStringSubmatch(s.ok("volume revert db"+at, "now has its state as of"))[1]
	if now := content(); !bytes.Equal(now, make([]byte, len(now))) || bytes.Equal(now, written) {
		t.Fatal("the volume is not blank again")
	}
	s.ok("volume revert db"+at, "already has", undo)
	if s.ok(undo, "now has the content of"); !bytes.Equal(content(), written) {
		t.Error("the undo has not brought the writes back")
	}
	s.exits(exitUsage, "volume revert db", "--at TIME")
	s.exits(exitUsage, "volume revert db@s"+at, "either")

	s.exits(exitOK, "volume clone db bare"+at, "--keep-labels")
	if v := decoded[api.Volume](t, s.ok("volume clone db kept --keep-labels --label a=b -o json"+at)); v.Labels["tier"] != "gold" || v.Labels["a"] != "b" {
		t.Errorf("the clone has the labels %v", v.Labels)
	}
}
