package sitesetup

import (
	"crypto/rand"
	"crypto/x509"
	"net"
	"slices"
	"strings"
)

// ForBrowser returns a second certificate for the authority's key, as PEM, and the only names and
// addresses for which it is valid: those in the given certificates of nodes.
//
// A browser trusts an imported authority for every web site, and each node has this authority's key.
// The authority's own certificate cannot have name constraints, because nodes that join later and
// rebuilt sites have names that nobody knows yet. This one has the same subject and key, so it
// verifies the certificates that the nodes already have.
func (a *Authority) ForBrowser(nodes []*x509.Certificate) (text []byte, names []string, err error) {
	for _, node := range nodes {
		for _, name := range node.DNSNames {
			names = append(names, strings.ToLower(name))
		}
		for _, ip := range node.IPAddresses {
			names = append(names, ip.String())
		}
	}
	names = slices.DeleteFunc(names, func(name string) bool { return !isHost(name) }) // "" would permit all
	slices.Sort(names)
	names = slices.Compact(names)

	own := a.pair.Leaf
	template := &x509.Certificate{
		RawSubject: own.RawSubject, SubjectKeyId: own.SubjectKeyId, NotBefore: own.NotBefore, NotAfter: own.NotAfter,
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	constrain(template, names)
	der, err := x509.CreateCertificate(rand.Reader, template, template, own.PublicKey, a.pair.PrivateKey)
	return encodeChain(der), names, err
}

// constrain sets the name constraints of RFC 5280, section 4.2.1.10.
func constrain(c *x509.Certificate, names []string) {
	// A type of name without any entry would be unrestricted. No host has these two.
	c.PermittedDNSDomains, c.PermittedIPRanges = []string{"invalid"}, []*net.IPNet{onlyAddress(net.IPv4bcast)}
	c.PermittedDNSDomainsCritical = true
	for _, name := range names {
		if ip := net.ParseIP(name); ip != nil {
			c.PermittedIPRanges = append(c.PermittedIPRanges, onlyAddress(ip))
			continue
		}
		c.PermittedDNSDomains = append(c.PermittedDNSDomains, name)
		// A name also permits those below it, and a node may be named like a top-level domain: "storage".
		below := "." + name
		if !slices.ContainsFunc(names, func(other string) bool { return strings.HasSuffix(other, below) }) {
			c.ExcludedDNSDomains = append(c.ExcludedDNSDomains, below)
		}
	}
}

func onlyAddress(ip net.IP) *net.IPNet {
	if v4 := ip.To4(); v4 != nil {
		ip = v4
	}
	return &net.IPNet{IP: ip, Mask: net.CIDRMask(8*len(ip), 8*len(ip))}
}
