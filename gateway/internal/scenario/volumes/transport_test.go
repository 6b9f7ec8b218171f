package volumes

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

// servingOnly gives each node one portal with that transport.
func servingOnly(transport string) func(*config.Config) {
	return func(c *config.Config) {
		c.Portals[0].Transport, c.Portals[0].Provider = transport, config.ProviderIWARP
	}
}

var servingBoth = servingOnly(config.TransportAuto)

// wantTransports compares the transports of the listed hosts, each as NAME=TRANSPORT.
func wantTransports(t *testing.T, c *api.Client, want string) {
	t.Helper()
	hosts, err := c.Hosts(t.Context())
	var got []string
	for _, h := range hosts {
		got = append(got, h.Name+"="+h.Transport)
	}
	if err != nil || strings.Join(got, " ") != want {
		t.Fatalf("got %q (%v), want %q", got, err, want)
	}
}

func attachWith(t *testing.T, c *api.Client, volume, host, transport string) api.Attachment {
	t.Helper()
	a, err := c.AttachVolume(t.Context(), volume, host, api.AttachVolume{Transport: transport})
	NoError(t, err)
	return a
}

// addTransportHosts creates the volume d, and attaches it to db1 and to a host without a name.
func addTransportHosts(t *testing.T, c *api.Client, transport string) {
	t.Helper()
	NoError(t, ErrorOf(c.CreateVolume(t.Context(), api.CreateVolume{Name: "d", SizeBytes: 1 << 20})))
	NoError(t, ErrorOf(c.AddHost(t.Context(), "db1", api.AddHost{Initiator: Initiator, Transport: transport})))
	attachWith(t, c, "d", "db1", "")
	attachWith(t, c, "d", Initiator+"2", transport)
}

func TestTransportIsStored(t *testing.T) {
	for _, size := range []int{1, 3} {
		RunWorld(t, 1, func(w *SimWorld) {
			t, ctx := w.T, w.T.Context()
			site := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: size, Configure: servingBoth})
			first, last := site.Nodes[0].Client, site.Nodes[size-1].Client
			addTransportHosts(t, first, "iSER")
			add := func(name, transport string, rename bool) error {
				return ErrorOf(last.AddHost(ctx, name, api.AddHost{Initiator: Initiator, Transport: transport, Rename: rename}))
			}

			// None of these changes a transport.
			NoError(t, add("db1", "iser", false))
			NoError(t, add("db1", "", false))
			MustFailBecause(t, add("db1", "tcp", false), api.ReasonAlreadyExists, "host set db1 --transport tcp")
			WantCode(t, add("db1", "rdma", false), api.CodeInvalid, "use tcp or iser")
			WantCode(t, ErrorOf(last.AttachVolume(ctx, "d", "db1", api.AttachVolume{Transport: "rdma"})), api.CodeInvalid, "use tcp or iser")
			WantCode(t, ErrorOf(last.ChangeHost(ctx, "db1", api.ChangeHost{Transport: "rdma"})), api.CodeInvalid, "use tcp, iser or none")
			MustFailBecause(t, ErrorOf(last.ChangeHost(ctx, Initiator+"3", api.ChangeHost{Transport: "tcp"})), api.ReasonHostNotFound, "host add")
			NoError(t, add("db2", "", true))
			attachWith(t, last, "d", "db2", "tcp")
			attachWith(t, last, "d", Initiator+"2", "")
			site.Crash()
			NoError(t, site.Start())
			time.Sleep(10 * time.Second)
			wantTransports(t, first, "db2=iser =iser")

			attachWith(t, first, "d", Initiator+"2", "tcp")
			NoError(t, ErrorOf(first.ChangeHost(ctx, "db2", api.ChangeHost{Transport: api.NoTransport})))
			wantTransports(t, first, "db2= =tcp")
			MustFailBecause(t, add("db2", "iser", false), api.ReasonAlreadyExists, "without a transport")
			attachWith(t, first, "d", "db2", "iser")
			wantTransports(t, first, "db2=iser =tcp")
			NoError(t, ErrorOf(first.ConnectHost(ctx, "db2", api.ConnectHost{Transport: "tcp"})))
			NoError(t, ErrorOf(first.ConnectHost(ctx, Initiator+"2", api.ConnectHost{Kind: "linux-iser"})))
			wantTransports(t, first, "db2=tcp =iser")
			attachWith(t, first, "d", "db2", api.NoTransport)
			attachWith(t, first, "d", Initiator+"2", api.NoTransport)
			wantTransports(t, first, "db2=tcp =")
		})
	}
}

