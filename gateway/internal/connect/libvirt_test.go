package connect

import (
	"encoding/xml"
	"os/exec"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestDiskXML(t *testing.T) {
	h := Host{Portals: []string{"a:3260"}, ACL: api.ACL{CHAPUser: `'><&`}}
	d := api.Attachment{NAA: "602495331f1f96c70078e06221468c23", BlockSize: 4096, ReadOnly: true}
	for _, kind := range []string{Libvirt, LibvirtMultipath} {
		var got struct {
			Driver struct {
				Cache   string `xml:"cache,attr"`
				Discard string `xml:"discard,attr"`
				Write   string `xml:"error_policy,attr"`
				Read    string `xml:"rerror_policy,attr"`
			} `xml:"driver"`
			Serial string `xml:"serial"`
			Block  struct {
				Size int `xml:"logical_block_size,attr"`
			} `xml:"blockio"`
			ReadOnly *struct{} `xml:"readonly"`
		}
		text := DiskXML(kind, h, d, "vdb")
		err := xml.Unmarshal([]byte(text), &got)
		driver := got.Driver.Cache == "none" && got.Driver.Discard == "unmap" && got.Driver.Write == "stop" && got.Driver.Read == "stop"
		if err != nil || !driver || got.Serial != "96c70078e06221468c23" || got.Block.Size != 4096 || got.ReadOnly == nil {
			t.Errorf("%s: %v\n%s", kind, err, text)
		}
	}
}

func TestEachGuestGetsOnlyItsDisk(t *testing.T) {
	h := Host{Portals: []string{"a:3260"}, ManyGuests: true, Disks: []api.Attachment{
		{Volume: "web-1", NAA: "61"}, {Volume: "web.1", NAA: "62"}, {Volume: "web_1", NAA: "63"}, {Volume: "web", Snapshot: "1", NAA: "64"},
	}}
	text, err := Text(Libvirt, h)
	if err != nil {
		t.Fatal(err)
	}
	for _, d := range h.Disks {
		out, err := exec.Command("sh", "-euc", `virsh() { echo "$2"; grep "serial\|'vda'" | tr -d ' '; }; DOMAIN=other `+guestVariable(d)+"=vm\n"+text).CombinedOutput()
		if got := strings.Fields(string(out)); err != nil || len(got) != 3 || got[0] != "vm" || got[2] != "<serial>"+d.NAA+"</serial>" {
			t.Errorf("%s: %v: %s", diskName(d), err, out)
		}
	}
}
