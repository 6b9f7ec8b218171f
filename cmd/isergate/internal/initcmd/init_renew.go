package initcmd

import (
	"bytes"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/textfile"
	"github.com/isergate/isergate/internal/sitesetup"
)

// A machine that has lost only its data disk still has its configuration. The site's part of that may
// be outdated, because "config set" stores its changes in the data directory. So --replace and
// --existing-site renew the site's part, and keep the node's own.

// earlierSetup is the configuration that is being renewed.
type earlierSetup struct {
	config.Config
	document *sitesetup.Document
}

func (s *setup) mayRenew() bool { return s.replace != "" || s.existingSite }

// beginRenewal refuses a node that is in use, and makes its values the defaults of the flags.
func (s *setup) beginRenewal(file string) error {
	old, err := config.Load(file, config.Flags{})
	if err != nil {
		return fmt.Errorf("cannot tell whether this node is in use: %w: correct the file, or rename it", err)
	}
	checked := old
	if s.flags.Changed("journal-dir") {
		checked.Cache.JournalDir = s.value("journal-dir")
	}
	if err := gateway.CheckUnused(&checked); err != nil {
		return fmt.Errorf("%s was not renewed: %w", file, err)
	}
	_, text := old.Source()
	d, err := sitesetup.Parse(text)
	if err != nil {
		return err
	}
	s.earlier = &earlierSetup{old, d}
	s.setDefault("data-dir", old.DataDir)
	listeners := s.earlier.listeners()
	for name, address := range listeners {
		if _, port, err := net.SplitHostPort(address); err == nil && port != "0" {
			s.setDefault(name+"-port", port)
		}
	}
	s.setDefault("address", specificHost(listeners["portal"]))
	if s.keepsAddress() {
		s.setDefault("cluster-address", specificHost(listeners["cluster"]))
	}
	return nil
}

func (s *setup) setDefault(flag, value string) {
	if value != "" && !s.flags.Changed(flag) {
		_ = s.flags.Lookup(flag).Value.Set(value) // it is from a valid configuration
	}
}

// specificHost returns "" for a listener on all addresses.
func specificHost(address string) string {
	host, _, _ := net.SplitHostPort(address)
	if net.ParseIP(host).IsUnspecified() {
		return ""
	}
	return host
}

func (e *earlierSetup) listeners() map[string]string {
	all := map[string]string{"cluster": e.Cluster.Listen, "api": e.API.Listen, "dashboard": e.Dashboard.Listen, "metrics": e.Metrics.Listen}
	if len(e.Portals) > 0 {
		all["portal"] = e.Portals[0].Listen
	}
	return all
}

func (s *setup) keepsAddress() bool {
	return !s.flags.Changed("address") || slices.ContainsFunc(s.earlier.Portals, func(p config.Portal) bool { return specificHost(p.Listen) == s.address })
}

// keepOwnSettings copies what describes this machine from the earlier configuration.
func (s *setup) keepOwnSettings(d *sitesetup.Document) {
	if s.earlier == nil {
		return
	}
	for _, key := range slices.Concat(sitesetup.NodeKeys, s.earlier.IgnoreSiteSettings) {
		if s.keeps(key) {
			d.Copy(s.earlier.document, key)
		}
	}
}

func (s *setup) keeps(key string) bool {
	switch key {
	case "cluster.token_file", "cluster.witness", "demo":
		return false
	case "name", "cluster.zone":
		return s.shared.Replaced == nil
	case "portals":
		return s.keepsAddress() && !s.flags.Changed("portal-port")
	case "cluster.listen", "cluster.advertise":
		return s.keepsAddress() && !s.flags.Changed("cluster-port") && !s.flags.Changed("cluster-address")
	}
	listener, listens := strings.CutSuffix(key, ".listen")
	return !listens || s.keepsAddress() && !s.flags.Changed(listener+"-port")
}

// renewsCredentials is false for a node that uses its own S3 key in place of the site's.
func (s *setup) renewsCredentials() bool {
	return s.earlier != nil && !slices.Contains(s.earlier.IgnoreSiteSettings, config.S3Key)
}

// renewBucketAccess clears the way for new credentials. A rebuild that is given none uses the old ones.
func (s *setup) renewBucketAccess(credentials []byte) error {
	if s.earlier == nil || credentials == nil && (s.join == "" || !s.renewsCredentials()) {
		return nil
	}
	if err := s.setAsideUnless(sitesetup.Credentials, credentials); err != nil {
		return err
	}
	own, err := textfile.Read(s.path(sitesetup.Environment))
	if err != nil {
		return nil // useBucketAccess writes the site's
	}
	wanted, shared := s.shared.Files[sitesetup.Environment]
	if !shared {
		wanted = own
	}
	if !shared || s.credentialsFile != "" {
		wanted = sitesetup.WithoutS3Key(wanted)
	}
	if err := s.setAsideUnless(sitesetup.Environment, wanted); err != nil {
		return err
	}
	return s.ensure(sitesetup.Environment, wanted, cmdshared.GroupReadable)
}

// renewSiteFiles clears the way for the site's secrets, and for the files that follow from them.
func (s *setup) renewSiteFiles() error {
	if s.earlier == nil {
		return nil
	}
	files, err := s.siteFiles()
	if err != nil {
		return err
	}
	for name, key := range sitesetup.FileKeys {
		if text, shared := files[name]; shared && key != "" {
			if err := s.setAsideUnless(name, text); err != nil {
				return err
			}
		}
	}
	names := []string{sitesetup.SiteSettings, "isergate.yaml" + config.MountsSuffix, joinFile, provisionalFile}
	if text, _ := textfile.Read(s.path("api.crt")); sitesetup.IssuedNames(text) != nil { // the operator's own stays
		names = append(names, "api.crt", "api.key", sitesetup.TrustedFile)
	}
	return s.setAside(names...)
}

func (s *setup) setAsideUnless(name string, content []byte) error {
	if old, err := textfile.Read(s.path(name)); err == nil && bytes.Equal(old, content) {
		return nil
	}
	return s.setAside(name)
}
