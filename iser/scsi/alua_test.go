package scsi_test

import (
	"bytes"
	"testing"

	"github.com/isergate/isergate/iser/scsi"
	"github.com/isergate/isergate/iser/scsi/scsitest"
)

// groupOf returns the target port group that VPD page 83h names, or nil.
func (r *rig) groupOf(n scsi.Nexus) []byte {
	r.t.Helper()
	for d := r.wantOn(n, inq(0x83, 1024), nil, 1024, "good")[4:]; len(d) > 4; d = d[4+int(d[3]):] {
		if d[1]&0x3F == 0x15 {
			return d[4 : 4+int(d[3])]
		}
	}
	return nil
}

func TestTargetPortGroups(t *testing.T) {
	plain, extended := cdb("A3 0A 0000 0000 000000FF 0000"), cdb("A3 2A 0000 0000 000000FF 0000")
	r := newRig(t, scsitest.NewMedium(64, 512))
	if got := r.good(plain, nil, 255); !bytes.Equal(got, cdb("0000000C 00 01 0001 00 00 00 01 00000001")) {
		t.Errorf("one node: % x", got)
	}
	if got := r.good(extended, nil, 255); !bytes.Equal(got, cdb("00000010 10000000 00 01 0001 00 00 00 01 00000001")) {
		t.Errorf("one node, extended header: % x", got)
	}
	r.want(cdb("A3 4A 0000 0000 000000FF 0000"), nil, 255, "05/24/00")
	other := r.a
	other.PortalGroup = 2
	r.u.NexusEstablished(other)
	for n, want := range map[scsi.Nexus]string{r.a: "00000001", other: "00000002"} {
		if got := r.groupOf(n); !bytes.Equal(got, cdb(want)) {
			t.Errorf("group of port %d: % x", n.PortalGroup, got)
		}
	}

	all := []scsi.AccessState{scsi.ActiveOptimized, scsi.ActiveNonOptimized, scsi.Standby, scsi.Unavailable, scsi.Transitioning}
	r = newRig(t, scsitest.NewMedium(64, 512), func(o *scsi.Options) {
		o.PortGroups = func(scsi.Nexus) []scsi.PortGroup {
			return []scsi.PortGroup{{ID: 7, Ports: []uint16{2, 0x103}, State: scsi.Standby, Others: all}, {ID: 0x201, Ports: []uint16{1}, State: scsi.Transitioning}}
		}
	})
	if got := r.good(plain, nil, 255); !bytes.Equal(got, cdb("0000001C 02 8F 0007 00 00 00 02 00000002 00000103 0F 80 0201 00 00 00 01 00000001")) {
		t.Errorf("three ports: % x", got)
	}
	if got := r.groupOf(r.a); !bytes.Equal(got, cdb("00000201")) {
		t.Errorf("group of the port: % x", got)
	}
	elsewhere := r.a
	elsewhere.PortalGroup = 9
	r.u.NexusEstablished(elsewhere)
	if got := r.groupOf(elsewhere); got != nil {
		t.Errorf("a port of no group is in group % x", got)
	}
}

func TestInquiryReportsSeveralPorts(t *testing.T) {
	for _, c := range []struct {
		groups []scsi.PortGroup
		multiP byte
	}{
		{[]scsi.PortGroup{{ID: 1, Ports: []uint16{1}}}, 0},
		{[]scsi.PortGroup{{ID: 1, Ports: []uint16{1, 2}}}, 0x10},
		{[]scsi.PortGroup{{ID: 1, Ports: []uint16{1}}, {ID: 2, Ports: []uint16{2}, State: scsi.Unavailable}}, 0x10},
	} {
		r := newRig(t, scsitest.NewMedium(64, 512), func(o *scsi.Options) {
			o.PortGroups = func(scsi.Nexus) []scsi.PortGroup { return c.groups }
		})
		if got := r.good(inq(-1, 96), nil, 96)[6]; got != c.multiP {
			t.Errorf("%+v: byte 6 is %#x", c.groups, got)
		}
	}
}
