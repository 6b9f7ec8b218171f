package initcmd

import (
	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/internal/sitesetup"
)

// isWitness follows the flags, or else the role of the replaced node.
func (s *setup) isWitness() bool {
	if d := new(sitesetup.Document); s.assigns("cluster.witness") && s.apply(d) == nil {
		return d.IsTrue("cluster.witness")
	}
	if old := s.shared.Replaced; old != nil && old.Witness && !s.flags.Changed("witness") {
		return true
	}
	return s.witness
}

// servesAPI is false for a site's witness, which is often a less guarded machine, unless its operator
// has asked for a listener or has given it a token.
func (s *setup) servesAPI() bool {
	further := s.origin != "" || s.flags.Changed("join")
	return !further || !s.isWitness() || s.asksForAPI()
}

func (s *setup) asksForAPI() bool {
	return cli.Exists(s.path(sitesetup.APIToken)) || s.assigns("api.listen") || s.assigns("dashboard.listen")
}

// applicant describes this node, so that the site sends only the secrets that it needs.
func (s *setup) applicant() gateway.Applicant {
	chosen := s.flags.Changed("witness") || s.assigns("cluster.witness") || s.asksForAPI()
	return gateway.Applicant{
		Name: s.value("name"), Address: s.listenAddress("cluster"), Replace: s.replace,
		Witness: !s.servesAPI(), Server: chosen && s.servesAPI(),
	}
}

// closeWitness removes the API's and the dashboard's listeners and secrets from a witness's configuration.
func (s *setup) closeWitness(d *sitesetup.Document) {
	if !s.servesAPI() {
		d.Delete("api")
		d.Delete("dashboard")
	}
}

func (s *setup) clientAdvice() string {
	switch {
	case !s.servesAPI():
		return "A witness serves no remote clients, so give them only the servers' addresses."
	case cli.Exists(s.path(sitesetup.TrustedFile)):
		return "Remote clients need ca.pem and api.token from that directory."
	}
	return "Remote clients need api.crt and api.token from that directory."
}
