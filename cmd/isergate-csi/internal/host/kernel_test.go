package host

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/fabric"
	"github.com/isergate/isergate/iser/verbs"
)

const testTarget = "iqn.2026-11.io.isergate:host.test"

// kernel stands in for sysfs, iscsiadm and multipathd. It fails the test if a disk loses its last
// working path, or a device that is still in its map.
type kernel struct {
	*testing.T
	portals []api.Path
	links   []verbs.Link
	routed  string // the device through which all routes leave
	narrow  string // a portal from which large reads fail
	log     strings.Builder
	conf    map[string]string            // iscsid.conf
	records map[string]map[string]string // by portal, for one transport at a time
	refused map[string]bool              // logins, by "TRANSPORT PORTAL"
	// broken has the transports whose paths fail multipathd's check.
	broken      map[string]bool
	blacklisted string // the kind of blacklist that matches our disks
	keys        string // those of persistent reservations
	disks       map[string]api.Attachment
	ids, logins int
	reloads     int
	onStep      func()
}

type exitCode int

func (e exitCode) Error() string { return fmt.Sprint("exit status ", int(e)) }
func (e exitCode) ExitCode() int { return int(e) }

// newKernel returns a RoCE host, and two nodes that offer both transports.
func newKernel(t *testing.T) *kernel {
	root = t.TempDir()
	t.Cleanup(func() { root = "" })
	k := &kernel{
		T: t, links: []verbs.Link{{Type: verbs.RoCE, Active: true}},
		conf:    map[string]string{timers[0].setting: "5", timers[1].setting: "5"},
		records: map[string]map[string]string{}, refused: map[string]bool{}, broken: map[string]bool{},
		disks: map[string]api.Attachment{}, onStep: func() {},
	}
	for _, node := range []string{"a", "b"} {
		k.portals = append(k.portals, api.Path{Node: node, Address: node + ":1", Transports: []string{ISER, TCP}, Fabrics: []string{verbs.RoCE}})
	}
	return k
}

func (k *kernel) host(transport string) *Host {
	h := New(Options{Transport: transport, Log: slog.New(slog.NewTextHandler(&k.log, nil))})
	h.execute, h.writeFile, h.readLinks = k.execute, k.writeFile, func() []verbs.Link { return slices.Clone(k.links) }
	h.portsTo = func(string) []fabric.Port { return []fabric.Port{{Device: k.routed}} }
	h.readPath = func(_ context.Context, p path) error {
		defer k.onStep()
		if k.narrow == p.session.portal() {
			return os.ErrDeadlineExceeded
		}
		return nil
	}
	return h
}

func (k *kernel) check(err error) {
	k.Helper()
	if err != nil {
		k.Fatal(err)
	}
}

func (k *kernel) attach(lun uint16) api.Attachment {
	a := api.Attachment{Target: testTarget, LUN: lun, NAA: fmt.Sprintf("6024953%025d", lun), Portals: k.portals}
	k.disks[fmt.Sprint(lun)] = a
	return a
}

func (k *kernel) connect(h *Host, lun uint16) api.Attachment {
	k.Helper()
	a := k.attach(lun)
	_, err := h.Connect(k.Context(), a)
	k.check(err)
	return a
}

// has requires these sessions, each with its record and a path in every disk's map.
func (k *kernel) has(want ...string) {
	k.Helper()
	var got []string
	for _, s := range sessionsOf(testTarget) {
		got = append(got, fmt.Sprintf("%s %s %s/%s", s.transport(), s.portal(), read(s.connection()+"/recv_tmo"), read(s.connection()+"/ping_tmo")))
		if k.records[s.portal()]["iface"] != ifaceOf(s.transport()) {
			k.Errorf("the %s session at %s has the record %v", s.transport(), s.portal(), k.records[s.portal()])
		}
	}
	slices.Sort(got)
	paths := len(glob(root, "sys/block/dm-*/slaves/*"))
	if !slices.Equal(got, want) || len(k.records) != len(want) || paths != len(want)*len(k.disks) {
		k.Fatalf("sessions %q with %d records and %d paths, want %q", got, len(k.records), paths, want)
	}
}

func (k *kernel) put(file, text string) {
	k.check(os.MkdirAll(filepath.Dir(file), 0o755))
	k.check(os.WriteFile(file, []byte(text), 0o644))
}

func (k *kernel) addSession(portal string) {
	k.ids++
	id, record := fmt.Sprint(k.ids), k.records[portal]
	s, device := session(root+"/sys/class/iscsi_session/session"+id), root+"/sys/devices/host"+id+"/session"+id
	address, port, _ := strings.Cut(portal, ":")
	for file, text := range map[string]string{
		string(s) + "/targetname": testTarget, string(s) + "/state": "LOGGED_IN", string(s) + "/ifacename": record["iface"],
		s.connection() + "/persistent_address": address, s.connection() + "/persistent_port": port,
		s.connection() + "/recv_tmo": record[timers[0].setting], s.connection() + "/ping_tmo": record[timers[1].setting],
		root + "/sys/class/scsi_host/host" + id + "/proc_name": map[string]string{"iser": "iscsi_iser", "default": "iscsi_tcp"}[record["iface"]],
		device + "/uevent": "",
	} {
		k.put(file, text)
	}
	k.check(os.Symlink(device, string(s)+"/device"))
}

