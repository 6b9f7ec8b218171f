package sitesettings

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/textfile"
	"github.com/isergate/isergate/internal/sitesetup"
)

// Stored returns the site's settings as a node last knew them. It needs no lock and no quorum. A new
// node has those that "isergate init" has fetched from its site, or from the site's record.
func Stored(file *config.Config) (catalog.Settings, error) {
	state, _ := catalog.StoredState(file.DataDir) // opening the catalogue reports its damage
	site := state.Settings
	dir, _ := file.Source()
	if !FollowsFile(&state) || dir == "" {
		return site, nil
	}
	path := filepath.Join(dir, sitesetup.SiteSettings)
	text, err := textfile.Read(path)
	if errors.Is(err, fs.ErrNotExist) {
		return site, nil
	} else if err == nil {
		site = catalog.Settings{}
		site.Values, err = sitesetup.DecodeSettings(text)
	}
	if err != nil {
		return catalog.Settings{}, fmt.Errorf("cannot read the site's settings in %s: %w: repair the file, or remove it to start without them", path, err)
	}
	site.Revision = 1
	return site, nil
}

// FollowsFile reports whether the settings that "isergate init" has fetched prevail over those in a
// node's own catalogue. They do until the node is used, because init may renew them after a start on
// a new disk has stored outdated ones, as revision 1.
func FollowsFile(own *catalog.State) bool {
	s := &own.Settings
	onlyAdopted := s.Revision == 1 && !s.Copy && len(s.AccessKey) == 0
	return s.Revision == 0 || onlyAdopted && len(own.Volumes)+len(own.Targets) == 0
}