func TestTransportOfAScopedToken(t *testing.T) {
	onEachPlatformIfLong(t, func(p *Platform) {
		driver := p.Remote(p.ScopedToken(api.Scope{Prefix: "a."}), p.Nodes...)
		p.Create("a.own")
		p.Create("other")
		foreign := p.Attach("other", Initiator)
		WantCode(p.T, ErrorOf(driver.AttachVolume(p.Context(), "other", Initiator, api.AttachVolume{Transport: "tcp"})), api.CodeForbidden, "")
		WantCode(p.T, ErrorOf(driver.ChangeHost(p.Context(), Initiator, api.ChangeHost{Transport: "tcp"})), api.CodeForbidden, "")
		wantTransports(p.T, p.First, "=")
		attachWith(p.T, driver, "a.own", Initiator, "tcp")
		export, err := p.First.ExportConfig(p.Context(), api.ExportConfig{})
		p.Ok(err)
		for _, x := range export.Targets {
			if x.Host != "" && x.Transport != Either(x.Name == foreign.Target, "", "tcp") {
				p.Errorf("the target of scope %q has the transport %q", x.Scope, x.Transport)
			}
		}
	})
}

func TestTransportWaitsForLevel8(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, ctx := w.T, w.T.Context()
		c := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Level: 7, Configure: servingBoth}).Client()
		addTransportHosts(t, c, "")
		attachWith(t, c, "d", Initiator+"2", "iser")
		MustFailBecause(t, ErrorOf(c.AddHost(ctx, "db3", api.AddHost{Initiator: Initiator + "3", Transport: "iser"})), api.ReasonUpgradeIncomplete, "upgrade finalize")
		MustFailBecause(t, ErrorOf(c.ChangeHost(ctx, "db1", api.ChangeHost{Transport: "iser"})), api.ReasonUpgradeIncomplete, "upgrade finalize")
		byKind, err := c.ConnectHost(ctx, "db1", api.ConnectHost{Kind: "linux-iser"})
		NoError(t, err)
		if !strings.Contains(byKind.Warning, "upgrade finalize") {
			t.Errorf("got the warning %q", byKind.Warning)
		}
		export := api.Export{Version: 1, Hosts: []api.ExportedHost{{Name: "db3", Initiator: Initiator + "3", Transport: "iser"}}}
		if done, err := c.ImportConfig(ctx, api.ImportConfig{Export: export}); err != nil || len(done.Warnings) != 1 {
			t.Errorf("%+v, %v", done, err)
		}
		wantTransports(t, c, "db1= db3= =")

		NoError(t, ErrorOf(c.FinalizeUpgrade(ctx)))
		NoError(t, ErrorOf(c.ChangeHost(ctx, "db1", api.ChangeHost{Transport: "iser"})))
		stored, err := c.ConnectHost(ctx, "db1", api.ConnectHost{})
		if err != nil || stored.Text != byKind.Text || stored.Warning != "" {
			t.Errorf("the script for a stored transport differs from that for linux-iser: %q, %v", stored.Warning, err)
		}
	})
}

func TestTransportNeedsAPortal(t *testing.T) {
	for served, other := range map[string]string{"tcp": "iser", "iser": "tcp"} {
		RunWorld(t, 1, func(w *SimWorld) {
			t, ctx := w.T, w.T.Context()
			c := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Configure: servingOnly(served)}).Client()
			addTransportHosts(t, c, "")
			advice := "use --transport " + served
			WantCode(t, ErrorOf(c.AddHost(ctx, "db3", api.AddHost{Initiator: Initiator + "3", Transport: other})), api.CodeConflict, advice)
			WantCode(t, ErrorOf(c.ChangeHost(ctx, "db1", api.ChangeHost{Transport: other})), api.CodeConflict, advice)
			WantCode(t, ErrorOf(c.ConnectHost(ctx, "db1", api.ConnectHost{Transport: other})), api.CodeConflict, advice)
			attachWith(t, c, "d", Initiator+"2", other)
			NoError(t, ErrorOf(c.ConnectHost(ctx, "db1", api.ConnectHost{})))
			wantTransports(t, c, "db1= =")
		})
	}
}

