package main

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// This file gives a launcher's programs their own network, a sysfs that lists the stand-in adapter, and their cores.

// adapterIP is the stand-in's address. A gateway does not look for an adapter at a loopback address.
const adapterIP = "192.0.2.1"

// adapterSysfs is what a gateway reads about an adapter, below /sys/class.
var adapterSysfs = map[string]string{
	"infiniband_verbs/abi_version":           "6",
	"infiniband/standin0/node_type":          "1: CA",
	"infiniband/standin0/ports/1/link_layer": "Ethernet",
	"infiniband/standin0/ports/1/state":      "4: ACTIVE",
	"infiniband/standin0/ports/1/rate":       "100 Gb/sec (4X EDR)",
}

// isolateThread moves the calling thread into new namespaces. The thread must be locked, and never be unlocked.
func isolateThread() error {
	if err := unix.Unshare(unix.CLONE_NEWNET | unix.CLONE_NEWNS); err != nil {
		return fmt.Errorf("create network and mount namespaces: %w", err)
	}
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return fmt.Errorf("make the mounts private: %w", err)
	}
	const class = "/sys/class"
	if err := unix.Mount("none", class, "tmpfs", 0, ""); err != nil {
		return fmt.Errorf("cover %s: %w", class, err)
	}
	for name, text := range adapterSysfs {
		file := filepath.Join(class, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(text+"\n"), 0o644)); err != nil {
			return err
		}
	}
	if err := configureLoopback(); err != nil {
		return fmt.Errorf("configure the private network: %w", err)
	}
	return nil
}

// configureLoopback brings up the interface, and adds adapterIP.
func configureLoopback() error {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	up, err := unix.NewIfreq("lo")
	if err != nil {
		return err
	}
	up.SetUint16(unix.IFF_UP)
	alias, err := unix.NewIfreq("lo:1")
	if err != nil {
		return err
	}
	return errors.Join(alias.SetInet4Addr(netip.MustParseAddr(adapterIP).AsSlice()),
		unix.IoctlIfreq(fd, unix.SIOCSIFFLAGS, up), unix.IoctlIfreq(fd, unix.SIOCSIFADDR, alias))
}

// coreShares divides the cores that this process may use.
type coreShares struct {
	adapter int   // the last one
	targets []int // the others
}

func divideCores() (coreShares, error) {
	var allowed unix.CPUSet
	if err := unix.SchedGetaffinity(0, &allowed); err != nil {
		return coreShares{}, err
	}
	var all []int
	for core := 0; len(all) < allowed.Count(); core++ {
		if allowed.IsSet(core) {
			all = append(all, core)
		}
	}
	last := len(all) - 1
	if last < 1 {
		return coreShares{}, errors.New("the adapter part needs two cores: the stand-in keeps one busy")
	}
	return coreShares{all[last], all[:last]}, nil
}

// crowded reports whether there are too few cores for so many nodes. All but the first then share the adapter's.
func (c coreShares) crowded(nodes int) bool { return len(c.targets) < nodes }

// of returns the cores of one of so many nodes.
func (c coreShares) of(node, nodes int) []int {
	switch {
	case !c.crowded(nodes):
		each := len(c.targets) / nodes
		return c.targets[node*each:][:each]
	case node == 0:
		return c.targets
	}
	return []int{c.adapter}
}

func pinThread(cores []int) error {
	var set unix.CPUSet
	for _, core := range cores {
		set.Set(core)
	}
	return unix.SchedSetaffinity(0, &set)
}
