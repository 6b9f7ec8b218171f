package configcmd

import (
	"context"
	"encoding/json"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/textfile"
	"github.com/isergate/isergate/gateway/units"
)

func configExportCommand(c *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "export [FILE]", Short: "Save targets, LUN maps, ACLs and volume policies as JSON", Args: cobra.MaximumNArgs(1),
		Long: `Save targets, LUN maps, ACLs and volume policies to FILE, or to standard output. CHAP secrets are
included only with --passphrase-file, which encrypts them.

To rebuild a lost site, you need no export: see "isergate recovery rebuild".`,
	}
	passphraseFile := cmd.Flags().String("passphrase-file", "", "file with a passphrase of at least 12 bytes")
	cmd.RunE = c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
		passphrase, err := c.ReadSecret("--passphrase-file", *passphraseFile)
		if err != nil {
			return err
		}
		export, err := node.ExportConfig(ctx, api.ExportConfig{Passphrase: passphrase})
		if err != nil {
			return err
		}
		toFile := len(args) > 0 && args[0] != "-"
		if toFile {
			if err := checkReplaceable(args[0], export); err != nil {
				return err
			}
		}
		if export.Secrets == nil && slices.ContainsFunc(export.Targets, usesCHAP) {
			c.Warn("CHAP secrets are not included: export them with --passphrase-file")
		}
		warnOfUnexported(ctx, c, node)
		for _, t := range export.Targets {
			for _, acl := range t.ACLs {
				if acl.Rotating && export.Secrets != nil {
					c.Warn("%s is rotating its CHAP secret at %s, and only the new secret is exported: update the host before you import this file", acl.Initiator, t.Name)
				}
			}
		}
		text, err := json.MarshalIndent(export, "", "  ")
		if err != nil {
			return err
		}
		if text = append(text, '\n'); !toFile {
			_, err = c.Stdout.Write(text)
			return err
		}
		if err := textfile.Write(args[0], text); err != nil {
			return err
		}
		live := slices.DeleteFunc(slices.Clone(export.Volumes), func(v api.ExportedVolume) bool { return v.Trash != nil })
		return c.Done("Exported %s and %s to %s.", api.AndTrash(units.Count(len(live), "volume"), len(export.Volumes)-len(live)), units.Count(len(export.Targets), "target"), args[0])
	})
	return cmd
}

// warnOfUnexported names what only a rebuild from the bucket brings back.
func warnOfUnexported(ctx context.Context, c *cli.Env, node *api.Client) {
	var missing []string
	if mirrors, _ := node.Mirrors(ctx); len(mirrors) > 0 { // an older release has none
		missing = append(missing, units.Count(len(mirrors), "mirror"))
	}
	if tokens, _ := node.AccessTokens(ctx); len(tokens) > 0 {
		missing = append(missing, units.Count(len(tokens), "API token"))
	}
	if missing != nil {
		c.Warn(`the export leaves out %s: "isergate recovery rebuild" brings those back if the site has a master key`, strings.Join(missing, " and "))
	}
}

func usesCHAP(t api.ExportedTarget) bool {
	return slices.ContainsFunc(t.ACLs, func(a api.ACL) bool { return a.CHAPUser != "" })
}

// checkReplaceable protects other files, and the only export of a lost site from an "export"
// that was meant as "import".
func checkReplaceable(path string, next api.Export) error {
	info, err := os.Stat(path)
	if err != nil || info.Mode().IsRegular() && info.Size() == 0 {
		return nil // writing reports any error
	}
	var old api.Export
	if info.Mode().IsRegular() {
		old, _ = readExport(path)
	}
	switch {
	case old.Version == 0:
		return api.Errorf(api.CodeConflict, "%s exists and is not an export: choose another file", path)
	case len(old.Targets) > 0 && len(next.Targets) == 0:
		return api.Errorf(api.CodeConflict, "%s has targets and this site has none: use \"isergate config import\", or choose another file", path)
	case old.Secrets != nil && next.Secrets == nil && slices.ContainsFunc(next.Targets, usesCHAP):
		return api.Errorf(api.CodeConflict, "%s has CHAP secrets: add --passphrase-file, or choose another file", path)
	}
	return nil
}

func readExport(path string) (export api.Export, err error) {
	text, err := textfile.ReadLimit(path, api.MaxExportBytes)
	if err != nil {
		return export, err
	}
	return api.ParseExport(text)
}
