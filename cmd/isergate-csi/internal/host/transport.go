package host

import (
	"slices"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/verbs"
)

// transportsFor returns the transports to try at a portal, in order. Auto skips iSER unless an active
// port is on one of the portal's fabrics, because such a login fails only after a timeout.
func transportsFor(setting string, portal api.Path, links []verbs.Link) []string {
	wanted := []string{setting}
	if setting == Auto {
		wanted = []string{TCP}
		if slices.ContainsFunc(links, func(l verbs.Link) bool {
			return l.Active && (portal.Fabrics == nil || slices.Contains(portal.Fabrics, l.Type)) // nil: unknown
		}) {
			wanted = []string{ISER, TCP}
		}
	}
	return slices.DeleteFunc(wanted, func(t string) bool { return !slices.Contains(portal.Transports, t) })
}

// CountPaths returns how many of a disk's paths are logged in, and how many this host should have.
func (h *Host) CountPaths(a api.Attachment) (up, wanted int) {
	paths := pathsOf(a)
	for _, p := range paths {
		if p.session.up() {
			up++
		}
	}
	if len(paths) < len(a.Portals) {
		links := verbs.Links()
		for _, portal := range a.Portals {
			if len(transportsFor(h.Transport, portal, links)) > 0 {
				wanted++
			}
		}
	}
	return up, max(wanted, len(paths))
}
