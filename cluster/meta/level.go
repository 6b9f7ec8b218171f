package meta

import (
	"strings"
)

// A feature level says what a node's program accepts in the state. Each node records its own in
// Node.Knows at every start. The first release is level 1. Unlike Version, raising the level does
// not change how commands are encoded.
const (
	// LevelExtendedTargets adds iSCSI names outside RFC 3722, CHAP rotation, and more than 1,024 targets.
	LevelExtendedTargets = 2
	// LevelFormat3 adds object format 3 and everything that depends on it. It cannot be undone, so
	// it is used only once State.Level has been raised to it.
	LevelFormat3 = 3
	// LevelFormat4 adds the formats that docs/develop/formats.md lists for level 4. Like LevelFormat3,
	// it is used only once State.Level has been raised to it.
	LevelFormat4 = 4
	// LevelFormat5 adds the formats listed for level 5, under the same rule.
	LevelFormat5 = 5
	// LevelFormat6 adds the formats listed for level 6, under the same rule.
	LevelFormat6 = 6
	// LevelFormat7 adds the formats listed for level 7, under the same rule.
	LevelFormat7 = 7
	// LevelFormat8 adds the formats listed for level 8, under the same rule.
	LevelFormat8 = 8
	// LevelFormat9 adds the formats listed for level 9, under the same rule.
	LevelFormat9 = 9
	// Level is the feature level of the second release. A released constant cannot change, so use
	// SupportedLevel for that of this program.
	Level = LevelFormat3
)

// SupportedLevel returns the feature level of this program.
func SupportedLevel() uint8 { return LevelFormat9 }

// NodesBelow returns the addresses of the members, online or not, that lack a feature level.
func (s *State) NodesBelow(level uint8) (addresses []string) {
	for _, n := range s.Nodes {
		if n.State != Gone && n.Knows < level {
			addresses = append(addresses, n.Address)
		}
	}
	return addresses
}

// checkLevel is part of the state machine, so a join and a finalization cannot pass each other.
func (s *State) checkLevel() error {
	if old := s.NodesBelow(s.Level); len(old) > 0 {
		return refused("format level %d needs a newer version of isergate on %s", s.Level, strings.Join(old, ", "))
	}
	return nil
}
