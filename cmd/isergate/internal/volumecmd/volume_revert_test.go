package volumecmd

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
	"github.com/isergate/isergate/gateway/api"
)

func TestRevertPrintsItsUndo(t *testing.T) {
	t.Parallel()
	s, file := clitest.StartShell(t), filepath.Join(t.TempDir(), "image")
	s.OK("volume create db --size 1MiB --protect --history 1h --label tier=gold --target " + clitest.Target)
	blank := clitest.Decoded[api.Volume](t, s.OK("volume show db -o json")).History.End
	portal := clitest.Decoded[api.Status](t, s.OK("status -o json")).Portals[0].Listen
	s.OK("bench iscsi://" + portal + "/" + clitest.Target + "/0 --rw write --time 100ms --force")
	content := func() []byte {
		s.OK("volume export db " + file)
		data, err := os.ReadFile(file)
		if err != nil || os.Remove(file) != nil {
			t.Fatal(err)
		}
		return data
	}
	written := content()
	for len(clitest.Decoded[[]api.Session](t, s.OK("session ls -o json"))) > 0 {
		time.Sleep(10 * time.Millisecond)
	}

	at := " --at " + blank.In(time.FixedZone("", -7*3600)).Format(time.RFC3339Nano)
	undo := regexp.MustCompile(`isergate (volume revert \S+)`).FindStringSubmatch(s.OK("volume revert db"+at, "now has its state as of"))[1]
	if now := content(); !bytes.Equal(now, make([]byte, len(now))) || bytes.Equal(now, written) {
		t.Fatal("the volume is not blank again")
	}
	s.OK("volume revert db"+at, "already has", undo)
	if s.OK(undo, "now has the content of"); !bytes.Equal(content(), written) {
		t.Error("the undo has not brought the writes back")
	}
	s.Exits(clitest.ExitUsage, "volume revert db", "--at TIME")
	s.Exits(clitest.ExitUsage, "volume revert db@s"+at, "either")

	s.Exits(clitest.ExitOK, "volume clone db bare"+at, "--keep-labels")
	if v := clitest.Decoded[api.Volume](t, s.OK("volume clone db kept --keep-labels --label a=b -o json"+at)); v.Labels["tier"] != "gold" || v.Labels["a"] != "b" {
		t.Errorf("the clone has the labels %v", v.Labels)
	}
}
