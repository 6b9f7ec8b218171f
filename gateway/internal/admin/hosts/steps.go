package hosts

import (
	"cmp"
	"context"
	"regexp"
	"slices"
	"strings"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/connect"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/volume"
)

const firstDevice = "vda"

var (
	changes      = []string{api.ChangeCreate, api.ChangeClone, api.ChangeAttach, api.ChangeResize, api.ChangeRelease, api.ChangeRevert, api.ChangeDetach}
	virtioDevice = regexp.MustCompile(`^vd[a-z]{1,3}$`)
)

// HostSteps implements api.StepService.
func (a *Service) HostSteps(ctx context.Context, disk, change, host string) ([]api.HostStep, error) {
	if !slices.Contains(changes, change) {
		return nil, rules.Invalid("unknown change %.40q: use one of %s", change, strings.Join(changes, ", "))
	}
	state, steps := a.opt.Catalog.State(), []api.HostStep{}
	name, _, _ := strings.Cut(disk, "@")
	entry, err := rules.Find(&state, name)
	if err == nil && (host != "" || change == api.ChangeDetach) {
		host, err = rules.FindInitiator(&state, api.Scope{}, host)
	}
	if err != nil {
		return nil, err
	}
	if change == api.ChangeDetach {
		if h := rules.NamedHost(&state, host); h != nil {
			c := changeOf(h, change, api.Attachment{Volume: entry.Name, HostName: h.Name})
			c.LastDisk = countDisks(&state, host) == 0
			steps = connect.Steps(c)
		}
		return steps, nil
	}

	var disks []api.Attachment
	byHand, releasable := false, rules.Require(&state, rules.ReleasedReverts) == nil
	for i := range state.Targets {
		t := &state.Targets[i]
		lun := findDisk(&state, t, entry, disk)
		if lun == nil {
			continue
		}
		if rules.IsReleasable(&state, t) {
			disks = append(disks, describeAttachment(&state, api.Scope{}, t, *lun))
		} else {
			byHand, releasable = byHand || t.Scope == "", false
		}
	}
	if change == api.ChangeRelease && !releasable {
		return steps, nil
	}
	slices.SortFunc(disks, func(x, y api.Attachment) int { return strings.Compare(x.HostName, y.HostName) })
	for i, d := range disks {
		if host != "" && d.Host != host {
			continue
		}
		c := changeOf(state.Host(d.HostName), change, d)
		writes := func(o api.Attachment) bool { return !o.ReadOnly }
		switch before, after := disks[:i], disks[i+1:]; change {
		case api.ChangeResize:
			c.Shared = slices.ContainsFunc(before, writes)
		case api.ChangeRevert:
			c.Shared = slices.ContainsFunc(after, func(o api.Attachment) bool { return writes(o) && kindOf(state.Host(o.HostName)) == c.Kind })
		default:
			c.Shared = slices.ContainsFunc(before, writes) || slices.ContainsFunc(after, writes)
		}
		c.XML, _ = a.diskXML(ctx, &state, c.Kind, d, firstDevice) // the step's command reports why there is none
		steps = append(steps, connect.Steps(c)...)
	}
	if byHand && host == "" {
		steps = append(steps, connect.StepsByHand(change, volume.NAA(entry))...)
	}
	return steps, nil
}

func changeOf(h *catalog.Host, change string, d api.Attachment) connect.Change {
	return connect.Change{Name: change, Disk: d, Kind: kindOf(h), Implied: h.ConnectedAs == ""}
}

func kindOf(h *catalog.Host) string { return cmp.Or(h.Kind, h.ConnectedAs, connect.Multipath) }

// findDisk returns the LUN of a target that presents a volume or one of its snapshots, or nil.
func findDisk(s *catalog.State, t *catalog.Target, v *catalog.Volume, disk string) *catalog.LUN {
	i := slices.IndexFunc(t.LUNs, func(l catalog.LUN) bool { return l.Volume == v.ID && presents(rules.DescribeLUN(s, l), disk) })
	if i < 0 {
		return nil
	}
	return &t.LUNs[i]
}

// diskXML returns libvirt's definition of a disk, or "" for another kind of host.
func (a *Service) diskXML(ctx context.Context, s *catalog.State, kind string, d api.Attachment, device string) (_ string, err error) {
	var h connect.Host
	switch kind {
	case connect.LibvirtMultipath:
	case connect.Libvirt:
		if h, err = a.loginTo(ctx, s, s.Target(d.Target), kind, d.Host); err != nil {
			return "", err
		}
	default:
		return "", nil
	}
	return connect.DiskXML(kind, h, d, device), nil
}

// guestDisk is ConnectHost for one disk of a hypervisor.
func (a *Service) guestDisk(ctx context.Context, s *catalog.State, host catalog.Host, r api.ConnectHost) (out api.HostScript, _ error) {
	out.Kind = cmp.Or(strings.ToLower(r.Kind), host.Kind, host.ConnectedAs)
	shown, device := rules.ShowHost(s, host.Initiator), cmp.Or(r.Device, firstDevice)
	switch {
	case r.Volume == "" || r.Transport != "":
		return out, rules.Invalid("--device needs --volume, and neither goes with --transport")
	case !slices.Contains([]string{connect.LibvirtMultipath, connect.Libvirt, connect.QEMU}, out.Kind):
		return out, rules.Invalid(`--volume is for hypervisors: run "isergate host set %s --kind libvirt-multipath", or give the kind libvirt or qemu`, shown)
	case !virtioDevice.MatchString(device):
		return out, rules.Invalid("invalid device %.40q: use vda, vdb and so on", device)
	}
	name, _, _ := strings.Cut(r.Volume, "@")
	entry, err := rules.Find(s, name)
	if err != nil {
		return out, err
	}
	for i := range s.Targets {
		t := &s.Targets[i]
		if t.Host != host.Initiator || t.Scope != "" {
			continue
		}
		lun := findDisk(s, t, entry, r.Volume)
		if lun == nil {
			continue
		}
		d := describeAttachment(s, api.Scope{}, t, *lun)
		if connect.GuestsLogIn(out.Kind) && floatingAddress(a.opt.Frontend.Portals()) == "" {
			out.Warning = `this guest has no failover, and stops while this node is down: see "Without multipath" in the manual's hosts/initiators.md`
		}
		if out.Kind == connect.QEMU {
			out.Text, err = a.qemuOptions(ctx, s, t, d)
		} else {
			out.Text, err = a.diskXML(ctx, s, out.Kind, d, device)
		}
		return out, err
	}
	return out, rules.Conflict(`%.140q is not attached to host %s: run "isergate volume attach" first`, r.Volume, shown)
}

func (a *Service) qemuOptions(ctx context.Context, s *catalog.State, t *catalog.Target, d api.Attachment) (string, error) {
	h, err := a.loginTo(ctx, s, t, connect.QEMU, t.Host)
	if err != nil {
		return "", err
	}
	h.Disks = []api.Attachment{d}
	text, err := connect.Text(connect.QEMU, h)
	if acl := t.ACL(t.Host); acl != nil {
		text = connect.Secrets(connect.QEMU, credentials(acl.CHAP)) + text
	}
	return text, err
}
