package testsite

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/seam"
	"github.com/isergate/isergate/internal/network"
	"github.com/isergate/isergate/internal/network/simnet"
	"github.com/isergate/isergate/internal/sitetest"
)

// simulatedLatency is how long a message or a journal sync takes.
const simulatedLatency = 100 * time.Microsecond

var (
	testNetworks sync.Map // *simnet.Network by the *testing.T within InSimulatedTime
	testMaps     sync.Map // *homemap.Mem by the data directory of a simulated node
)

// InSimulatedTime runs a parallel test in simulated time, where a busy machine cannot end a lease, depose a
// leader or make a replica slow. Unlike in RunWorld, journals and buckets are real files.
func InSimulatedTime(t *testing.T, test func(t *testing.T)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		testNetworks.Store(t, simnet.New(t))
		t.Cleanup(func() {
			testNetworks.Delete(t)
			time.Sleep(time.Minute) // Raft's goroutines may outlive their node until a timeout
		})
		test(t)
	})
}

// newSimulatedHost returns nil outside InSimulatedTime.
func newSimulatedHost(t testing.TB) *simnet.Interface {
	if lan, ok := testNetworks.Load(t); ok {
		return lan.(*simnet.Network).NewInterface()
	}
	return nil
}

// NodeConfig configures a small node. Within InSimulatedTime, all its sockets are on the simulated network.
func NodeConfig(t testing.TB) config.Config {
	t.Helper()
	c := sitetest.Config(t)
	if host := newSimulatedHost(t); host != nil {
		c.Portals[0].Listen = host.Address(simnet.PortalPort)
		c.Cluster.Listen = host.Address(simnet.ClusterPort)
		c.API.Socket = host.Address(simnet.APIPort)
		host.Delay.Store(int64(simulatedLatency))
		testMaps.Store(c.DataDir, homemap.NewMem())
		t.Cleanup(func() { testMaps.Delete(c.DataDir) })
	}
	return c
}

// commitsToJournal reports whether an operation may take simulated time. The sync of a new segment
// must not: a replica can wait for it with a mutex held, and a goroutine that waits for a mutex stops the clock.
func commitsToJournal(op vfs.Op, name string) bool {
	return op == vfs.OpSyncData && strings.Contains(name, "/journal") && !strings.HasSuffix(name, ".tmp")
}

// machineFor returns the machine for a configuration from NodeConfig.
func machineFor(c config.Config) seam.Machine {
	maps, simulated := testMaps.Load(c.DataDir)
	if !simulated {
		return seam.Machine{}
	}
	return seam.Machine{
		Engine: func(o *cache.Options) {
			o.FS = vfs.Faulty(vfs.OS(), func(op vfs.Op, name string, _ int64, _ int) error {
				if commitsToJournal(op, name) {
					time.Sleep(simulatedLatency)
				}
				return nil
			})
			o.HomeStore = maps.(*homemap.Mem) // Badger's pooled objects must not pass between bubbles
		},
		ListenAPI: func(h http.Handler) (net.Listener, http.Handler, error) {
			l, err := network.Listen(c.API.Socket)
			return l, h, err
		},
		SharesProcess: true,
	}
}

// newTLSServer is httptest.NewTLSServer, on the simulated network within InSimulatedTime.
func newTLSServer(t *testing.T, h http.Handler) *httptest.Server {
	host := newSimulatedHost(t)
	if host == nil {
		return httptest.NewTLSServer(h)
	}
	l, err := network.Listen(host.Address(simnet.APIPort))
	NoError(t, err)
	s := &httptest.Server{Listener: l, Config: &http.Server{Handler: h}}
	template := &x509.Certificate{IPAddresses: []net.IP{l.Addr().(*net.TCPAddr).IP}, NotAfter: time.Now().AddDate(1, 0, 0)}
	public, private, err := ed25519.GenerateKey(nil)
	NoError(t, err)
	certificate, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	NoError(t, err)
	s.TLS = &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{certificate}, PrivateKey: private}}}
	s.StartTLS()
	return s
}
