// Package connect writes the commands with which a host attaches a target.
package connect

import (
	"cmp"
	"embed"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"
	"text/template"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/scsi"
)

// The kinds of host whose steps differ from those of the others. See api.HostKinds.
const (
	Multipath        = "multipath"
	LibvirtMultipath = "libvirt-multipath"
	Libvirt          = "libvirt"
	QEMU             = "qemu"
)

// GuestsLogIn reports whether each guest's QEMU logs in on a kind of host.
func GuestsLogIn(kind string) bool { return kind == Libvirt || kind == QEMU }

// Host is what the commands are made from.
type Host struct {
	Target    api.Target
	ACL       api.ACL          // the zero value if the initiator has no entry
	Initiator string           // empty if unknown
	Portals   []string         // HOST:PORT; at least one
	Fabrics   []string         // of the first portal, for iSER; nil if unknown
	Disks     []api.Attachment // the target's LUNs
	Floating  string           // HOST:PORT that moves to a working node; empty if the site has none
	// ManyGuests means that the disks may belong to several guests.
	ManyGuests bool
}

//go:embed hosts*.tmpl
var hostFiles embed.FS

var templates = template.Must(template.New("").Funcs(template.FuncMap{
	"sh": shell, "ps": powerShell,
	"naaPrefix": func() string { return fmt.Sprintf("%x", scsi.Identity{}.NAA())[:7] }, // the format and the company ID
	"diskXML":   networkDisk, "guestVariable": guestVariable,
	"qemu": strings.NewReplacer(",", ",,").Replace,
	"host": func(address string) (host string, err error) { host, _, err = net.SplitHostPort(address); return },
	"port": func(address string) (port string, err error) { _, port, err = net.SplitHostPort(address); return },
}).ParseFS(hostFiles, "*.tmpl"))

// onlyPortal returns the address for QEMU's initiator, which has no multipath.
func (h Host) onlyPortal() string { return cmp.Or(h.Floating, h.Portals[0]) }

// Text returns the commands for one of api.ConnectKinds.
func Text(kind string, h Host) (string, error) {
	portal := h.Portals[0]
	if GuestsLogIn(kind) {
		portal = h.onlyPortal()
	}
	host, _, _ := net.SplitHostPort(portal)
	var b strings.Builder
	data := struct {
		Host
		Kind, Portal string
		Adapter      string
		IWARP        bool
		Loopback     bool
	}{h, kind, portal, cmp.Or(strings.Join(h.Fabrics, " or "), "RDMA"), h.Fabrics == nil || slices.Contains(h.Fabrics, "iWARP"), net.ParseIP(host).IsLoopback()}
	err := cmp.Or(templates.ExecuteTemplate(&b, "notes", data), templates.ExecuteTemplate(&b, kind, data))
	return strings.TrimSpace(b.String()) + "\n", err
}

var (
	plainWord        = regexp.MustCompile(`^[\w.:/=,@%+-]+$`)
	powerShellQuotes = regexp.MustCompile(`['‘’‚‛]`) // it treats them all alike
)

func shell(s string) string {
	if plainWord.MatchString(s) {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}

func powerShell(s string) string { return "'" + powerShellQuotes.ReplaceAllString(s, "$0$0") + "'" }
