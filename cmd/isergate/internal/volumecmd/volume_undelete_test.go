package volumecmd

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/sitetest"
)

func TestUndeleteAfterAPlainDelete(t *testing.T) {
	t.Parallel()
	s, file := clitest.StartShell(t), filepath.Join(t.TempDir(), "image")
	data := bytes.Repeat([]byte("data"), 1<<18)
	if err := os.WriteFile(file, data, 0o600); err != nil {
		t.Fatal(err)
	}
	s.OK("volume import " + file + " old")
	first := clitest.Decoded[api.Volume](t, s.OK("volume rename old db -o json"))
	s.OK("volume delete db", "volume undelete "+first.UUID, "bucket purge "+first.UUID)
	s.OK("volume list --deleted", first.UUID, "never", "You pay for")
	s.OK("volume list --deleted -o json", "[]")
	if v := clitest.Decoded[api.Volume](t, s.OK("volume undelete db -o json")); v.NAA != first.NAA {
		t.Errorf("the NAA changed from %s to %s", first.NAA, v.NAA)
	}
	if s.OK("volume export db -") != string(data) {
		t.Error("the data changed")
	}
	s.Exits(clitest.ExitFailed, "volume undelete db")

	// A name that is ambiguous or taken brings nothing back.
	s.OK("volume delete db")
	second := clitest.Decoded[api.Volume](t, s.OK("volume create db --size 1MiB -o json"))
	s.Exits(clitest.ExitFailed, "volume undelete "+first.UUID, "already exists")
	s.OK("volume delete db")
	s.Exits(clitest.ExitFailed, "volume undelete db", "2 deleted volumes")
	s.OK("bucket purge " + second.UUID)
	s.FailsWith(clitest.ExitFailed, api.ReasonVolumeNotFound, "volume undelete "+second.UUID)

	// Once another site serves the volume, an undelete must not fence it.
	c := sitetest.Config(t)
	if _, err := sitetest.Start(t, gateway.Start, gateway.Options{Config: c, Logger: slog.New(slog.DiscardHandler)}); err != nil {
		t.Fatal(err)
	}
	other := clitest.Shell{T: t, API: "unix:" + c.API.Socket}
	other.OK("volume restore --volume db --from file://" + s.Bucket)
	s.FailsWith(clitest.ExitFailed, api.ReasonVolumeNotFound, "volume undelete db")
	if out := s.OK("volume list --deleted"); strings.Count(out, "\n") != 1 {
		t.Error(out)
	}
	other.OK("volume wait db --level object")
}
