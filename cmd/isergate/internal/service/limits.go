package service

import (
	"fmt"

	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/units"
)

// Limits are the settings of the unit that follow a node's sizes.
type Limits struct {
	MemoryLow units.Size
	Files     uint64
}

// shippedLimits are those of deploy/systemd/isergate.service.
var shippedLimits = Limits{2 * units.GiB, 524288}

// LimitsFor returns the limits for a complete configuration, on a machine with the given memory.
// They are never below those of the shipped unit.
func LimitsFor(c *config.Config, machine units.Size) Limits {
	// Twice the setting also covers the program and the cached pages of the maps.
	low := min(2*c.Memory, machine/4*3) / units.GiB * units.GiB
	return Limits{max(low, shippedLimits.MemoryLow), max(c.SuitableFiles(), shippedLimits.Files)}
}

// settings returns the lines that raise the shipped limits.
func (l Limits) settings() (lines []string) {
	if l.MemoryLow > shippedLimits.MemoryLow {
		lines = append(lines, fmt.Sprintf("MemoryLow=%dG", int64(l.MemoryLow/units.GiB)))
	}
	if l.Files > shippedLimits.Files {
		lines = append(lines, fmt.Sprintf("LimitNOFILE=%d", l.Files))
	}
	return lines
}
