package sitesetup

import (
	"crypto/x509"
	"slices"
	"testing"
)

func TestBrowserCertificateVouchesOnlyForItsNodes(t *testing.T) {
	key := must(parseKey(must(NewKey())))
	site := must(ParseAuthority(must(NewAuthority())))
	issue := func(names ...string) *x509.Certificate { return must(site.issue(key, names, always, forever)).Leaf }
	// Nodes send the unconstrained certificate along, which must not lift the constraints.
	sent := x509.NewCertPool()
	sent.AppendCertsFromPEM(site.Certificate())
	for _, nodes := range [][][]string{
		{{"gw_1", "GW1.example.org", "10.0.0.1", "localhost"}, {"storage", "fd00::2", "localhost"}},
		{{"gw1"}, {"b.gw1"}},
		{{"10.0.0.1"}},
	} {
		var leaves []*x509.Certificate
		for _, names := range nodes {
			leaves = append(leaves, issue(names...))
		}
		text, _, err := site.ForBrowser(leaves)
		roots := x509.NewCertPool()
		if err != nil || !roots.AppendCertsFromPEM(text) {
			t.Fatalf("%v: no certificate: %v", nodes, err)
		}
		own := slices.Concat(nodes...)
		for _, name := range append(own, "www.example.org", "example.org", "console.storage", "gw9", "10.0.0.9", "fd00::9") {
			_, err := issue(name).Verify(x509.VerifyOptions{Roots: roots, Intermediates: sent, DNSName: name})
			if (err == nil) != slices.Contains(own, name) {
				t.Errorf("%s with the nodes %v: %v", name, nodes, err)
			}
		}
	}
}
