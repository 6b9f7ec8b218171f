package host

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/verbs"
)

// tree builds a sysfs from lines of a path, "=" and the content. D/ is the device and P/ its first port.
func tree(lines string) sysfs {
	files := fstest.MapFS{}
	expand := strings.NewReplacer("D/", "class/infiniband/dev/", "P/", "class/infiniband/dev/ports/1/")
	for line := range strings.Lines(strings.TrimSpace(lines)) {
		name, content, _ := strings.Cut(strings.TrimSpace(line), "=")
		files[expand.Replace(name)] = &fstest.MapFile{Data: []byte(strings.ReplaceAll(content, ";", "\n") + "\n")}
	}
	return sysfs{files}
}

func TestAdapterFromSysfs(t *testing.T) {
	type mtus = map[string]int
	type counters = map[string]uint64
	for name, c := range map[string]struct {
		files string
		want  api.RDMAAdapter
	}{
		"mlx5 with a VLAN": {`
			D/hca_type=MT4125
			D/board_id=MT_0000000359
			D/fw_ver=22.39.1002
			D/node_guid=0c42:a103:0001:0002
			D/device/uevent=DRIVER=mlx5_core;PCI_CLASS=20000;PCI_ID=15B3:101D;PCI_SUBSYS_ID=15B3:0016
			D/device/net/ens1/dev_port=0
			P/gid_attrs/ndevs/0=ens1
			P/gid_attrs/ndevs/1=ens1
			P/gid_attrs/ndevs/2=ens1.100
			P/gid_attrs/ndevs/3/unreadable=
			P/counters/port_rcv_errors=2
			P/hw_counters/out_of_buffer=7
			P/hw_counters/lifespan=10
			class/net/ens1/mtu=9000
			class/net/ens1.100/mtu=1500`,
			api.RDMAAdapter{Link: verbs.RoCE, Model: "Mellanox MT4125 MT_0000000359 [15b3:101d]", Firmware: "22.39.1002", Driver: "mlx5_core",
				MTUs: mtus{"ens1": 9000, "ens1.100": 1500}, Counters: counters{"counters/port_rcv_errors": 2, "hw_counters/out_of_buffer": 7}}},
		"mlx5 on InfiniBand with the vendor's driver": {`
			D/hca_type=MT4123
			D/device/uevent=DRIVER=mlx5_core;PCI_ID=15B3:101B
			D/device/net/ib0/dev_port=0
			D/device/net/ib1/dev_port=1
			P/gid_attrs/ndevs/0/unreadable=
			P/counters/symbol_error=N/A (no PMA)
			module/mlx5_core/version=24.10-1.1.4
			class/net/ib0/mtu=2044
			class/net/ib1/mtu=4092`,
			api.RDMAAdapter{Link: verbs.InfiniBand, Model: "Mellanox MT4123 [15b3:101b]", Driver: "mlx5_core 24.10-1.1.4", MTUs: mtus{"ib0": 2044}}},
		"irdma": {`
			D/fw_ver=1.72
			D/device/uevent=DRIVER=ice;PCI_ID=8086:159B
			P/gid_attrs/ndevs/0=ens2f0
			P/hw_counters/tcpRetransSegs=3
			P/hw_counters/RNR sent=1
			class/net/ens2f0/mtu=4200`,
			api.RDMAAdapter{Link: verbs.IWARP, Model: "Intel [8086:159b]", Firmware: "1.72", Driver: "ice",
				MTUs: mtus{"ens2f0": 4200}, Counters: counters{"hw_counters/tcpRetransSegs": 3, "hw_counters/RNR sent": 1}}},
		"bnxt_re": {`
			D/hca_type=Broadcom NetXtreme-C/E RoCE Driver HCA
			D/fw_ver=226.0.145.0
			D/device/uevent=DRIVER=bnxt_en;PCI_ID=14E4:1750
			P/gid_attrs/ndevs/0=eno1
			P/hw_counters/to_retransmits=18446744073709551615
			class/net/eno1/mtu=1500`,
			api.RDMAAdapter{Link: verbs.RoCE, Model: "Broadcom NetXtreme-C/E RoCE Driver HCA [14e4:1750]", Firmware: "226.0.145.0", Driver: "bnxt_en",
				MTUs: mtus{"eno1": 1500}, Counters: counters{"hw_counters/to_retransmits": 1<<64 - 1}}},
		"counters of the whole adapter": {`
			D/device/uevent=DRIVER=cxgb4
			D/hw_counters/ip4RetransSegs=4`,
			api.RDMAAdapter{Link: verbs.IWARP, Driver: "cxgb4", Counters: counters{"hw_counters/ip4RetransSegs": 4}}},
		"rxe as the child of a card": {`
			D/parent=eth0
			D/device/uevent=DRIVER=mlx5_core;PCI_ID=15B3:101D
			P/gid_attrs/ndevs/0=eth0
			P/hw_counters/rcvd_seq_err=0
			class/net/eth0/mtu=1500`,
			api.RDMAAdapter{Link: verbs.RoCE, Model: "soft-RoCE", Driver: "rdma_rxe", Software: true,
				MTUs: mtus{"eth0": 1500}, Counters: counters{"hw_counters/rcvd_seq_err": 0}}},
		"siw": {"D/node_desc=db1 siw0", api.RDMAAdapter{Link: verbs.IWARP, Model: "soft-iWARP", Driver: "siw", Software: true}},
		"siw as the child of a card": {"D/node_desc=Software iWARP stack\nD/device/uevent=DRIVER=ice",
			api.RDMAAdapter{Link: verbs.IWARP, Model: "soft-iWARP", Driver: "siw", Software: true}},
		"nothing": {"", api.RDMAAdapter{Link: verbs.RoCE}},
		"garbled": {"D/fw_ver=1\t2\x1b[2J\xff\nD/hca_type=" + strings.Repeat("x", 4096) + `
			D/device/uevent=DRIVER;PCI_ID=
			P/gid_attrs/ndevs/0=../../../gone
			P/counters/link_downed=-1
			P/counters/symbol_error=18446744073709551616
			P/hw_counters/out_of_buffer=
			P/hw_counters/packet_seq_err=1;2`,
			api.RDMAAdapter{Link: verbs.RoCE, Model: strings.Repeat("x", 80), Firmware: "1?2?[2J?", MTUs: mtus{"../../../gone": 0}}},
	} {
		got := tree(c.files).adapter(verbs.Link{Device: "dev", Port: 1, Type: c.want.Link, Active: true, Rate: "100 Gb/sec (4X EDR)"})
		c.want.Device, c.want.Port, c.want.Active, c.want.Rate = "dev", 1, true, "100 Gb/sec (4X EDR)"
		if len(got.MTUs) == 0 {
			got.MTUs = nil
		}
		if len(got.Counters) == 0 {
			got.Counters = nil
		}
		if !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s:\n got %+v\nwant %+v", name, got, c.want)
		}
	}
}

func FuzzAdapterFromSysfs(f *testing.F) {
	f.Add("DRIVER=ice\nPCI_ID=8086:159B\n")
	f.Add("DRIVER=\x1b\tx\nPCI_ID=\xff")
	f.Fuzz(func(t *testing.T, content string) {
		s := tree("D/hca_type=\nD/board_id=\nD/fw_ver=\nD/device/uevent=\nP/gid_attrs/ndevs/0=\nP/counters/link_downed=")
		for _, file := range s.FS.(fstest.MapFS) {
			file.Data = []byte(content)
		}
		text := fmt.Sprint(s.adapter(verbs.Link{Device: "dev", Port: 1, Rate: content}))
		if len(text) > 1000 || strings.ContainsFunc(text, func(r rune) bool { return r < ' ' || r > '~' }) {
			t.Errorf("%q", text)
		}
	})
}
