package testsite

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/internal/initconfig"
	"github.com/isergate/isergate/internal/sitesetup"
)

// settingsOfInit returns the shared settings that "isergate init" writes for the site's bucket.
func (s *WorldSite) settingsOfInit() config.Config {
	var d, given sitesetup.Document
	given.Set("bucket.url", s.Options.Bucket.URL)
	initconfig.NewSite(&d, &given)
	text, err := d.Text()
	NoError(s.W.T, err)
	c, _, faults := config.Parse(text)
	if len(faults) > 0 {
		s.W.T.Fatal(faults)
	}
	return c
}

// fetchSetup is "isergate cluster token --keys" on from, and the first step of "isergate init --join".
func (n *SimNode) fetchSetup(from *SimNode, replace string) (gateway.SiteSetup, error) {
	ctx := n.Site.W.T.Context()
	token, err := from.Client.NewToken(ctx, api.NewToken{Keys: true})
	if err != nil {
		return gateway.SiteSetup{}, err
	}
	return gateway.FetchSiteSetup(ctx, token.Token, gateway.Applicant{Address: n.Cfg.Cluster.Listen, Replace: replace})
}

// InitToReplace is "isergate init --join --replace" on a wiped node.
func (n *SimNode) InitToReplace(from *SimNode, id string) error {
	s, err := n.fetchSetup(from, id)
	if err != nil {
		return err
	}
	if s.Replaced != nil {
		s.JoinToken += "\n" + s.Replaced.ID
	}
	n.Cfg.Cluster.TokenFile = filepath.Join(n.Site.dir, n.Name+".token")
	return os.WriteFile(n.Cfg.Cluster.TokenFile, []byte(s.JoinToken), 0o600)
}

// Whole returns an error until a node has joined, and the cluster has no other nodes than the site.
func (n *SimNode) Whole() error {
	c, err := n.Client.Cluster(n.Site.W.T.Context())
	if err == nil && (!c.Member || c.JoinPending != "" || len(c.Nodes) != len(n.Site.Nodes)) {
		err = fmt.Errorf("node %s has not replaced the old one: %+v", n.Name, c)
	}
	return err
}

func (n *SimNode) Healthy() error {
	h, err := n.Client.Health(n.Site.W.T.Context())
	if err == nil && h.Verdict != api.SeverityOK {
		err = fmt.Errorf("%+v", h.Problems)
	}
	return err
}
