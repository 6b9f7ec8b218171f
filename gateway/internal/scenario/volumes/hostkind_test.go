package volumes

import (
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

// stepsText returns all that the steps of the volume d say.
func stepsText(t *testing.T, c *api.Client, change, host string) (text string) {
	t.Helper()
	steps, err := c.HostSteps(t.Context(), "d", change, host)
	NoError(t, err)
	for _, s := range steps {
		text += s.Text + "\n" + s.Commands + "\n" + s.XML
	}
	return text
}

func TestKindIsStored(t *testing.T) {
	for _, size := range []int{1, 3} {
		RunWorld(t, 1, func(w *SimWorld) {
			t, ctx := w.T, w.T.Context()
			site := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: size, Configure: servingBoth})
			first, last := site.Nodes[0].Client, site.Nodes[size-1].Client
			addTransportHosts(t, first, "iser")
			change := func(host string, r api.ChangeHost) error { return ErrorOf(last.ChangeHost(ctx, host, r)) }
			NoError(t, change("db1", api.ChangeHost{Kind: "Libvirt-Multipath"}))

			// None of these changes the kind.
			WantCode(t, change("db1", api.ChangeHost{}), api.CodeInvalid, "a transport or a kind")
			WantCode(t, change("db1", api.ChangeHost{Kind: "xen"}), api.CodeInvalid, "use one of multipath")
			WantCode(t, change("db1", api.ChangeHost{Kind: "qemu"}), api.CodeInvalid, "--transport tcp")
			MustFailBecause(t, change(Initiator+"2", api.ChangeHost{Kind: "linux"}), api.ReasonHostNotFound, "host add")
			MustFailBecause(t, ErrorOf(last.AddHost(ctx, "db1", api.AddHost{Initiator: Initiator, Kind: "linux"})), api.ReasonAlreadyExists, "--kind linux")
			NoError(t, ErrorOf(last.AddHost(ctx, "kvm", api.AddHost{Initiator: Initiator, Rename: true})))
			if script, err := last.ConnectHost(ctx, "kvm", api.ConnectHost{Kind: "windows"}); err != nil || !strings.Contains(script.Warning, "libvirt-multipath") {
				t.Errorf("commands for another kind: warning %q, %v", script.Warning, err)
			}
			site.Crash()
			NoError(t, site.Start())
			time.Sleep(10 * time.Second)

			export, err := first.ExportConfig(ctx, api.ExportConfig{})
			NoError(t, err)
			NoError(t, change("kvm", api.ChangeHost{Kind: api.NoKind}))
			NoError(t, ErrorOf(first.ImportConfig(ctx, api.ImportConfig{Export: export})))
			if script, err := first.ConnectHost(ctx, "kvm", api.ConnectHost{}); err != nil || !strings.Contains(script.Text, "\ngrow_guests\n") {
				t.Errorf("the script is for the kind %s (%v)", script.Kind, err)
			}
		})
	}
}

// Without a stated kind, the steps suit the last commands, and the default commands stay the same.
func TestStepsFollowTheLastCommands(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, ctx := w.T, w.T.Context()
		c := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first")}).Client()
		addTransportHosts(t, c, "")
		for _, step := range []struct{ asked, got, want string }{
			{"qemu", "qemu", "block_resize"},
			{"libvirt-multipath", "libvirt-multipath", "host connect db1 --for libvirt-multipath | ssh"},
			{"", "multipath", "resize2fs"},
		} {
			script, err := c.ConnectHost(ctx, "db1", api.ConnectHost{Kind: step.asked})
			if text := stepsText(t, c, api.ChangeResize, "db1"); err != nil || script.Kind != step.got || !strings.Contains(text, step.want) {
				t.Errorf("--for %q gives %q (%v), and the steps lack %q:\n%s", step.asked, script.Kind, err, step.want, text)
			}
		}
	})
}

func TestEachKindGetsOnlyItsOwnSteps(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, ctx := w.T, w.T.Context()
		c := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first")}).Client()
		addTransportHosts(t, c, "")
		secret := attachWith(t, c, "d", "db1", "").CHAP.Secret
		NoError(t, ErrorOf(c.DetachVolume(ctx, "d", Initiator+"2")))
		only := map[string]string{"dm-uuid-mpath": "multipath", "virsh": "libvirt", "mount /": "^multipath$", "resize2fs": "^multipath$"}
		for _, kind := range api.HostKinds() {
			NoError(t, ErrorOf(c.ChangeHost(ctx, "db1", api.ChangeHost{Kind: kind})))
			for _, change := range []string{api.ChangeCreate, api.ChangeClone, api.ChangeAttach, api.ChangeResize, api.ChangeRelease, api.ChangeRevert, api.ChangeDetach} {
				text := stepsText(t, c, change, "db1")
				if !strings.Contains(text, "db1") || strings.Contains(text, secret) || change != api.ChangeCreate && strings.Contains(text, "mkfs") {
					t.Errorf("%s, %s: the steps lack the host, have its secret, or format a used disk:\n%s", kind, change, text)
				}
				for word, kinds := range only {
					if strings.Contains(text, word) && !strings.Contains("^"+kind+"$", kinds) {
						t.Errorf("%s, %s: the steps have %q:\n%s", kind, change, word, text)
					}
				}
			}
		}
		WantCode(t, ErrorOf(c.HostSteps(ctx, "d", "grow", "")), api.CodeInvalid, "use one of create")
		WantCode(t, ErrorOf(c.ConnectHost(ctx, "db1", api.ConnectHost{Volume: "d"})), api.CodeInvalid, "for hypervisors")
		WantCode(t, ErrorOf(c.ConnectHost(ctx, "db1", api.ConnectHost{Kind: "libvirt", Volume: "d", Device: "vda'/>"})), api.CodeInvalid, "invalid device")
	})
}
