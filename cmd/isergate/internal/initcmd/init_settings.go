package initcmd

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/internal/sitesetup"
)

// siteSettings returns what "config set" has set at the site, apart from the keys that this
// command's flags give another value.
func (s *setup) siteSettings() (values map[string]string, overridden []string, _ error) {
	values, err := sitesetup.DecodeSettings(s.shared.Files[sitesetup.SiteSettings])
	if err != nil {
		return nil, nil, fmt.Errorf("cannot read the settings of %s: %w", s.origin, err)
	}
	given := new(sitesetup.Document)
	if err := s.apply(given); err != nil {
		return nil, nil, err
	}
	for _, key := range slices.Sorted(maps.Keys(values)) {
		if own := given.Get(key); own != "" && own != values[key] {
			overridden = append(overridden, key)
			delete(values, key)
		}
	}
	return values, overridden, nil
}

// writeSiteSettings gives the node the site's settings for its first start, and returns the
// configuration that it will run with.
func (s *setup) writeSiteSettings(own config.Config) (config.Config, error) {
	values, overridden, err := s.siteSettings()
	if joins := s.shared.JoinToken != ""; joins && overridden != nil {
		s.Warn(`the site has set %s, which prevails once this node has joined: to keep this node's value, list the key under ignore_site_settings`, strings.Join(overridden, ", "))
	}
	if err == nil && len(values) == 0 && s.wasSetAside(sitesetup.SiteSettings) { // a start on the new disk has adopted the former ones
		err = s.create(sitesetup.SiteSettings, []byte("{}\n"), cmdshared.GroupReadable)
	}
	if err != nil || len(values) == 0 {
		return own, err
	}
	if !cli.Exists(s.path(sitesetup.SiteSettings)) {
		err = s.create(sitesetup.SiteSettings, sitesetup.EncodeSettings(values), cmdshared.GroupReadable)
	}
	withSite, _ := own.Overlay(values) // the node reports a conflict as a problem
	return withSite, err
}
