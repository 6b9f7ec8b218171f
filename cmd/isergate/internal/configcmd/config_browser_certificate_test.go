package configcmd

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net/http/httptest"
	"os"
	"testing"
	"time"

	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
	"github.com/isergate/isergate/internal/sitesetup"
)

func TestBrowserCertificate(t *testing.T) {
	t.Parallel()
	must := func(text []byte, err error) []byte {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return text
	}
	newSite := func() (keyFile string) {
		keyFile = t.TempDir() + "/authority.key"
		must(nil, os.WriteFile(keyFile, must(sitesetup.NewAuthority()), 0o600))
		return keyFile
	}
	serve := func(keyFile, name string) (address string) {
		authority, err := sitesetup.ParseAuthority(must(os.ReadFile(keyFile)))
		must(nil, err)
		key := must(sitesetup.NewKey())
		pair, err := tls.X509KeyPair(must(authority.Issue(key, []string{name, "127.0.0.1"}, time.Now())), key)
		must(nil, err)
		server := httptest.NewUnstartedServer(nil)
		server.TLS = &tls.Config{Certificates: []tls.Certificate{pair}}
		server.StartTLS()
		t.Cleanup(server.Close)
		return server.Listener.Addr().String()
	}
	s, site := clitest.Shell{T: t, API: "unix:" + t.TempDir() + "/unused"}, newSite()
	command := "config browser-certificate --authority-key " + site
	gw1, gw2 := serve(site, "gw1"), serve(site, "gw2")
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(s.OK(command+" "+gw1+" "+gw2, "only for 127.0.0.1, gw1, gw2")))
	visit := func(address, name string) error {
		conn, err := tls.Dial("tcp", address, &tls.Config{RootCAs: roots, ServerName: name})
		if err == nil {
			_ = conn.Close()
		}
		return err
	}
	must(nil, errors.Join(visit(gw1, "gw1"), visit(gw2, "gw2")))
	if err := visit(serve(site, "www.example.org"), "www.example.org"); !errors.As(err, new(*tls.CertificateVerificationError)) {
		t.Errorf("a name outside the site: %v", err)
	}
	s.Exits(clitest.ExitFailed, command+" "+serve(newSite(), "gw3"), "node of this site")
	s.Exits(clitest.ExitUsage, command+".typo "+gw1, "--authority-key")
}
