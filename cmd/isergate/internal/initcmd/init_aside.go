package initcmd

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/gateway/textfile"
	"github.com/isergate/isergate/internal/sitesetup"
)

// init deletes no file that it replaces, because a master key may exist nowhere else. It moves them
// to a new directory, and back if a check fails.

func (s *setup) makeAside() (err error) {
	if s.aside == "" {
		s.aside, err = os.MkdirTemp(s.dir, "replaced-")
	}
	return err
}

// setAside skips the files that do not exist.
func (s *setup) setAside(names ...string) error {
	if err := s.makeAside(); err != nil {
		return err
	}
	for _, name := range names {
		if err := os.Rename(s.path(name), filepath.Join(s.aside, name)); err != nil && !os.IsNotExist(err) {
			return err
		}
	}
	return nil
}

func (s *setup) wasSetAside(name string) bool {
	return s.aside != "" && cli.Exists(filepath.Join(s.aside, name))
}

// replaceKeepingCopy leaves either the old or the new file in place at a crash, so that a repeated
// run still finds the node's own settings.
func (s *setup) replaceKeepingCopy(name string, content []byte) error {
	old, err := textfile.Read(s.path(name))
	if err == nil {
		err = s.makeAside()
	}
	if err != nil {
		return err
	}
	saved := filepath.Join(s.aside, name)
	if err = sitesetup.ReplaceFile(saved, old, cmdshared.OwnerOnly); err == nil {
		err = sitesetup.ReplaceFile(s.path(name), content, cmdshared.GroupReadable)
	}
	if now, _ := textfile.Read(s.path(name)); err != nil && string(now) == string(old) {
		_ = os.Remove(saved) // the original has the service's owner and mode
	}
	return err
}

// restoreAside undoes setAside.
func (s *setup) restoreAside() error {
	if s.aside == "" {
		return nil
	}
	files, err := os.ReadDir(s.aside)
	for _, f := range files {
		err = errors.Join(err, os.Rename(filepath.Join(s.aside, f.Name()), s.path(f.Name())))
	}
	if err != nil {
		return fmt.Errorf("the earlier configuration remains in %s: %w", s.aside, err)
	}
	return os.Remove(s.aside)
}
