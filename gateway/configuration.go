package gateway

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/sitesettings"
	"github.com/isergate/isergate/objectstore"
)

// WithSiteSettings lays the site's settings, as a node last stored them, over its complete
// configuration. The S3 key is nil unless the site has set one. The node need not run.
func WithSiteSettings(c config.Config) (config.Config, *objectstore.Credentials, error) {
	site, err := sitesettings.Stored(&c)
	r := sitesettings.Resolve(c, site)
	return r.Config, r.S3Key, err
}

// SettingInWords describes the value of one of config.Keys, as in "7 days". It hides secrets.
func SettingInWords(c *config.Config, key string) string { return sitesettings.Words(c, key) }

// current returns the configuration in force, which must not be modified.
func (n *Node) current() *config.Config {
	if n.settings == nil {
		return &n.cfg
	}
	return &n.settings.View().Current
}

func (n *Node) deletionDelay() time.Duration { return n.current().DeletionDelay }

// tokenDelay gives the API the deletion delay of a token's request.
type tokenDelay struct{ n *Node }

// DeletionDelay does not wait for the reconciler, which may lag behind the catalogue that has admitted the token.
func (d tokenDelay) DeletionDelay() time.Duration {
	d.n.followSettings(false)
	return d.n.deletionDelay()
}

// trackSettings is called once the data directory has decided whether the node is a witness.
func (n *Node) trackSettings(site catalog.Settings) {
	file := n.loaded
	if n.noWitness != "" {
		file.IgnoreWitness(n.noWitness)
		n.cfg = sitesettings.Resolve(file, site).Config
	}
	n.settings = sitesettings.NewTracker(n.cfg, file, site, n.settingsChanged)
	n.settingsChanged(new(sitesettings.View), n.settings.View())
}

func (n *Node) followSettings(current bool) { n.settings.Follow(n.catalog, current) }

func (n *Node) settingsChanged(was, now *sitesettings.View) {
	if rejected := now.Next.Rejected; len(rejected) == 0 {
		n.events.End("site_settings_rejected", uuid.Nil)
	} else if !slices.Equal(rejected, was.Next.Rejected) {
		n.events.Emit("warning", "site_settings_rejected", uuid.Nil, "this node runs without some of the site's settings: "+strings.Join(rejected, "; "))
	}
	if n.configured != nil {
		n.configured(now.Current)
	}
	n.copyingSettings.Raise()
}

// storeSettings keeps the site's settings in the node's own catalogue, which the next start reads
// before it has a quorum.
func (n *Node) storeSettings(context.Context) error {
	site := n.settings.View().Site
	if site.Equal(n.own.State().Settings) {
		return nil
	}
	_, err := n.own.Update(func(s *catalog.State) error {
		s.Settings = site
		s.Settings.Copy = n.member != nil && site.Revision > 0
		return nil
	})
	return err
}

// adoptSettings makes the settings that "isergate init" has fetched those of a standalone node.
func (n *Node) adoptSettings(ctx context.Context) error {
	if state := n.own.State(); !sitesettings.FollowsFile(&state) || rules.Require(&state, rules.SiteSettings) != nil {
		return nil
	}
	return n.storeSettings(ctx)
}

// explainSettings adds the way back to the error of a start.
func explainSettings(err error, r *sitesettings.Resolved) error {
	keys := r.StartKeys()
	if len(keys) == 0 || errors.Is(err, ErrLocked) {
		return err
	}
	return fmt.Errorf("%w\nIf a setting of the site is the cause, add \"ignore_site_settings: [%s]\" to this node's configuration file, "+
		"start the node, and correct the setting with \"isergate config set\"", err, strings.Join(keys, ", "))
}
