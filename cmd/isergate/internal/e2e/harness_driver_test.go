package e2e

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/iser/lab"
	"github.com/isergate/isergate/iser/lab/labtest"
)

// driverSite gives gateways what a platform's driver needs: an API with TLS, and a master key.
type driverSite struct {
	t       *testing.T
	dir     string
	listens []string
}

func newDriverSite(t *testing.T) *driverSite {
	s := &driverSite{t: t, dir: t.TempDir()}
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "gateway"}, IsCA: true, BasicConstraintsValid: true,
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
		IPAddresses: []net.IP{{127, 0, 0, 1}, net.ParseIP(lab.Host)},
	}
	cert, certErr := x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	key, keyErr := x509.MarshalPKCS8PrivateKey(private)
	if err := errors.Join(certErr, keyErr,
		os.WriteFile(s.ca(), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), 0o600),
		os.WriteFile(s.key(), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}), 0o600),
		os.WriteFile(filepath.Join(s.dir, "token"), []byte(rand.Text()), 0o600),
		os.WriteFile(filepath.Join(s.dir, "master.key"), []byte(must(t, binary, "key", "generate")), 0o600),
	); err != nil {
		t.Fatal(err)
	}
	return s
}

func (s *driverSite) ca() string  { return filepath.Join(s.dir, "ca.pem") }
func (s *driverSite) key() string { return filepath.Join(s.dir, "key.pem") }

// prepare configures a gateway before its start.
func (s *driverSite) prepare(g *gatewayProcess) {
	listen := freeAddress(s.t)
	s.listens = append(s.listens, listen)
	g.args = slices.DeleteFunc(g.args, func(arg string) bool { return arg == "--open" })
	g.putFile("isergate.yaml", smallCache+fmt.Sprintf(`api: {listen: '%s', tls_cert: %[2]s/ca.pem, tls_key: %[2]s/key.pem, token_file: %[2]s/token}
encryption: {key_file: %[2]s/master.key}
`, listen, s.dir))
}

// start starts a single gateway.
func (s *driverSite) start() *gatewayProcess {
	g := newGateway(s.t)
	s.prepare(g)
	return g.start()
}

// startForGuest starts three nodes that advertise their portals to a guest.
func (s *driverSite) startForGuest() *nodes {
	return startNodes(s.t, "file://"+s.t.TempDir(), 3, nil, s.prepare, func(g *gatewayProcess) {
		at := slices.Index(g.args, "--portal") + 1
		g.args[at] += ",advertise=" + labtest.Portal(s.t, g.args[at])
	})
}

// install copies a driver's source to /run/driver in the guest, and the API's authority to /run/ca.pem.
func (s *driverSite) install(guest *labtest.Guest, source string) {
	archive := filepath.Join(s.dir, "driver.tar")
	must(s.t, "tar", "-cf", archive, "-C", source, ".")
	guest.Upload(archive, "/run/driver.tar")
	guest.Upload(s.ca(), "/run/ca.pem")
	guest.Run("mkdir /run/driver; busybox tar -xf /run/driver.tar -C /run/driver")
}

// urls lists the API addresses, separated by commas.
func (s *driverSite) urls() string { return "https://" + strings.Join(s.listens, ",https://") }

// scopedToken creates a token as the drivers' manuals do.
func (g *gatewayProcess) scopedToken(prefix, quota string) string {
	g.t.Helper()
	return strings.TrimSpace(g.run("token", "create", "driver", "--role", "operator", "--prefix", prefix, "--quota", quota))
}
