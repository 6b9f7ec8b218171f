package config

import (
	"fmt"
	"net"
	"strings"
)

// Transports of a Portal.
const (
	TransportAuto = "auto" // both
	TransportTCP  = "tcp"  // iSCSI over TCP
	TransportISER = "iser" // iSER
)

// Providers of iSER at a Portal.
const (
	ProviderAuto  = "auto"  // software iWARP, and RoCE and InfiniBand adapters where there are any
	ProviderVerbs = "verbs" // RDMA adapters only
	ProviderIWARP = "iwarp" // software iWARP only
)

// Portal is one address at which initiators connect.
type Portal struct {
	Listen string // ADDR:PORT
	// Advertise is what discovery tells initiators, HOST:PORT; empty: the address
	// that the initiator itself connected to.
	Advertise string
	// Transport is what is served there: TransportAuto, TransportTCP or TransportISER.
	Transport string
	// Redirect is RedirectOwner if initiators that log in are sent to the node that serves the target's volumes.
	Redirect string
	// Provider is what carries iSER; empty means ProviderAuto.
	Provider string
}

// RedirectOwner is the value of redirect.
const RedirectOwner = "owner"

// PortalSyntax is FullPortalSyntax without the provider.
const PortalSyntax = "ADDR:PORT[,advertise=HOST:PORT][,transport=auto|tcp|iser][,redirect=owner]"

// FullPortalSyntax is what ParsePortal reads.
const FullPortalSyntax = PortalSyntax + "[,provider=auto|verbs|iwarp]"

// ParsePortal reads FullPortalSyntax. ADDR is an IP address, in brackets for IPv6, or empty for all.
// The port defaults to 3260, and the advertised port to that of the portal.
func ParsePortal(text string) (Portal, error) {
	parts := strings.Split(text, ",")
	if strings.Contains(parts[0], "=") {
		return Portal{}, fmt.Errorf("portal %q: options must follow an address; in a YAML list in brackets, put quotes around each portal", text)
	}
	p := Portal{Listen: withPort(strings.TrimSpace(parts[0]), "3260")}
	host, listenPort, err := splitHostPort(p.Listen)
	if err != nil {
		return Portal{}, fmt.Errorf("portal %q: %w", text, err)
	}
	if host != "" && net.ParseIP(strings.Trim(host, "[]")) == nil {
		return Portal{}, fmt.Errorf("portal %q: invalid IP address %q: listen on an address of this machine, and advertise a name with advertise=NAME:PORT", text, host)
	}
	for _, part := range parts[1:] {
		key, value, _ := strings.Cut(strings.TrimSpace(part), "=")
		var field *string
		switch key {
		case "advertise":
			value = withPort(value, listenPort)
			host, port, err := splitHostPort(value)
			if err != nil {
				return Portal{}, fmt.Errorf("portal %q: advertise: %w", text, err)
			}
			if host == "" || port == "0" || strings.ContainsAny(host, " \t\x00") {
				return Portal{}, fmt.Errorf("portal %q: advertise needs a host and a port that initiators can connect to", text)
			}
			field = &p.Advertise
		case "transport":
			if value = strings.ToLower(value); value != TransportAuto && value != TransportTCP && value != TransportISER {
				return Portal{}, fmt.Errorf("portal %q: invalid transport %q: use auto, tcp or iser", text, value)
			}
			field = &p.Transport
		case "provider":
			if value = strings.ToLower(value); value != ProviderAuto && value != ProviderVerbs && value != ProviderIWARP {
				return Portal{}, fmt.Errorf("portal %q: invalid provider %q: use auto, verbs or iwarp", text, value)
			}
			field = &p.Provider
		case "redirect":
			if value != RedirectOwner {
				return Portal{}, fmt.Errorf("portal %q: initiators can be redirected to the owner only: redirect=owner", text)
			}
			field = &p.Redirect
		default:
			return Portal{}, fmt.Errorf("portal %q: only advertise=HOST:PORT, transport=auto|tcp|iser, provider=auto|verbs|iwarp and redirect=owner may follow the address", text)
		}
		if *field != "" {
			return Portal{}, fmt.Errorf("portal %q: %s is listed twice", text, key)
		}
		*field = value
	}
	if p.Transport == TransportTCP && p.Provider == ProviderVerbs {
		return Portal{}, fmt.Errorf("portal %q: provider=verbs is for iSER, which transport=tcp excludes: remove one of them", text)
	}
	if p.Loopback() && p.Provider == ProviderVerbs {
		return Portal{}, fmt.Errorf("portal %q: provider=verbs needs the address of an RDMA adapter, not loopback, and a build with verbs (the amd64 deb or rpm)", text)
	}
	return p, nil
}

// withPort adds a port to a bare address or host name.
func withPort(text, port string) string {
	host := strings.TrimSuffix(strings.TrimPrefix(text, "["), "]")
	// "::1:3260" is a valid address, but more likely lacks its brackets.
	isIP := net.ParseIP(host) != nil && !strings.HasSuffix(text, ":"+port)
	if isName := !strings.ContainsAny(text, ":[]") && strings.Trim(text, "0123456789") != ""; isIP || isName {
		return net.JoinHostPort(host, port)
	}
	return text
}

func splitHostPort(text string) (host, port string, err error) {
	host, port, err = net.SplitHostPort(text)
	if err != nil {
		return "", "", fmt.Errorf("%q is not ADDR:PORT", text)
	}
	if n := len(port); n == 0 || n > 5 || strings.Trim(port, "0123456789") != "" {
		return "", "", fmt.Errorf("invalid port number %q", port)
	}
	var number int
	if _, err := fmt.Sscanf(port, "%d", &number); err != nil || number > 65535 {
		return "", "", fmt.Errorf("invalid port number %q", port)
	}
	return host, port, nil
}

// Loopback reports whether the portal can be reached from this machine only.
func (p Portal) Loopback() bool { return loopback(p.Listen) }

func loopback(address string) bool {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return false
	}
	ip := net.ParseIP(host)
	return ip != nil && ip.IsLoopback()
}

// Reachable is where other machines find the portal: as advertised, or as it listens, or, if that is all addresses, at the host of near, which is HOST:PORT.
func (p Portal) Reachable(near string) string {
	if p.Advertise != "" {
		return p.Advertise
	}
	host, port, err := net.SplitHostPort(p.Listen)
	if ip := net.ParseIP(host); err == nil && (host == "" || ip != nil && ip.IsUnspecified()) {
		if other, _, err := net.SplitHostPort(near); err == nil {
			return net.JoinHostPort(other, port)
		}
	}
	return p.Listen
}

// String is the inverse of ParsePortal.
func (p Portal) String() string {
	text := p.Listen
	if p.Advertise != "" {
		text += ",advertise=" + p.Advertise
	}
	if p.Transport != "" {
		text += ",transport=" + p.Transport
	}
	if p.Provider != "" {
		text += ",provider=" + p.Provider
	}
	if p.Redirect != "" {
		text += ",redirect=" + p.Redirect
	}
	return text
}
