package volumecmd

import (
	"bytes"
	"os"
	"strings"
	"testing"

	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/diskimage"
)

// interruptImport returns the UUID of volume vm, whose source has ended early.
func interruptImport(s clitest.Shell) string {
	node, err := api.NewClient(s.API, api.ClientOptions{})
	if err != nil {
		s.T.Fatal(err)
	}
	defer node.Close()
	r := api.BeginImport{Source: "disk", SourceBytes: 8 << 20, Plain: true}
	pass, err := node.BeginImport(s.T.Context(), "vm", r)
	if err != nil {
		s.T.Fatal(err)
	}
	half := diskimage.ReadRaw(bytes.NewReader(bytes.Repeat([]byte{1}, 4<<20)), r.SourceBytes)
	if _, err := node.SendPass(s.T.Context(), pass, r.CreateVolume, half, nil); err == nil {
		s.T.Fatal("half an image was imported")
	}
	return pass.VolumeUUID
}

func TestCommandsSayWhatBecomesOfAnInterruptedImport(t *testing.T) {
	t.Parallel()
	s := clitest.StartShell(t)
	image := t.TempDir() + "/small"
	if err := os.WriteFile(image, []byte("disk"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"parent", "renamed", "trashed", "deleted"} {
		s.OK("volume create " + name + " --size 1MiB")
	}
	s.OK("volume delete trashed --purge-after 1d")
	s.OK("volume delete deleted")
	for _, line := range []string{"volume create vm --size 1MiB", "volume import " + image + " vm --format raw"} {
		interruptImport(s)
		s.OK(line, "discarded the interrupted import of vm")
		s.OK("volume delete vm --purge")
	}
	for _, line := range []string{
		"volume rename renamed vm", "volume clone parent vm", "volume undelete trashed --as vm",
		"volume restore --from file://" + s.Bucket + " --volume deleted --as vm",
	} {
		kept := "vm.partial-" + interruptImport(s)[:8]
		s.OK(line, "is now named "+kept)
		s.OK("volume delete "+kept, "its objects purged")
		s.OK("volume delete vm --purge")
	}
	if _, said := s.Exits(clitest.ExitOK, "volume create vm --size 1MiB"); strings.Contains(said, "import") {
		t.Errorf("a free name: %s", said)
	}
}

func TestInterruptedImportPassesAnInspection(t *testing.T) {
	t.Parallel()
	s := clitest.StartShell(t)
	interruptImport(s)
	s.OK("volume wait vm --level object")
	s.OK("bucket inspect --verify file://"+s.Bucket, "its import did not finish")
}
