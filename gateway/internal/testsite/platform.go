package testsite

import (
	"bytes"
	"encoding/pem"
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/internal/network"
	client "github.com/isergate/isergate/iser/initiator"
)

const (
	HostA = "iqn.2026-11.com.example:a"
	HostB = "iqn.2026-11.com.example:b"
)

// Platform is a site as a driver uses it. first and last are clients of different nodes, if there are several.
type Platform struct {
	*testing.T
	Nodes       []*Node
	First, Last *api.Client
}

func NewPlatform(t *testing.T, nodes ...*Node) *Platform {
	return &Platform{t, nodes, SocketClient(t, nodes[0]), SocketClient(t, nodes[len(nodes)-1])}
}

// OnEachPlatform runs a test on a standalone node and on a cluster of three.
func OnEachPlatform(t *testing.T, test func(p *Platform)) { OnPlatforms(t, true, test) }

func OnPlatforms(t *testing.T, cluster bool, test func(p *Platform)) {
	t.Parallel()
	t.Run("standalone", func(t *testing.T) {
		t.Parallel()
		test(NewPlatform(t, StartNode(t, NodeConfig(t))))
	})
	if !cluster {
		return
	}
	t.Run("cluster", func(t *testing.T) {
		InSimulatedTime(t, func(t *testing.T) {
			nodes, _ := StartCluster(t, 3)
			test(NewPlatform(t, nodes...))
		})
	})
}

func (p *Platform) Ok(err error) {
	p.Helper()
	if err != nil {
		p.Fatal(err)
	}
}

func (p *Platform) Fails(reason api.Reason, err error) {
	p.Helper()
	if err == nil || api.ReasonOf(err) != reason {
		p.Fatalf("got %v (%s), want %s", err, api.ReasonOf(err), reason)
	}
}

func (p *Platform) Create(name string) api.Volume {
	p.Helper()
	v, err := p.First.CreateVolume(p.Context(), api.CreateVolume{Name: name, SizeBytes: 1 << 20})
	p.Ok(err)
	return v
}

func (p *Platform) Attach(volume, host string) api.Attachment {
	p.Helper()
	a, err := p.Last.AttachVolume(p.Context(), volume, host, api.AttachVolume{})
	p.Ok(err)
	return a
}

func LoginOptions(a api.Attachment, portal string) client.Options {
	return client.Options{
		Portal: portal, InitiatorName: a.Host, TargetName: a.Target, CHAP: &client.CHAP{User: a.CHAP.User, Secret: a.CHAP.Secret}, PingInterval: -1,
		DialContext: network.At(portal).DialContext,
	}
}

func (p *Platform) Open(o client.Options, number uint16) *client.LUN {
	p.Helper()
	s, err := client.Dial(p.Context(), o)
	p.Ok(err)
	p.Cleanup(s.Kill)
	lun, err := s.OpenLUN(p.Context(), number)
	p.Ok(err)
	return lun
}

// use attaches a volume for the duration of f.
func (p *Platform) use(volume string, f func(*client.LUN) error) {
	p.Helper()
	a := p.Attach(volume, HostB)
	lun := p.Open(LoginOptions(a, a.Portals[0].Address), a.LUN)
	p.Ok(f(lun))
	lun.Session().Kill()
	p.Ok(ErrorOf(p.First.DetachVolume(p.Context(), volume, HostB)))
}

func Filled(b byte) []byte { return bytes.Repeat([]byte{b}, 128<<10) }

func (p *Platform) Fill(volume string, b byte) {
	p.Helper()
	p.use(volume, func(l *client.LUN) error { return l.Write(p.Context(), 0, Filled(b), false) })
}

func (p *Platform) Holds(volume string, b byte) {
	p.Helper()
	got := Filled(^b)
	p.use(volume, func(l *client.LUN) error { return l.Read(p.Context(), 0, got) })
	if !bytes.Equal(got, Filled(b)) {
		p.Fatalf("volume %s holds %x...%x, want %x", volume, got[0], got[len(got)-1], b)
	}
}

func (p *Platform) ScopedToken(scope api.Scope) string {
	p.Helper()
	token, err := p.First.CreateAccessToken(p.Context(), api.CreateAccessToken{Name: scope.Prefix + "driver", Role: api.RoleOperator, Scope: scope})
	p.Ok(err)
	return token.Secret
}

// Remote returns a client that presents a token to the given nodes over TLS.
func (p *Platform) Remote(token string, nodes ...*Node) *api.Client {
	var addresses []string
	o := api.ClientOptions{Token: token}
	for _, n := range nodes {
		s := newTLSServer(p.T, n.Parts.RemoteHandler())
		p.Cleanup(s.Close)
		addresses, o.CAPEM = append(addresses, s.URL), o.CAPEM+string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw}))
	}
	c, err := api.NewFailoverClient(addresses, o)
	p.Ok(err)
	p.Cleanup(c.Close)
	return c
}

func (p *Platform) Describe(volume string) api.Volume {
	p.Helper()
	v, err := p.Last.Volume(p.Context(), volume)
	p.Ok(err)
	return v
}

func (p *Platform) Names(f api.VolumeFilter) (names []string) {
	p.Helper()
	all, err := p.Last.ListVolumes(p.Context(), f)
	p.Ok(err)
	for _, v := range all {
		names = append(names, v.Name)
	}
	return names
}

// EditTrash changes the record of a deleted volume, as the passing of time or a wrong clock would.
func (p *Platform) EditTrash(v api.Volume, edit func(*catalog.Trash)) {
	p.Helper()
	p.Ok(ErrorOf(p.Nodes[0].Parts.Volumes.Load().Update(func(s *catalog.State) error {
		edit(&s.VolumeByID(uuid.MustParse(v.UUID)).Trash)
		return nil
	})))
}

func (p *Platform) Entry(v api.Volume) *catalog.Volume {
	state := p.Nodes[0].Parts.Catalog.State()
	return state.VolumeByID(uuid.MustParse(v.UUID))
}

func (p *Platform) AwaitPurge(v api.Volume) {
	p.Helper()
	Until(p.T, v.Name+" is purged", func() bool { return p.Entry(v) == nil })
	stored, err := gateway.InspectBucket(p.Context(), v.Bucket, false, new(gateway.ReadSoFar))
	if err != nil || slices.ContainsFunc(stored, func(s api.BucketVolume) bool { return s.UUID == v.UUID && !s.Purging }) {
		p.Errorf("the bucket has %+v, %v", stored, err)
	}
}
