package config

import "github.com/isergate/isergate/gateway/units"

// serving holds the settings that only a node that serves hosts needs.
type serving struct {
	portals   []Portal
	readCache units.Size
}

func (c *Config) completeWitness() {
	if !c.Cluster.Witness {
		return
	}
	c.unused = serving{c.Portals, c.Cache.ReadCache}
	c.Portals, c.Cache.ReadCache = nil, 0
	if c.Demo {
		c.IgnoreWitness("the demo serves a volume")
	} else if c.Cluster.Listen == "" {
		c.IgnoreWitness("this node cannot join a cluster without cluster.listen")
	}
}

// IgnoreWitness undoes cluster.witness in a complete configuration, and adds a warning with the reason.
func (c *Config) IgnoreWitness(reason string) {
	if c.Cluster.Witness {
		c.Cluster.Witness, c.Portals, c.Cache.ReadCache = false, c.unused.portals, c.unused.readCache
		c.warnings = append(c.warnings, "cluster.witness has no effect, because "+reason+": remove the key")
	}
}
