package meta

// A feature level says what a node's program accepts in the state. Each node records its own in
// Node.Knows at every start. The first release is level 1. Unlike Version, raising the level does
// not change how commands are encoded.
const (
	// LevelExtendedTargets adds iSCSI names outside RFC 3722, CHAP rotation, and more than 1,024 targets.
	LevelExtendedTargets = 2
	// Level is the feature level of this program.
	Level = LevelExtendedTargets
)

// NodesBelow returns the addresses of the members, online or not, that lack a feature level.
func (s *State) NodesBelow(level uint8) (addresses []string) {
	for _, n := range s.Nodes {
		if n.State != Gone && n.Knows < level {
			addresses = append(addresses, n.Address)
		}
	}
	return addresses
}