func (k *kernel) allPaths() (all []path) {
	for _, s := range sessionsOf(testTarget) {
		all = append(all, s.paths("*")...)
	}
	return all
}

func (k *kernel) works(p path) bool { return p.session.up() && !k.broken[p.session.transport()] }

func (k *kernel) slave(p path) string {
	return fmt.Sprintf("%s/sys/block/dm-%d/slaves/%s", root, p.lun(), p.name())
}

func (k *kernel) isMapped(p path) bool {
	_, err := os.Stat(k.slave(p))
	return err == nil
}

func (k *kernel) addPath(p path) {
	if k.blacklisted != "" {
		return
	}
	k.put(k.slave(p), "")
	for file, text := range map[string]string{"dm/uuid": "mpath-" + wwid(p.naa()), "dm/suspended": "0", "size": "8"} {
		k.put(fmt.Sprintf("%s/sys/block/dm-%d/%s", root, p.lun(), file), text)
	}
}

func (k *kernel) writeFile(file string, text []byte, _ os.FileMode) error {
	defer k.onStep()
	dir := filepath.Dir(file)
	switch filepath.Base(file) {
	case "scan":
		id, lun := strings.TrimPrefix(filepath.Base(dir), "host"), strings.TrimPrefix(string(text), "- - ")
		if a, attached := k.disks[lun]; attached {
			s := session(root + "/sys/class/iscsi_session/session" + id)
			p := path{fmt.Sprintf("%s/device/target0/%s:0:0:%s", s, id, lun), s}
			k.put(p.dir+"/wwid", "naa."+a.NAA)
			k.put(fmt.Sprintf("%s/block/sd%s-%s/dev", p.dir, id, lun), "")
			k.addPath(p)
		}
	case "delete":
		if k.isMapped(path{dir: dir}) {
			k.Errorf("%s was deleted while in its map", dir)
		}
		return os.RemoveAll(dir)
	}
	return nil
}

func (k *kernel) execute(_ context.Context, program string, args ...string) ([]byte, error) {
	defer k.onStep()
	var out string
	var err error
	switch {
	case program == "iscsiadm":
		out, err = k.iscsiadm(args)
	case program == "multipathd":
		out = k.multipathd(args)
	case program == "mpathpersist":
		out = "  PR generation=0x1, registered reservation keys:\n" + k.keys
	case k.blacklisted == "wwid" && args[0] == "-v3":
		out, err = args[2]+": wwid blacklisted", exitCode(1)
	case k.blacklisted == "wwid":
		err = exitCode(1)
	}
	return []byte(out), err
}

func (k *kernel) multipathd(args []string) (out string) {
	if args[0] == "reconfigure" {
		k.reloads++
	}
	for _, p := range k.allPaths() {
		switch {
		case args[0] == "show" && k.isMapped(p):
			out += p.name() + map[bool]string{true: " ready active\n", false: " faulty failed\n"}[k.works(p)]
		case p.name() != args[len(args)-1]:
		case args[0] == "add" && k.blacklisted != "":
			out = "blacklisted\n"
		case args[0] == "add":
			k.addPath(p)
		case args[0] == "del":
			k.check(os.Remove(k.slave(p)))
			replaces := func(q path) bool {
				return q.lun() == p.lun() && q.session.portal()[0] == p.session.portal()[0] && k.works(q) && k.isMapped(q)
			}
			if !slices.ContainsFunc(k.allPaths(), replaces) {
				k.Errorf("LUN %d has lost its last working path to the node at %s", p.lun(), p.session.portal())
			}
		}
	}
	return out
}

func (k *kernel) iscsiadm(args []string) (string, error) {
	option := func(name string) string {
		i := slices.Index(args, name)
		if i < 0 {
			return ""
		}
		return args[i+1]
	}
	if option("-m") == "session" {
		s := session(root + "/sys/class/iscsi_session/session" + option("-r"))
		if option("-o") == "new" {
			k.logins++
			k.addSession(s.portal())
			return "", nil
		}
		if slices.ContainsFunc(s.paths("*"), k.isMapped) {
			k.Errorf("the session at %s was ended while in use", s.portal())
		}
		return "", os.RemoveAll(string(s))
	}
	portal, iface := option("-p"), option("-I")
	if portal == "" {
		k.forgetSessions()
		return "", nil
	}
	if option("-o") == "new" {
		k.records[portal] = maps.Clone(k.conf)
		k.records[portal]["iface"] = iface
	}
	record := k.records[portal]
	otherIface := iface != "" && iface != record["iface"]
	if record == nil || otherIface {
		return "", exitCode(noSuchObject)
	}
	for i, arg := range args {
		switch arg {
		case "-n":
			record[args[i+1]] = args[i+3]
		case "delete":
			delete(k.records, portal)
		case "--login":
			k.logins++
			if k.refused[strings.Replace(iface, "default", TCP, 1)+" "+portal] {
				return "", exitCode(8)
			}
			k.addSession(portal)
		}
	}
	var out string
	for name, value := range record {
		out += name + " = " + value + "\n"
	}
	return out, nil
}

// forgetSessions leaves the host as a logout from all portals, or a reboot, does.
func (k *kernel) forgetSessions() {
	k.check(os.RemoveAll(root + "/sys"))
	clear(k.records)
}
