package volumecmd

import (
	"errors"
	"log/slog"
	"os"
	"strings"
	"testing"

	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/internal/sitetest"
)

func TestEncryptionByDefault(t *testing.T) {
	t.Parallel()
	small, image := sitetest.Config(t), t.TempDir()+"/disk.raw"
	c := config.Config{DataDir: small.DataDir, Bucket: small.Bucket, Portals: small.Portals, API: small.API, Cache: small.Cache}
	c.Encryption.KeyFile = t.TempDir() + "/key"
	sitetest.FullJournal(&c)
	if faults := c.Complete(); faults != nil { // site settings are checked against what Complete first saw
		t.Fatal(faults)
	}
	if err := errors.Join(os.WriteFile(c.Encryption.KeyFile, []byte(strings.Repeat("1", 64)), 0o600), os.WriteFile(image, make([]byte, 1<<20), 0o600)); err != nil {
		t.Fatal(err)
	}
	n, err := sitetest.Start(t, gateway.Start, gateway.Options{Config: c, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	s := clitest.Shell{T: t, API: "unix:" + c.API.Socket}
	const plain, warned, encrypted = "plain", "plain with a warning", "encrypted"
	check := func(line, want string) {
		t.Helper()
		out, said := s.Exits(0, "-o json volume "+line)
		got := plain
		if clitest.Decoded[api.Volume](t, out).Encoding.Encrypted {
			got = encrypted
		}
		if strings.Contains(said, "is not encrypted") {
			got += " with a warning"
		}
		if got != want {
			t.Errorf("%s: %s, want %s: %s", line, got, want, said)
		}
	}
	create, load := "create --size 1MiB ", "import --format raw "+image+" "
	check(create+"first", plain)
	check(create+"secret --encrypt", encrypted)
	check(create+"forgotten", warned)
	check(load+"passes --update", warned)
	check(create+"meant --encrypt=false", plain)

	s.OK("config set encryption.default=true")
	for i, line := range []string{create, load, load + "--update "} {
		name := string(rune('a' + i))
		check(line+name, encrypted)
		check(line+name+"-plain --encrypt=false", plain)
	}
	check("clone a a-copy", encrypted)
	check("clone first first-copy", warned)
	check(load+"passes --update", warned)
	check(create+"a --if-not-exists", encrypted)
	check(create+"first --if-not-exists", warned)
	s.Exits(clitest.ExitFailed, "volume "+create+"first --if-not-exists --encrypt", "different encryption")
	s.Exits(clitest.ExitFailed, "volume "+create+"a --if-not-exists --encrypt=false", "different encryption")
	if _, err := n.CreateVolume(t.Context(), api.CreateVolume{Name: "both", SizeBytes: 1 << 20, Encrypt: true, Unencrypted: true}); api.CodeOf(err) != api.CodeInvalid {
		t.Errorf("a contradictory request: %v", err)
	}

	s.OK("config unset encryption.default")
	check(create+"last", warned)
}
