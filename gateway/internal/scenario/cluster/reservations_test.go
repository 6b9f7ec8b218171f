package cluster

import (
	"context"
	"encoding/binary"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/iser/scsi"
	"github.com/isergate/isergate/iser/scsi/reservation"
	"github.com/isergate/isergate/iser/scsi/scsitest"
)

// Registrations outlive the process exactly if the last one said so, and never the volume.
func TestKeptReservations(t *testing.T) {
	c := NodeConfig(t)
	n, err := TryNode(t, c, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := n.CreateVolume(t.Context(), api.CreateVolume{Name: "v", SizeBytes: 1 << 20}); err != nil {
		t.Fatal(err)
	}
	for _, aptpl := range []byte{1, 0, 1} {
		unit := func() *scsi.LogicalUnit {
			return n.Parts.Volumes.Load().All()[0].Unit
		}
		nexus := scsi.Nexus{InitiatorName: Initiator, TargetName: IQN, PortalGroup: 1}
		unit().NexusEstablished(nexus)
		list := append(binary.BigEndian.AppendUint64(make([]byte, 8), 7), 0, 0, 0, 0, aptpl, 0, 0, 0)
		cmd := func() *scsi.Command {
			return &scsi.Command{CDB: []byte{0x5F, byte(reservation.RegisterAndIgnore), 0, 0, 0, 0, 0, 0, 24, 0}, Data: scsitest.NewData(list, 0)}
		}
		unit().Execute(t.Context(), nexus, cmd()) // takes the unit attention
		if res := unit().Execute(t.Context(), nexus, cmd()); res.Status != scsi.Good {
			t.Fatalf("%+v", res)
		}
		if err := n.Stop(context.Background()); err != nil {
			t.Fatal(err)
		}
		if n, err = TryNode(t, c, io.Discard); err != nil {
			t.Fatal(err)
		}
		s := unit().Reservations()
		if want := int(aptpl); len(s.Registrants) != want || s.Generation != 0 {
			t.Errorf("APTPL=%d: %+v after a restart", aptpl, s)
		}
	}
	if err := n.DeleteVolume(t.Context(), "v", api.DeleteVolume{Purge: true}); err != nil {
		t.Fatal(err)
	}
	if s := n.Parts.Catalog.State(); len(s.Reservations) > 0 {
		t.Errorf("the volume is gone, and reserved: %+v", s.Reservations)
	}
}

func TestReservationBehindARedirectIsAProblem(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, ctx := w.T, w.T.Context()
		site := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("bucket"), Nodes: 2, Configure: func(c *config.Config) {
			address, _, _ := strings.Cut(c.Portals[0].Listen, ":")
			c.Portals = append(c.Portals, config.Portal{Listen: address + ":3999", Transport: config.TransportTCP, Redirect: config.RedirectOwner})
		}})
		NoError(t, ErrorOf(site.Client().CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20})))
		NoError(t, ErrorOf(site.Client().CreateTarget(ctx, api.CreateTarget{Name: IQN})))
		NoError(t, ErrorOf(site.Client().MapLUN(ctx, IQN, api.MapLUN{Volume: "v"})))
		expect := func(when string, want bool) {
			t.Helper()
			time.Sleep(20 * time.Second)
			if got := HasProblem(t, site.Nodes[0].Gateway(), "node_impaired:reservation_on_one_path"); got != want {
				t.Fatalf("%s: the problem is open: %t", when, got)
			}
		}
		time.Sleep(time.Second)
		session, err := w.NewHost(Initiator).Login(site.Nodes[0], IQN)
		NoError(t, err)
		disk, err := session.Attach(0)
		NoError(t, err)
		register := func() {
			list := append(binary.BigEndian.AppendUint64(make([]byte, 8), 7), make([]byte, 8)...)
			NoError(t, disk.Command([]byte{0x5F, byte(reservation.RegisterAndIgnore), 0, 0, 0, 0, 0, 0, 24, 0}, list, nil))
		}
		expect("without a key", false)
		register()
		expect("with a key at one node", true)
		if n := strings.Count(w.Logs(), "a redirect will lock it out"); n != 1 {
			t.Errorf("logged %d times", n)
		}
		NoError(t, session.Reconnect(site.Nodes[1]))
		expect("at the other node", true)
		register()
		expect("with a key at both nodes", false)
	})
}
