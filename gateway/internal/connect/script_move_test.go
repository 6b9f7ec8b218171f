package connect

import (
	"maps"
	"regexp"
	"strings"
	"testing"
)

const (
	port       = "sys/class/infiniband/mlx5_0/ports/1/"
	record     = "records/[::1]:3260"
	connection = "sys/class/iscsi_connection/connection1:0/"
)

type files = map[string]string

func merged(all ...files) files {
	out := files{}
	for _, f := range all {
		maps.Copy(out, f)
	}
	return out
}

// successor is the session that the next login brings, with a second path to the disk.
func successor(driver, port string) files {
	return files{
		"next/targetname": "iqn.t", "next/state": "LOGGED_IN", "next/scsi_host/host2/proc_name": driver,
		"next/device/target2/2:0:0:7/block/sdb/size":                  "2048",
		"sys/class/iscsi_connection/connection2:0/persistent_address": "::1",
		"sys/class/iscsi_connection/connection2:0/persistent_port":    port,
		"multipathd/paths":            "36a:sda:active 36a:sdb:active",
		"sys/block/sdb/device/delete": "",
	}
}

var (
	adapter    = files{port + "state": "4: ACTIVE", port + "link_layer": "Ethernet", port + "gid_attrs/ndevs/0": "eth1"}
	onTCP      = merged(adapter, files{record: tcpRecord})
	onISER     = merged(adapter, files{record: iserRecord, session + "scsi_host/host1/proc_name": "iscsi_iser"})
	longTimers = files{connection + "recv_tmo": "5", connection + "ping_tmo": "5"}
	reserved   = files{"said/mpathpersist": "  PR generation=0x1, \t1 registered reservation key follows:\n    0xabc"}
)

