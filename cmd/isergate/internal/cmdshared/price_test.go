package cmdshared

import (
	"crypto/rand"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
	"github.com/isergate/isergate/gateway/api"
)

func TestDownloadNote(t *testing.T) {
	priced := api.Prices{Currency: "USD", EgressPerGiB: 0.09}
	for got, want := range map[string]string{
		downloadNote("about", 12<<30, priced):       " GiB (about USD 1.08 at the configured prices)",
		downloadNote("up to", 12<<20, priced):       " MiB (under USD 0.01 at the configured prices)",
		downloadNote("about", 12<<30, api.Prices{}): " GiB",
	} {
		if !strings.HasSuffix(got, want) {
			t.Errorf("%q does not end in %q", got, want)
		}
	}
}

func TestCommandsAnnounceDownloads(t *testing.T) {
	t.Parallel()
	s := clitest.StartShell(t)
	image, data := filepath.Join(t.TempDir(), "image"), make([]byte, 3<<20)
	rand.Read(data)
	if err := os.WriteFile(image, data, 0o600); err != nil {
		t.Fatal(err)
	}
	s.OK("volume import " + image + " db --size 64MiB --format raw")
	s.OK("snapshot create db s --wait")
	s.OK("volume clone db@s heir")
	s.OK("volume verify heir", "downloads up to 3")
	s.OK("volume clone heir second")
	for _, clone := range []string{"heir", "second"} { // a measurement covers only a clone's own objects
		s.OK("volume gc " + clone + " --dry-run")
		s.OK("volume verify "+clone, "downloads up to 3")
		s.OK("volume export "+clone+" "+image+"."+clone, "downloads up to 3")
	}
	mirror := "mirror add far file://" + t.TempDir()
	refused := func(code int, command string) {
		t.Helper()
		if _, notes := s.Exits(code, command); strings.Contains(notes, "downloads") {
			t.Error(notes)
		}
	}
	refused(clitest.ExitUsage, mirror+" --rate 50")
	s.OK(mirror, "downloads about 3")
	refused(clitest.ExitFailed, mirror)
	refused(clitest.ExitFailed, "volume export db@typo "+image+".out")
	refused(clitest.ExitUsage, "volume gc db --grace -1s")
	refused(clitest.ExitUsage, "volume gc db --defragment none")
	s.OK("volume export db@s "+image+".out", "downloads up to 3")
	s.OK("volume gc db --wait", "downloads up to 3")
	s.OK("volume flatten heir", "downloads up to 3")
	out, notes := s.Exits(clitest.ExitOK, "volume verify db -o json", `{"note":"this downloads about 3`)
	if clitest.Decoded[api.Verification](t, out).Objects == 0 || strings.Contains(notes, "USD") { // a directory bucket
		t.Error(out, notes)
	}
	if _, notes := s.Exits(clitest.ExitOK, "volume gc db --dry-run"); notes != "" {
		t.Error(notes)
	}
}

func TestSnapshotMayHoldMoreThanItsVolume(t *testing.T) {
	discarded := SizedVolume{Volume: api.Volume{SizeBytes: 1 << 30}}
	if got := SnapshotBytes(discarded); got != 1<<30 {
		t.Errorf("unmeasured: %d", got)
	}
	discarded.Storage = api.VolumeStorage{Measured: time.Now(), StoredBytes: 30 << 20, PinnedBytes: 24 << 20, ReclaimableBytes: 6 << 20}
	if got := SnapshotBytes(discarded); got != 24<<20 || DataBytes(discarded) != 0 {
		t.Errorf("measured: %d", got)
	}
}
