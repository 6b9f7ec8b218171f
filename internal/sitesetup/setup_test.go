package sitesetup

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"io/fs"
	"strings"
	"testing"
	"time"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

const firstNode = `name: gw1
portals: [10.0.0.1:3260]
bucket: {url: "s3://b/p", sse_kms_key_id: 0123}
cluster: {listen: 10.0.0.1:3262, zone: one}
gc:
  min_age: 90d # the store's minimum
encryption: {key_file: /srv/keys}
gc: {grace: 1h}
`

func TestExtractKeepsAllButTheNode(t *testing.T) {
	s := must(Extract(must(Parse([]byte(firstNode))), func(name, path string) ([]byte, error) {
		if path != "" || name == Environment {
			return []byte(path), nil
		}
		return nil, fs.ErrNotExist
	}))
	text := string(must(must(s.Document("/etc/new")).Text()))
	const want = `bucket: {url: "s3://b/p", sse_kms_key_id: 0123}
gc:
  min_age: 90d # the store's minimum
  grace: 1h
encryption:
  key_file: /etc/new/master.key
`
	if text != want || len(s.Files) != 2 || string(s.Files[MasterKey]) != "/srv/keys" {
		t.Errorf("%s\n%q", text, s.Files)
	}
	if _, err := Extract(must(Parse([]byte(firstNode))), func(string, string) ([]byte, error) { return nil, fs.ErrNotExist }); err == nil {
		t.Error("a missing master key is left out")
	}
	if _, err := (Setup{Files: map[string][]byte{"../passwd": nil}}).Document("/etc/new"); err == nil {
		t.Error("a file outside the directory is accepted")
	}
}

func FuzzAssign(f *testing.F) {
	for _, value := range []string{"a.b=c", "memory=4GiB", "gc=", "name=null", "x=a: b # c", "p=[a, b]", "l=[::1]:80", "m={a: {b: 1}}", "=", "name.x=\n-", "a.\xcd\xcd\xcd\xcd\xcd\xcdb=c"} {
		f.Add(firstNode, value)
	}
	f.Fuzz(func(t *testing.T, file, assignment string) {
		d, err := Parse([]byte(file))
		if err != nil || d.Assign(assignment) != nil {
			return
		}
		key, value, _ := strings.Cut(assignment, "=")
		key, value = strings.TrimSpace(key), strings.TrimSpace(value)
		text, err := d.Text()
		if err != nil || file != firstNode || strings.ContainsAny(value, "{[\n") {
			return
		}
		if got := must(Parse(text)).Get(key); got != value {
			t.Errorf("%q has become %q in\n%s", assignment, got, text)
		}
	})
}

func TestRenew(t *testing.T) {
	now, key := time.Now(), must(NewKey())
	site, other := must(ParseAuthority(must(NewAuthority()))), must(ParseAuthority(must(NewAuthority())))
	issued := func(a *Authority, at time.Time) tls.Certificate {
		return must(tls.X509KeyPair(must(a.Issue(key, []string{"10.0.0.1", "gw1", "no host", ""}, at)), key))
	}
	selfSigned := func(name string) tls.Certificate {
		signer := must(parseKey(key))
		template := &x509.Certificate{Subject: pkix.Name{CommonName: name}, DNSNames: []string{"gw1"}, NotAfter: now.AddDate(9, 0, 0)}
		return must(tls.X509KeyPair(encodeChain(must(x509.CreateCertificate(rand.Reader, template, template, signer.Public(), signer))), key))
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(site.Certificate())
	for name, c := range map[string]struct {
		has     tls.Certificate
		address string
		renewed bool
	}{
		"fresh":              {issued(site, now), "0.0.0.0", false},
		"due":                {issued(site, now.AddDate(0, -9, 0)), "10.0.0.1", true},
		"expired":            {issued(site, now.AddDate(-2, 0, 0)), "10.0.0.1", true},
		"from a wrong clock": {issued(site, now.AddDate(0, 1, 0)), "10.0.0.1", true},
		"new address":        {issued(site, now), "10.0.0.2", true},
		"another issuer's":   {issued(other, now.AddDate(-2, 0, 0)), "10.0.0.2", false},
		"the operator's":     {selfSigned("gw1"), "10.0.0.1", false},
		"of release 0.4.0":   {selfSigned("isergate ABC"), "10.0.0.1", true},
	} {
		got := must(site.Renew(c.has, []string{c.address}, now))
		if (got.Leaf != c.has.Leaf) != c.renewed {
			t.Errorf("%s: renewed is not %t", name, c.renewed)
		}
		for _, host := range []string{"gw1", c.address} {
			if _, err := got.Leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: host}); c.renewed && err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
	}
}

func TestAPICertificateIsValidAtAnyDate(t *testing.T) {
	wrong, key := time.Now().AddDate(0, 0, 400), must(NewKey())
	site := must(ParseAuthority(must(NewAuthority())))
	served := must(site.Undate(must(tls.X509KeyPair(must(site.Issue(key, []string{"gw1"}, wrong)), key)), nil))
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(site.Certificate())
	for _, now := range []time.Time{time.Unix(1, 0), time.Now(), time.Now().AddDate(100, 0, 0)} {
		if _, err := served.Leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: "gw1", CurrentTime: now}); err != nil {
			t.Error(err)
		}
	}
	if again := must(site.Undate(served, []string{"gw1"})); again.Leaf != served.Leaf {
		t.Error("it is replaced again")
	}
	other := must(ParseAuthority(must(NewAuthority())))
	foreign := must(tls.X509KeyPair(must(other.Issue(key, []string{"gw1"}, wrong)), key))
	if must(site.Undate(foreign, nil)).Leaf != foreign.Leaf {
		t.Error("another issuer's certificate is replaced")
	}
}
