package siteconfig

import (
	"cmp"
	"context"
	"fmt"
	"reflect"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/admin/snapshots"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/settings"
	"github.com/isergate/isergate/gateway/internal/standby"
	"github.com/isergate/isergate/gateway/units"
)

// ImportConfig implements api.SiteService. Everything is validated first. Policies are applied
// before the LUNs appear, and all targets change in one commit.
func (a *Service) ImportConfig(ctx context.Context, r api.ImportConfig) (none api.Imported, _ error) {
	if r.Export.Version != ExportVersion {
		return none, rules.Invalid("unsupported export version %d: this gateway reads version %d, as written by \"isergate config export\"", r.Export.Version, ExportVersion)
	}
	known, err := unseal(r.Export.Secrets, r.Passphrase)
	if err != nil {
		return none, err
	}
	return a.Import(ctx, r, known, false)
}

// Import raises a schedule's retention to cover the existing snapshots, unless the export is
// current, as that of a promotion is. It then also commits all that does not conflict, before it
// returns the conflicts as an error.
func (a *Service) Import(ctx context.Context, r api.ImportConfig, known secrets, current bool) (none api.Imported, _ error) {
	if err := a.opt.Volumes.Refresh(); err != nil {
		return none, err
	}
	plan, draft := newMerge(r, known), a.opt.Catalog.State().Clone()
	plan.partial = current
	changes, err := a.planSettings(plan, &draft)
	if err == nil {
		wanted := r.Export
		if current {
			wanted.Schedules = slices.DeleteFunc(slices.Clone(wanted.Schedules), func(x api.ScheduleSpec) bool {
				has := draft.Schedule(x.Name) // a selection of this site may keep less
				return has == nil || has.Select == nil || reflect.DeepEqual(snapshots.ScheduleSpec(*has), x)
			})
		}
		plan.snapshots, err = a.findSnapshots(ctx, plan, wanted)
	}
	if err == nil {
		err = plan.targets(&draft)
	}
	if err != nil {
		return none, fmt.Errorf("nothing was imported: %w", err)
	}
	if r.DryRun {
		a.importPins(ctx, plan)
		return plan.Imported, nil
	}
	for id, change := range changes {
		if err = plan.postpone(a.opt.ChangeAtOwner(ctx, id, change)); err != nil {
			break
		}
	}
	commit := newMerge(r, known)
	if err == nil {
		commit.snapshots, commit.partial, commit.conflicts = plan.snapshots, current, plan.conflicts
		_, err = a.opt.Volumes.Update(func(s *catalog.State) error {
			for id, want := range plan.lowered {
				if v := s.VolumeByID(id); v != nil && rules.Require(s, rules.LoweredPolicies) == nil {
					v.NoteLowered(want)
				}
			}
			return commit.targets(s)
		})
	}
	if err != nil {
		return none, fmt.Errorf("the import is incomplete and can be repeated: %w", err)
	}
	a.importPins(ctx, plan)
	a.opt.Event("info", "config_imported", uuid.Nil, "an imported configuration made "+units.Count(len(plan.Changes), "change"))
	if len(commit.conflicts) > 0 {
		return none, rules.Conflict("the configuration is in place, except for:%s", units.Lines(commit.conflicts))
	}
	return plan.Imported, nil
}

// importPins only warns of a volume that does not fit: a recovery site may have a smaller cache.
func (a *Service) importPins(ctx context.Context, m *merge) {
	for _, v := range m.pins {
		if !m.request.DryRun {
			if err := a.opt.ChangeAtOwner(ctx, v.ID, api.ChangeVolume{Cache: new(api.CachePinned)}); err != nil {
				m.warn("%v", err)
				continue
			}
		}
		m.change("volume set %s --cache pinned", v.Name)
	}
}

// merge adds an export to a catalogue, and keeps a report.
type merge struct {
	api.Imported
	request   api.ImportConfig
	secrets   secrets
	pins      []*catalog.Volume          // to be pinned
	lowered   map[uuid.UUID]cache.Policy // exported policies that need a cluster
	snapshots storedSnapshots
	partial   bool // go on after a conflict
	conflicts []string
}

// postpone notes an error of a partial merge, and returns that of any other.
func (m *merge) postpone(err error) error {
	if err == nil || !m.partial {
		return err
	}
	if !slices.Contains(m.conflicts, err.Error()) {
		m.conflicts = append(m.conflicts, err.Error())
	}
	return nil
}

func newMerge(r api.ImportConfig, known secrets) *merge {
	return &merge{Imported: api.Imported{Changes: []string{}, Warnings: []string{}}, request: r, secrets: known, lowered: map[uuid.UUID]cache.Policy{}}
}

