package rules

import (
	"cmp"
	"fmt"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/iser/scsi"
)

// DescribeLUN is the API's view of a LUN.
func DescribeLUN(s *catalog.State, lun catalog.LUN) api.LUN {
	out := api.LUN{Number: lun.Number, UUID: lun.Volume.String(), ReadOnly: lun.ReadOnly, Exclusive: lun.Exclusive}
	if v := s.VolumeByID(lun.Volume); v != nil {
		out.Volume = v.Name
	}
	if m := lun.Snapshot; lun.IsSnapshot() {
		out.Volume, out.From = cmp.Or(m.VolumeName, out.Volume), m.Bucket
		out.Snapshot, out.SnapshotUUID, out.SnapshotNAA = m.Name, m.ID.String(), SnapshotNAA(lun)
	}
	return out
}

// DescribeACL is the API's view of an ACL entry, without its secrets.
func DescribeACL(acl catalog.ACL) api.ACL {
	out := api.ACL{Initiator: acl.Initiator, Rotating: acl.Previous != nil}
	if acl.CHAP != nil {
		out.CHAPUser, out.MutualUser = acl.CHAP.User, acl.CHAP.MutualUser
	}
	return out
}

// SnapshotNAA returns the SCSI identifier of a snapshot's LUN in hexadecimal.
func SnapshotNAA(lun catalog.LUN) string {
	return fmt.Sprintf("%x", scsi.Identity{UUID: lun.Unit()}.NAA())
}

// DescribeTarget is the API's view of a target.
func DescribeTarget(s *catalog.State, t *catalog.Target, open bool, sessions int) api.Target {
	out := api.Target{Name: t.Name, LUNs: []api.LUN{}, ACLs: []api.ACL{}, Open: open, Sessions: sessions, Host: t.Host, HostName: s.HostName(t.Host)}
	for _, lun := range t.LUNs {
		out.LUNs = append(out.LUNs, DescribeLUN(s, lun))
	}
	for _, acl := range t.ACLs {
		out.ACLs = append(out.ACLs, DescribeACL(acl))
	}
	return out
}
