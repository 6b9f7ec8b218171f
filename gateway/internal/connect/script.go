package connect

import (
	"embed"
	"slices"
	"strings"
	"text/template"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
)

// Setup is what the script of a Linux host is made from.
type Setup struct {
	Host      string // its name, or else Initiator
	Initiator string
	// Transport is config.TransportTCP or config.TransportISER. If it is empty, the script keeps the
	// one that the host uses.
	Transport string
	Paths     []api.Path // of all transports
	Logins    []Login
	// Guests means that the disks belong to libvirt's guests.
	Guests bool
}

// Portals returns the addresses that serve a transport.
func (s Setup) Portals(transport string) (addresses []string) {
	for _, p := range s.Paths {
		if slices.Contains(p.Transports, transport) {
			addresses = append(addresses, p.Address)
		}
	}
	return addresses
}

// OtherPortal is a portal that lacks a transport.
type OtherPortal struct {
	Address string
	Heir    string // a portal of the same node that has the transport, if any does
}

// OtherPortals returns the portals that do not serve a transport.
func (s Setup) OtherPortals(transport string) (others []OtherPortal) {
	serves := func(p api.Path) bool { return slices.Contains(p.Transports, transport) }
	for _, p := range s.Paths {
		if serves(p) {
			continue
		}
		other := OtherPortal{Address: p.Address}
		heir := slices.IndexFunc(s.Paths, func(q api.Path) bool { return q.Node == p.Node && serves(q) })
		if heir >= 0 {
			other.Heir = s.Paths[heir].Address
		}
		others = append(others, other)
	}
	return others
}

// UsualTransport returns the transport of a new host for which none is stated.
func (s Setup) UsualTransport() string {
	if s.Portals(config.TransportTCP) == nil {
		return config.TransportISER
	}
	return config.TransportTCP
}

// Fabrics returns the fabrics over which the online nodes serve iSER, separated by spaces, or nothing
// if one of them has not said.
func (s Setup) Fabrics() string {
	var all []string
	for _, p := range s.Paths {
		if !p.Online || !slices.Contains(p.Transports, config.TransportISER) {
			continue
		}
		if p.Fabrics == nil {
			return ""
		}
		all = append(all, p.Fabrics...)
	}
	slices.Sort(all)
	return strings.Join(slices.Compact(all), " ")
}

// A host leaves a silent node after the sum of these timers, in seconds. With Linux's defaults, that is 15.
const (
	pingInterval = 1 // of silence, after which the host sends a ping
	pingTimeout  = 3 // for its answer
	failTimeout  = 1 // for a broken session to return, before its commands go to another path
)

// Login is one of a host's targets.
type Login struct {
	Target string
	CHAP   *api.Credentials // nil without authentication
	Disks  []api.Attachment
}

//go:embed script*.tmpl
var scriptFiles embed.FS

var scripts = template.Must(template.Must(templates.Clone()).Funcs(template.FuncMap{
	"sectors":      func(bytes int64) int64 { return bytes / 512 },
	"transports":   func() []string { return []string{config.TransportISER, config.TransportTCP} },
	"pingInterval": func() int { return pingInterval },
	"pingTimeout":  func() int { return pingTimeout },
	"failTimeout":  func() int { return failTimeout },
	"serialLength": func() int { return serialLength },
	"mountOptions": func() string { return api.MountOptions },
}).ParseFS(scriptFiles, "*.tmpl"))

// Script returns a shell script that brings a host's logins, paths and multipath devices in line with
// s, and fails unless every disk then has working paths. It can be repeated, and writes to no disk.
func Script(s Setup) (string, error) {
	var b strings.Builder
	err := scripts.ExecuteTemplate(&b, "script.tmpl", s)
	return b.String(), err
}

// Secrets returns the lines that set the variables which the Text of that kind reads.
func Secrets(kind string, c *api.Credentials) string {
	if c == nil {
		return ""
	}
	set := func(name, value string) string {
		if kind == "windows" {
			return "$" + name + " = " + powerShell(value) + "\n"
		}
		return name + "=" + shell(value) + "\n"
	}
	text := set("CHAP_SECRET", c.Secret)
	if c.MutualUser != "" {
		text += set("MUTUAL_SECRET", c.MutualSecret)
	}
	return text
}
