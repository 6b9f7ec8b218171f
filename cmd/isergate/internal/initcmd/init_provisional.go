package initcmd

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/textfile"
	"github.com/isergate/isergate/internal/sitesetup"
)

// "init --key-file" on a bucket without a site record is either a new site with the operator's own
// key, or a rebuild with a mistyped prefix. It succeeds, and lists the files that it made up in
// provisionalFile. Until the node starts, a corrected command may replace them.
const provisionalFile = "provisional"

func (s *setup) markProvisional() error {
	_ = os.Remove(s.path(provisionalFile)) // of an interrupted run
	if s.origin != "" || s.masterKeys == (config.Encryption{}) {
		return nil
	}
	text := "# Until this node first starts, \"isergate init --key-file\" may replace these files.\n"
	for _, path := range s.created {
		if name := filepath.Base(path); name != sitesetup.MasterKey && name != sitesetup.Credentials {
			text += name + "\n"
		}
	}
	return s.create(provisionalFile, []byte(text), cmdshared.OwnerOnly)
}

// correctsProvisional reports whether this run may replace the configuration.
func (s *setup) correctsProvisional(file string) bool {
	if s.masterKeys == (config.Encryption{}) || !cli.Exists(s.path(provisionalFile)) {
		return false
	}
	old, err := config.Load(file, config.Flags{})
	if err != nil {
		return false
	}
	_, err = os.Stat(filepath.Join(old.DataDir, "catalog"))
	return os.IsNotExist(err)
}

// setProvisionalAside moves the files to a new directory. The configuration goes after the secrets,
// so that an interrupted run can be repeated.
func (s *setup) setProvisionalAside() error {
	text, err := textfile.Read(s.path(provisionalFile))
	if err != nil {
		return err
	}
	names := slices.DeleteFunc(strings.Split(string(text), "\n"), func(name string) bool { return !filepath.IsLocal(name) })
	return s.setAside(append(names, "isergate.yaml", provisionalFile)...)
}
