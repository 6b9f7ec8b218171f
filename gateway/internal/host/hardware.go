package host

import (
	"io/fs"
	"os"
	"path"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/fabric"
	"github.com/isergate/isergate/iser/verbs"
)

// Hardware describes this machine and process. It omits whatever it cannot read.
func Hardware(withAdapters bool) api.Hardware {
	var name unix.Utsname
	var usage unix.Rusage
	_, _ = unix.Uname(&name), unix.Getrusage(unix.RUSAGE_SELF, &usage) // they fail only for invalid arguments
	cpu := time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
	h := api.Hardware{Kernel: unix.ByteSliceToString(name.Release[:]), CPUSeconds: cpu.Seconds()}
	if withAdapters {
		for _, link := range verbs.Links() {
			h.Adapters = append(h.Adapters, sysfs{os.DirFS("/sys")}.adapter(link))
		}
	}
	return h
}

// sysfs is the tree at /sys.
type sysfs struct{ fs.FS }

// adapter describes a port. It reads no GUID, MAC address or serial number, because users publish the result.
func (s sysfs) adapter(l verbs.Link) api.RDMAAdapter {
	device := path.Join("class/infiniband", l.Device)
	port := path.Join(device, "ports", strconv.Itoa(l.Port))
	a := api.RDMAAdapter{Device: l.Device, Port: l.Port, Link: l.Type, Active: l.Active, Rate: printable(l.Rate)}
	a.MTUs, a.Counters = s.mtus(fabric.Port{Device: l.Device, Number: l.Port}), s.counters(device, port)

	// Older kernels make a software device the child of its network card, so the lack of a card
	// does not suffice. rdma-core overwrites node_desc, so that does not suffice either.
	hasCard := s.exists(device, "device")
	describedAsSIW := strings.HasPrefix(s.text(device, "node_desc"), "Software iWARP")
	switch {
	case s.exists(device, "parent"):
		a.Model, a.Driver, a.Software = "soft-RoCE", "rdma_rxe", true
	case describedAsSIW, l.Type == verbs.IWARP && !hasCard:
		a.Model, a.Driver, a.Software = "soft-iWARP", "siw", true
	default:
		a.Model, a.Firmware, a.Driver = s.model(device), s.text(device, "fw_ver"), s.driver(device)
	}
	return a
}

// vendors names the makers of RDMA adapters by their PCI ID.
var vendors = map[string]string{"1077": "QLogic", "1425": "Chelsio", "14e4": "Broadcom", "15b3": "Mellanox", "8086": "Intel"}

// model includes the PCI ID, which is all that some drivers supply.
func (s sysfs) model(device string) string {
	id := strings.ToLower(s.property(device, "PCI_ID"))
	vendor, _, _ := strings.Cut(id, ":")
	words := []string{s.text(device, "hca_type"), s.text(device, "board_id")}
	if !strings.HasPrefix(words[0], vendors[vendor]) {
		words[0] = vendors[vendor] + " " + words[0]
	}
	if id != "" {
		words = append(words, "["+id+"]")
	}
	return strings.Join(strings.Fields(strings.Join(words, " ")), " ")
}

// driver names the driver of the card. Most of those in the kernel's tree state no version.
func (s sysfs) driver(device string) string {
	name := s.property(device, "DRIVER")
	if name == "" {
		return ""
	}
	return strings.TrimSpace(name + " " + s.text("module", name, "version"))
}

// property returns a value from the uevent file of a device's card.
func (s sysfs) property(device, key string) string {
	content, _ := fs.ReadFile(s, path.Join(device, "device/uevent"))
	for line := range strings.Lines(string(content)) {
		value, found := strings.CutPrefix(line, key+"=")
		if found {
			return printable(value)
		}
	}
	return ""
}

func (s sysfs) mtus(p fabric.Port) map[string]int {
	mtus, tree := map[string]int{}, fabric.Sysfs(s)
	for _, name := range tree.Interfaces(p) {
		mtus[printable(name)] = tree.MTU(name)
	}
	return mtus
}

func (s sysfs) counters(device, port string) map[string]uint64 {
	counters := map[string]uint64{}
	add := func(parent, group string) {
		for _, name := range s.list(parent, group) {
			value, ok := s.number(parent, group, name)
			if ok && name != "lifespan" { // a setting
				counters[group+"/"+printable(name)] = value
			}
		}
	}
	add(port, "counters")
	if s.exists(port, "hw_counters") {
		add(port, "hw_counters")
	} else {
		add(device, "hw_counters") // some drivers count only for the whole adapter
	}
	return counters
}

func (s sysfs) exists(name ...string) bool {
	_, err := fs.Stat(s, path.Join(name...))
	return err == nil
}

func (s sysfs) list(dir ...string) (names []string) {
	entries, _ := fs.ReadDir(s, path.Join(dir...))
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

func (s sysfs) text(name ...string) string {
	content, _ := fs.ReadFile(s, path.Join(name...))
	return printable(string(content))
}

func (s sysfs) number(name ...string) (uint64, bool) {
	value, err := strconv.ParseUint(s.text(name...), 10, 64)
	if err != nil {
		return 0, false
	}
	return value, true
}

// printable makes text from firmware fit for a table cell.
func printable(text string) string {
	const maxLength = 80
	text = strings.Map(func(r rune) rune {
		if r < ' ' || r > '~' {
			return '?'
		}
		return r
	}, strings.TrimSpace(text))
	return text[:min(len(text), maxLength)]
}
