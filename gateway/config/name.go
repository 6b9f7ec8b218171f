package config

import (
	"os"
	"regexp"

	"github.com/google/uuid"
)

var nodeName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$`)

func validName(name string) bool { return nodeName.MatchString(name) && uuid.Validate(name) != nil }

// NodeName returns Name, or else the host name. It is empty if that is no valid node name.
func (c *Config) NodeName() string {
	if host, _ := os.Hostname(); c.Name == "" && validName(host) {
		return host
	}
	return c.Name
}

func (c *Config) checkName(fault faultFunc) {
	if c.Name != "" && !validName(c.Name) {
		fault("name", "invalid node name %.70q: use 1 to 64 letters, digits, dots, underscores and dashes, the first a letter or digit, and no UUID", c.Name)
	}
}
