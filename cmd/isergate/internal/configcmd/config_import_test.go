package configcmd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
	"github.com/isergate/isergate/gateway/api"
)

func TestImportNamesTheMistake(t *testing.T) {
	t.Parallel()
	s, file := clitest.StartShell(t), filepath.Join(t.TempDir(), "export.json")
	if err := os.WriteFile(file, []byte("\ufeff{\r\n  \"isergate_export\": \"1\"\r\n}"), 0o600); err != nil {
		t.Fatal(err)
	}
	s.Exits(clitest.ExitUsage, "config import "+file, "line 2: isergate_export: expected a whole number")

	// The gateway applies the limits to other clients too.
	node, err := api.NewClient(s.API, api.ClientOptions{})
	if err != nil {
		t.Fatal(err)
	}
	defer node.Close()
	_, err = node.ImportConfig(t.Context(), api.ImportConfig{Export: api.Export{Version: 1, Volumes: make([]api.ExportedVolume, 16385)}})
	if api.CodeOf(err) != api.CodeInvalid || !strings.Contains(err.Error(), "export.volumes: more than 16384") {
		t.Error(err)
	}
}
