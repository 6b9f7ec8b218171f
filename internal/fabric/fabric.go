// Package fabric finds out which RDMA ports carry the traffic of a network interface. It reads only
// sysfs and the routes, so it works without rdma-core, and for adapters that cannot be opened.
package fabric

import (
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
)

// maxStack bounds a stack of interfaces, such as a VLAN on a bridge on a bond.
const maxStack = 8

// Sysfs is a tree like the one at /sys. Whatever it lacks counts as absent.
type Sysfs struct{ fs.FS }

// System is the sysfs of this machine.
var System = Sysfs{os.DirFS("/sys")}

// Port is one port of an RDMA device.
type Port struct {
	Device string // such as mlx5_0
	Number int
}

func (p Port) device() string { return path.Join("class/infiniband", p.Device) }

func (p Port) dir() string { return path.Join(p.device(), "ports", strconv.Itoa(p.Number)) }

// Ports lists the ports of all devices, without querying their drivers.
func (s Sysfs) Ports() (ports []Port) {
	for _, device := range s.list("class/infiniband") {
		for _, name := range s.list("class/infiniband", device, "ports") {
			number, err := strconv.Atoi(name)
			if err == nil {
				ports = append(ports, Port{device, number})
			}
		}
	}
	return ports
}

// IsIWARP reports whether a port's device speaks iWARP.
func (s Sysfs) IsIWARP(p Port) bool {
	return strings.HasSuffix(s.text(p.device(), "node_type"), "RNIC")
}

// Interfaces returns the interfaces in a port's table of GIDs, which also has VLANs and bonds. On
// InfiniBand that table names none, and the card's IPoIB interfaces count instead.
func (s Sysfs) Interfaces(p Port) []string {
	names := s.values(p.dir(), "gid_attrs/ndevs")
	if names != nil {
		return names
	}
	for _, name := range s.list(p.device(), "device/net") {
		if s.text(p.device(), "device/net", name, "dev_port") == strconv.Itoa(p.Number-1) {
			names = append(names, name)
		}
	}
	return names
}

// Carrying returns the ports of an interface, and of the interfaces below it.
func (s Sysfs) Carrying(name string) []Port {
	stack := s.stack(name, maxStack)
	return slices.DeleteFunc(s.Ports(), func(p Port) bool {
		own := s.Interfaces(p)
		return !slices.ContainsFunc(stack, func(name string) bool { return slices.Contains(own, name) || s.sharesMAC(p, name) })
	})
}

// sharesMAC reports whether an iWARP port's GID begins with the MAC address of an interface. Linux 6.1
// shows in no other way to which interface a siw device belongs.
func (s Sysfs) sharesMAC(p Port, name string) bool {
	if !s.IsIWARP(p) {
		return false
	}
	gid := strings.ReplaceAll(s.text(p.dir(), "gids/0"), ":", "")
	mac := strings.ReplaceAll(s.text("class/net", name, "address"), ":", "")
	return strings.Trim(mac, "0") != "" && strings.HasPrefix(gid, mac)
}

func (s Sysfs) stack(name string, depth int) []string {
	if name == "" || depth == 0 {
		return nil
	}
	names := []string{name}
	for _, entry := range s.list("class/net", name) {
		lower, found := strings.CutPrefix(entry, "lower_")
		if found {
			names = append(names, s.stack(lower, depth-1)...)
		}
	}
	return names
}

// Spanned returns the devices below a bond or bridge, if it has several of one kind. An address is
// served on only one of them, while requests arrive at any.
func (s Sysfs) Spanned(name string) []string {
	byKind := map[bool][]string{}
	for _, p := range s.Carrying(name) {
		iwarp := s.IsIWARP(p)
		byKind[iwarp] = slices.Compact(append(byKind[iwarp], p.Device))
	}
	for _, iwarp := range []bool{false, true} {
		if len(byKind[iwarp]) > 1 {
			return byKind[iwarp]
		}
	}
	return nil
}

// MTU returns the MTU of an interface, or 0.
func (s Sysfs) MTU(name string) int {
	mtu, err := strconv.ParseUint(s.text("class/net", name, "mtu"), 10, 30)
	if err != nil {
		return 0
	}
	return int(mtu)
}

// RoCEVersions returns the versions that a RoCE port accepts: "v1", "v2" or "v1 v2".
func (s Sysfs) RoCEVersions(p Port) string {
	var versions []string
	types := s.values(p.dir(), "gid_attrs/types")
	if slices.Contains(types, "IB/RoCE v1") {
		versions = append(versions, "v1")
	}
	if slices.Contains(types, "RoCE v2") {
		versions = append(versions, "v2")
	}
	return strings.Join(versions, " ")
}

// values returns the distinct contents of a directory's files. Reading an unused GID fails.
func (s Sysfs) values(dir ...string) (values []string) {
	for _, name := range s.list(dir...) {
		value := s.text(path.Join(dir...), name)
		if value != "" && !slices.Contains(values, value) {
			values = append(values, value)
		}
	}
	return values
}

func (s Sysfs) list(dir ...string) (names []string) {
	entries, _ := fs.ReadDir(s, path.Join(dir...))
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

func (s Sysfs) text(name ...string) string {
	content, _ := fs.ReadFile(s, path.Join(name...))
	return strings.TrimSpace(string(content))
}