func TestTCPCommandsOfAnISERHost(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, ctx := w.T, w.T.Context()
		twoPortals := func(c *config.Config) {
			servingOnly(config.TransportISER)(c)
			c.Portals = append(c.Portals, config.Portal{Listen: strings.Replace(c.Portals[0].Listen, "3260", "3270", 1), Transport: config.TransportTCP})
		}
		c := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: 3, Configure: twoPortals}).Client()
		addTransportHosts(t, c, "iser")
		for _, r := range []api.ConnectHost{{Kind: "qemu", Transport: "iser"}, {Kind: "linux-iser", Transport: "tcp"}, {Kind: "typo", Transport: "tcp"}} {
			WantCode(t, ErrorOf(c.ConnectHost(ctx, "db1", r)), api.CodeInvalid, "")
		}
		for _, kind := range []string{"linux", "qemu", "libvirt", "windows"} {
			script, err := c.ConnectHost(ctx, "db1", api.ConnectHost{Kind: kind})
			if err != nil || !strings.Contains(script.Warning, "use TCP") || !strings.Contains(script.Text, script.Warning) {
				t.Errorf("%s: %+v, %v", kind, script, err)
			}
			if strings.Contains(script.Text, "3260") {
				t.Errorf("%s does not use just the TCP portals:\n%s", kind, script.Text)
			}
		}
		for _, r := range [][2]string{{"tcp", "3270 "}, {"iser", "3260 "}, {"", "3260 "}} {
			esxi, err := c.ConnectHost(ctx, "db1", api.ConnectHost{Kind: "esxi", Transport: r[0]})
			usesISER := strings.Contains(esxi.Text, "rdma iser add")
			if err != nil || strings.Contains(esxi.Warning, "needs RoCE") != usesISER || strings.Count(esxi.Text, r[1]) < 3 || usesISER != (r[0] != "tcp") {
				t.Errorf("ESXi with the transport %q: %+v, %v; want three portals at %s", r[0], esxi, err, r[1])
			}
		}
		wantTransports(t, c, "db1=iser =iser")
	})
}

func TestTransportReachesOtherSites(t *testing.T) {
	o := SharedKey
	o.Configure = servingBoth
	setBoth := func(t *testing.T, c *api.Client, transport string) {
		for _, host := range []string{"db1", Initiator + "2"} {
			NoError(t, ErrorOf(c.ChangeHost(t.Context(), host, api.ChangeHost{Transport: transport})))
		}
	}
	RunPair(t, o, func(t *testing.T, p *SitePair) {
		a, b := p.A.Client(), p.B.Client()
		addTransportHosts(t, a, "iser")
		p.SwitchOver(p.A, p.B)
		wantTransports(t, b, "db1=iser =iser")
		export, err := b.ExportConfig(t.Context(), api.ExportConfig{})
		NoError(t, err)
		importAgain := func(want string) {
			t.Helper()
			done, err := b.ImportConfig(t.Context(), api.ImportConfig{Export: export})
			if got := fmt.Sprintf("%d changes, %d warnings", len(done.Changes), len(done.Warnings)); err != nil || got != want {
				t.Errorf("got %+v (%v), want %s", done, err, want)
			}
		}

		// An import adds a transport and replaces none. A promotion does, because its export is current.
		setBoth(t, b, api.NoTransport)
		importAgain("2 changes, 0 warnings")
		wantTransports(t, b, "db1=iser =iser")
		setBoth(t, b, "tcp")
		importAgain("0 changes, 2 warnings")
		p.SwitchOver(p.B, p.A)
		wantTransports(t, a, "db1=tcp =tcp")
	})
	RunLoneSite(t, o, func(t *testing.T, p *SitePair) {
		addTransportHosts(t, p.A.Client(), "iser")
		time.Sleep(RecordDelay)
		p.A.Crash()
		NoError(t, ErrorOf(p.Rebuild(p.B, api.RebuildSite{}, true)))
		wantTransports(t, p.B.Client(), "db1=iser =iser")
	})
}
