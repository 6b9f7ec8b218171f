package config

import "cmp"

// ISCSI configures logins over both transports.
type ISCSI struct {
	// RequireDiscoveryCHAP makes an initiator authenticate for discovery, with the credentials of
	// any of its ACL entries.
	RequireDiscoveryCHAP bool `yaml:"require_discovery_chap"`
	// MaxSessions bounds the sessions of this node. A quarter of them may be discovery sessions.
	MaxSessions int `yaml:"max_sessions"`
	// MaxLogins bounds the logins in progress. Half of them may come from one address.
	MaxLogins int `yaml:"max_logins"`
}

func (c *ISCSI) complete(fault faultFunc) {
	const least, most = 4, 1 << 15 // a session and its replacement each need one of the 16-bit TSIHs
	limit := func(value *int, key string, preset int) {
		if *value = cmp.Or(*value, preset); *value < least || *value >= most {
			fault(key, "%d is outside %d to %d", *value, least, most-1)
		}
	}
	limit(&c.MaxSessions, "iscsi.max_sessions", 8192)
	limit(&c.MaxLogins, "iscsi.max_logins", 2048)
}