func (m *merge) change(format string, args ...any) {
	m.Changes = append(m.Changes, fmt.Sprintf(format, args...))
}

func (m *merge) warn(format string, args ...any) {
	m.Warnings = append(m.Warnings, fmt.Sprintf(format, args...))
}

// missing fails, or warns if the request skips what is missing.
func (m *merge) missing(what, remedy string) error {
	if !m.request.SkipMissing {
		return rules.Conflict("%s: %s, or leave it out with --skip-missing", what, remedy)
	}
	if text := "skipped: " + what; !slices.Contains(m.Warnings, text) {
		m.Warnings = append(m.Warnings, text)
	}
	return nil
}

// volume returns nil and no error for a volume that is skipped.
func (m *merge) volume(s *catalog.State, id, name string) (*catalog.Volume, error) {
	parsed, err := uuid.Parse(id)
	if err != nil {
		return nil, rules.Invalid("volume %q has the invalid UUID %q", name, id)
	}
	if v := s.VolumeByID(parsed); rules.Allows(v, rules.Manage) {
		return v, nil
	}
	return nil, m.missing(fmt.Sprintf("volume %q (%s) does not exist here", name, parsed), `run "isergate volume restore --all" first`)
}

// planSettings returns the changes that give the volumes their exported settings.
func (a *Service) planSettings(m *merge, s *catalog.State) (map[uuid.UUID]api.ChangeVolume, error) {
	changes := map[uuid.UUID]api.ChangeVolume{}
	for _, x := range m.request.Export.Volumes {
		if m.trash(s, x) {
			continue
		}
		v, err := m.volume(s, x.UUID, x.Name)
		if err != nil {
			return nil, err
		} else if v == nil {
			continue
		}
		plan, err := settings.PlanMerge(a.opt.Site, s, v, x)
		if err != nil {
			return nil, err
		}
		m.Changes, m.Warnings = append(m.Changes, plan.Changes...), append(m.Warnings, plan.Warnings...)
		if plan.Lowered != nil {
			m.lowered[v.ID] = *plan.Lowered
		}
		if x.Pinned && !v.Pinned {
			m.pins = append(m.pins, v)
		}
		if plan.ChangeVolume != (api.ChangeVolume{}) {
			changes[v.ID] = plan.ChangeVolume
		}
	}
	return changes, nil
}

// labels gives the exported labels to volumes that have none.
func (m *merge) labels(s *catalog.State) error {
	for _, x := range m.request.Export.Volumes {
		if v, err := rules.Find(s, x.UUID); err == nil && len(x.Labels) > 0 && len(s.Labels[v.ID]) == 0 {
			if _, err := rules.ChangeLabels(s, v.ID, api.ChangeLabels{Set: x.Labels}); err != nil {
				return fmt.Errorf("volume %s: %w", v.Name, err)
			}
			m.change("volume label %s", v.Name)
		}
	}
	return nil
}

// targets adds the missing protection, labels, schedules, hosts, targets, LUNs and ACL entries.
func (m *merge) targets(s *catalog.State) error {
	m.protection(s)
	if err := cmp.Or(m.postpone(m.labels(s)), m.postpone(m.snapshotInfos(s))); err != nil {
		return err
	}
	for _, x := range m.request.Export.Schedules {
		if err := m.postpone(m.schedule(s, x)); err != nil {
			return err
		}
	}
	for _, x := range m.request.Export.Hosts {
		if err := m.postpone(m.host(s, x)); err != nil {
			return err
		}
	}
	for _, x := range m.request.Export.Targets {
		if err := m.postpone(m.target(s, x)); err != nil {
			return err
		}
	}
	if err := s.Check(); err != nil {
		return rules.Invalid("%w", err)
	}
	return nil
}

func (m *merge) target(s *catalog.State, x api.ExportedTarget) error {
	name, err := catalog.CheckName(x.Name)
	if err != nil {
		return rules.Invalid("%w", err)
	}
	if s.Target(name) == nil {
		if err := rules.AddTarget(s, name); err != nil {
			return fmt.Errorf("target %s: %w", name, err)
		}
		if err := m.hostTarget(s, s.Target(name), x); err != nil {
			return err
		}
		m.change("target create %s", name)
	}
	if err := m.targetTransport(s, s.Target(name), x); err != nil {
		return err
	}
	for _, lun := range x.LUNs {
		if err := m.postpone(m.lun(s, s.Target(name), lun)); err != nil {
			return err
		}
	}
	for _, acl := range x.ACLs {
		if err := m.postpone(m.acl(s.Target(name), acl)); err != nil {
			return err
		}
	}
	return nil
}