func TestScriptTransports(t *testing.T) {
	const handOver = `(?s)--login.*del path sda\n-m session -r 1 --logout.*`
	onlyISER := func(s *Setup) { s.Paths = s.Paths[:1]; s.Paths[0].Transports = []string{"iser"} }
	twoPorts := func(s *Setup) {
		s.Paths[0].Transports = []string{"tcp"}
		s.Paths[1] = s.Paths[0]
		s.Paths[1].Address, s.Paths[1].Transports = "[::1]:3261", []string{"iser"}
	}
	for name, c := range map[string]struct {
		transport          string
		site               func(*Setup)
		files              files
		broken             string
		fails              bool
		says, calls, never string // regular expressions
	}{
		"to iSER": {transport: "iser", files: merged(onTCP, successor("iscsi_iser", "3260")), says: "new session, over iSER", calls: handOver + "transport_name = iser"},
		"to TCP":  {transport: "tcp", files: merged(onISER, successor("iscsi_tcp", "3260")), says: "new session, over TCP", calls: handOver + "transport_name = tcp"},
		"the administrator's values move too": {
			transport: "iser", files: merged(onTCP, successor("iscsi_iser", "3260"), files{record: strings.Replace(tcpRecord, "timeout = 5", "timeout = 20", 1) + "\nnode.session.queue_depth = 7"}),
			calls: `(?s)transport_name = iser.*noop_out_timeout = 20.*queue_depth = 7`, never: `1\]:3260 .*noop_out_timeout -v 3`,
		},
		"the new login fails": {
			transport: "iser", files: merged(onTCP, files{"said/ip": "::1 dev eth0 src ::1"}), fails: true,
			says: "(?s)keeps working as before.*eth0, which has no RDMA device.*timed out", calls: "(?s)transport_name = tcp.*password = secret", never: "logout|del path",
		},
		"multipath refuses the new path": {
			transport: "iser", files: merged(onTCP, successor("iscsi_iser", "3260"), files{"multipathd/paths": "36a:sda:active"}), fails: true,
			says: "has a path that does not work", never: "logout|del path",
		},
		"an interrupted move ends": {
			transport: "iser", files: merged(onTCP, renamed(successor("iscsi_iser", "3260"), "next/", "sys/class/iscsi_session/session2/")),
			calls: "(?s)-r 1 --logout.*transport_name = iser", never: "-r 2 --logout",
		},
		"old requests drain first": {
			transport: "iser", files: merged(onTCP, successor("iscsi_iser", "3260")),
			calls: `(?s)zz-isergate-move.conf.*reconfigure.*-I iser --login.*sleep 5\nmultipathd del path sda.*reconfigure`,
		},
		"requests wait for TCP": {
			transport: "iser", files: merged(onTCP, files{session + "state": "FAILED", "sys/block/sda/holders/dm-1/dm/name": "mpatha", "said/dmsetup": "1"}),
			fails: true, says: "mpatha is in use and has no working path", never: "logout|login",
		},
		"a reservation stays whole": {transport: "iser", files: merged(onTCP, reserved), fails: true, says: "disk db has persistent reservation keys", never: "logout|3260 -I iser --login"},
		"to another port":           {transport: "iser", site: twoPorts, files: merged(onTCP, successor("iscsi_iser", "3261")), calls: handOver + "3260 -o delete"},
		"the other port fails":      {transport: "iser", site: twoPorts, files: onTCP, fails: true, says: `login through \[::1\]:3261 fails`, never: "logout|delete"},

		"an iSER host stays one":   {files: onISER, calls: "down:3260 -I iser -o new", never: "logout|-I default"},
		"a TCP host stays one":     {files: onTCP, calls: "down:3260 -I default -o new", never: "logout|-I iser|modprobe"},
		"a site without TCP":       {site: onlyISER, files: merged(onISER, files{record: ""}), calls: "-I iser -o new", never: "-I default"},
		"TCP where none serves it": {transport: "tcp", site: onlyISER, fails: true, says: "no portal of the site serves it", never: "."},

		"no module":      {transport: "iser", files: onTCP, broken: "modprobe ib_iser", fails: true, says: "ib_iser does not load", never: "-o |multipath"},
		"no device":      {transport: "iser", fails: true, says: "it has no RDMA device.*--transport tcp", never: "-o |multipath"},
		"the link down":  {transport: "iser", files: files{port + "state": "1: DOWN"}, fails: true, says: "down: mlx5_0/1", never: "-o |multipath"},
		"another fabric": {transport: "iser", files: merged(adapter, files{port + "link_layer": "InfiniBand"}), fails: true, says: "use InfiniBand, but the portals serve only RoCE", never: "-o |multipath"},

		"timers":                    {files: onTCP, calls: "(?s)noop_out_interval = 1\n.*noop_out_timeout = 3\n.*fast_io_fail_tmo 1", never: "logout"},
		"timers of a live session":  {files: merged(onTCP, longTimers, successor("iscsi_tcp", "3260")), calls: "(?s)-m session -r 1 -o new.*del path sda\n-m session -r 1 --logout"},
		"timers without a login":    {files: merged(onTCP, longTimers), says: "keeps its long timers", never: "logout"},
		"timers with a reservation": {files: merged(onTCP, longTimers, reserved), says: "keeps its long timers", never: "logout|session -r 1 -o new"},
		"a chosen timeout":          {files: files{"etc/multipath.conf": "defaults {\n fast_io_fail_tmo 10\n}"}, never: "fast_io_fail_tmo"},
		"a chosen timeout for us":   {files: files{"etc/multipath.conf": "devices {\n device {\n fast_io_fail_tmo 10\n vendor \"ISERGATE\"\n }\n}"}, never: "fast_io_fail_tmo"},
		"another vendor's timeout":  {files: files{"etc/multipath.conf": "defaults {\n}\ndevices {\n device {\n vendor OTHER\n fast_io_fail_tmo 10\n }\n}"}, calls: "fast_io_fail_tmo 1"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := testSetup("iqn.a", "secret")
			s.Transport = c.transport
			if c.site != nil {
				c.site(&s)
			}
			out, calls, err := runScript(t, s, c.files, c.broken)
			forbidden := c.never != "" && regexp.MustCompile(c.never).MatchString(calls)
			expected := regexp.MustCompile(c.says).MatchString(out) && regexp.MustCompile(c.calls).MatchString(calls)
			if (err != nil) != c.fails || forbidden || !expected {
				t.Errorf("%v\n%s%s", err, calls, out)
			}
		})
	}
}

func renamed(f files, from, to string) files {
	out := files{}
	for name, text := range f {
		out[strings.Replace(name, from, to, 1)] = text
	}
	return out
}