func (m *merge) lun(s *catalog.State, t *catalog.Target, x api.LUN) error {
	lun, err := m.resolve(s, x)
	if lun.Volume == uuid.Nil {
		return err
	}
	name := rules.DescribeLUN(s, lun).Disk()
	if has := t.LUN(x.Number); has != nil && has.Unit() == lun.Unit() {
		if has.ReadOnly != x.ReadOnly {
			m.warn("LUN %d of %s keeps read-only=%t, which differs from the export", x.Number, t.Name, has.ReadOnly)
		}
		return nil
	} else if has != nil && m.partial {
		s.DisputeLUN(catalog.LUNAddress{Target: t.Name, Number: x.Number})
		return rules.Conflict(`volume %s, because %s has its LUN here: run "isergate lun unmap %s %d"`, name, rules.DescribeLUN(s, *has).Disk(), t.Name, x.Number)
	} else if has != nil {
		return rules.Conflict("LUN %d of %s is volume %s here, and %s in the export: unmap it, or edit the export", x.Number, t.Name, rules.DescribeLUN(s, *has).Disk(), name)
	}
	if _, err := rules.MapLUN(s, t.Name, lun, new(int(x.Number))); err != nil {
		return fmt.Errorf("volume %s: %w", name, err)
	}
	flag := ""
	if lun.IsDrill() {
		flag = " --from " + buckets.Quote(lun.Snapshot.Bucket)
	} else if x.ReadOnly {
		flag = " --read-only"
	}
	m.change("lun map %s %s --lun %d%s", t.Name, name, x.Number, flag)
	return nil
}

// acl never replaces an entry, and never adds one with less authentication than it had.
func (m *merge) acl(t *catalog.Target, x api.ACL) error {
	initiator, err := catalog.CheckInitiatorName(x.Initiator)
	if err != nil {
		return rules.Invalid("%w", err)
	}
	chap := m.secrets[standby.SecretKey(t.Name, initiator)]
	switch has := t.ACL(initiator); {
	case has != nil:
		if rules.DescribeACL(*has).CHAPUser != x.CHAPUser || chap != nil && !reflect.DeepEqual(chap, has.CHAP) {
			m.warn("%s keeps its credentials at %s, which differ from the export", initiator, t.Name)
		}
		return nil
	case chap == nil && t.Host == initiator:
		m.warn("%s cannot log in to %s until a volume is attached again, which gives it a new CHAP secret", initiator, t.Name)
		return nil
	case chap == nil && (x.CHAPUser != "" || x.MutualUser != ""):
		remedy := `the export does not contain it: add the entry with "isergate acl add"`
		if len(m.request.Export.Secrets) > 0 && m.secrets == nil {
			remedy = "decrypt it with --passphrase-file"
		}
		return m.missing(fmt.Sprintf("the ACL entry of %s at %s needs a CHAP secret", initiator, t.Name), remedy)
	case len(t.ACLs) >= catalog.MaxACLsPerTarget:
		return rules.Conflict("target %s has reached the limit of %d ACL entries", t.Name, catalog.MaxACLsPerTarget).Because(api.ReasonLimitReached)
	}
	t.ACLs = append(t.ACLs, catalog.ACL{Initiator: initiator, CHAP: chap})
	m.change("acl add %s %s", t.Name, initiator)
	return nil
}

// protection protects the volumes that are protected in the export. It never removes protection.
func (m *merge) protection(s *catalog.State) {
	for _, x := range m.request.Export.Volumes {
		if !x.Protected {
			continue
		}
		if v, err := rules.Find(s, x.UUID); err != nil || v.Protected {
			continue
		} else if err := rules.SetProtected(s, v); err != nil {
			m.warn("volume %s stays unprotected: %v", v.Name, err)
		} else {
			m.change("volume set %s --protect", v.Name)
		}
	}
}

// trash only warns of a volume that the export has in the trash, because an import deletes nothing.
// It reports whether the volume's settings are to be skipped.
func (m *merge) trash(s *catalog.State, x api.ExportedVolume) bool {
	if x.Trash == nil {
		return false
	}
	v, err := rules.Find(s, x.UUID)
	if err == nil && rules.Allows(v, rules.Modify) && v.Name == x.Name {
		m.warn("volume %s was deleted before the export; to delete it here too, run: isergate volume delete %[1]s --purge-after 7d", v.Name)
	}
	return err != nil
}
