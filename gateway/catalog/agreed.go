package catalog

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/iser/scsi/reservation"
)

// agreeWithin bounds a change of a cluster's catalogue: a leader may have to be elected first.
const agreeWithin = 15 * time.Second

// Agreed is the catalogue of a cluster, as one of its members sees it: a change by another node is seen here a moment later.
type Agreed struct {
	m   *cluster.Member
	log *slog.Logger

	mu     sync.Mutex // guards what follows
	of     *meta.State
	latest *published // made of it
}

var _ Store = (*Agreed)(nil)

// NewAgreed returns the catalogue of m's cluster. Closing it does not close m.
func NewAgreed(m *cluster.Member, log *slog.Logger) *Agreed {
	return &Agreed{m: m, log: log, of: new(meta.State), latest: publish(State{Node: m.ID()})}
}

// State implements Store.
func (a *Agreed) State() State { return a.view().Clone() }

func (a *Agreed) view() State {
	_, state := a.current()
	return state
}

// current returns the node's newest Raft state, and the catalogue in it.
func (a *Agreed) current() (*meta.State, State) {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch s := a.m.State(); {
	case s == a.of:
	case a.latest.frozen != nil && onlyLeasesDiffer(a.of, s):
		a.of, a.latest = s, a.latest.republish(a.read(s, a.of, a.latest.State))
	default:
		a.latest.verify()
		a.of, a.latest = s, publish(a.read(s, a.of, a.latest.State))
		a.verifyRead()
	}
	return a.of, a.latest.State
}

// Update implements Store.
func (a *Agreed) Update(change func(*State) error) (State, error) {
	s, err := a.commit(change)
	return s.Clone(), err
}

func (a *Agreed) commit(change func(*State) error) (State, error) { return a.update(change, nil) }

func (a *Agreed) refresh() error {
	ctx, cancel := a.m.WithCommitTimeout(context.Background(), agreeWithin)
	defer cancel()
	_, err := a.m.Current(ctx)
	return err
}

const importBatch = 256 // volumes

// Import adds what a node has served alone. Epochs are the highest that each of its volumes has had. What is there already stays as it is.
func (a *Agreed) Import(from State, epochs map[uuid.UUID]uint64) error {
	if len(from.Volumes) > MaxVolumes { // too many for one Raft command
		for batch := range slices.Chunk(from.Volumes, importBatch) {
			if err := a.Import(State{Volumes: batch, Labels: from.Labels, Reservations: from.Reservations}, epochs); err != nil {
				return err
			}
		}
	}
	_, err := a.update(func(next *State) error {
		added := map[uuid.UUID]bool{}
		for _, v := range from.Volumes {
			if next.VolumeByID(v.ID) == nil {
				added[v.ID] = true
				next.Volumes = append(next.Volumes, v)
				next.SetLabels(v.ID, from.Labels[v.ID])
			}
		}
		for _, t := range from.Targets {
			if next.Target(t.Name) == nil {
				t.Transport = next.storable(t.Transport)
				next.Targets = append(next.Targets, t)
			}
		}
		for _, r := range from.Reservations { // an initiator that was shut out stays so
			if r.APTPL && added[r.Volume] {
				next.Reservations = append(next.Reservations, r)
			}
		}
		for _, t := range from.Tokens {
			if next.Token(t.Name) == nil {
				next.Tokens = append(next.Tokens, t)
			}
		}
		for _, x := range from.Schedules {
			if next.Schedule(x.Name) == nil {
				next.Schedules = append(next.Schedules, x)
			}
		}
		for _, b := range from.Buckets {
			if next.Bucket(b.URL) == nil {
				next.Buckets = append(next.Buckets, b)
			}
		}
		for _, m := range from.Mirrors {
			if next.Mirror(m.Name) == nil && next.MirrorAt(m.URL) == nil {
				next.Mirrors = append(next.Mirrors, m)
			}
		}
		for _, h := range from.Hosts {
			if next.Host(h.Name) == nil && next.HostName(h.Initiator) == "" {
				next.SetHost(next.storableHost(h))
			}
		}
		next.importLUNHistories(&from)
		next.importSnapshotInfos(&from)
		next.Standby = cmp.Or(next.Standby, from.Standby)
		if next.Settings.Revision == 0 && !from.Settings.Copy {
			next.Settings = from.Settings
		}
		return nil
	}, epochs)
	return err
}

var errNotOwnable = fmt.Errorf(`%w: this node cannot own a volume, because it is offline or draining: use another node, see "isergate cluster list"`, meta.ErrRefused)

// CheckOwnable returns the error with which Import would now refuse a restored volume for want of an owner.
func (a *Agreed) CheckOwnable(id uuid.UUID) error {
	v := meta.Volume{ID: id, FirstEpoch: 2} // any restored volume has had an epoch
	err := a.m.Place(a.m.State(), &v)
	if err == nil && v.Placement[0] != a.m.ID() {
		return errNotOwnable
	}
	return err
}

// update commits a change. A volume that it adds gets an epoch above the one in epochs.
func (a *Agreed) update(change func(*State) error, epochs map[uuid.UUID]uint64) (State, error) {
	ctx, cancel := a.m.WithUpdateTimeout(context.Background(), agreeWithin)
	defer cancel()
	err := a.m.Update(ctx, func(s *meta.State) error {
		of, latest := a.current()
		was := a.read(s, of, latest)
		d, err := apply(&was, change)
		if err != nil {
			return err
		}
		return a.write(s, d, epochs)
	})
	if errors.Is(err, cluster.ErrUncertain) {
		err = fmt.Errorf("%w: %w: check the current state before retrying", ErrUncertain, err)
	}
	return a.view(), err
}

// Close implements Store.
func (a *Agreed) Close() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.latest.verify()
	return nil
}

// read returns the catalogue in s, given that the one in from is was. It converts only the records
// in which the two differ, and shares the others.
func (a *Agreed) read(s, from *meta.State, was State) State {
	out, touched := was, touchedBy(from.Settings, s.Settings)
	out.Revision, out.Level, out.LUNHistories = s.Index, s.Level, s.LUNHistories

	volumes := replaced(from.Volumes, s.Volumes, func(v *meta.Volume) uuid.UUID { return v.ID }, touched.volumes)
	out.Volumes = patch(was.Volumes, volumes, func(i int) Volume { return readVolume(s, s.Volumes[i]) })
	copied, listed := false, []string(nil) // the volumes that were added or removed
	for _, v := range edited(volumes, from.Volumes, s.Volumes) {
		var labels map[string]string
		if s.Volume(v.ID) != nil {
			labels = readLabels(s, v.ID)
		}
		if !maps.Equal(labels, out.Labels[v.ID]) {
			if !copied {
				out.Labels, copied = maps.Clone(out.Labels), true
			}
			out.SetLabels(v.ID, labels)
		}
		if (s.Volume(v.ID) == nil) != (from.Volume(v.ID) == nil) {
			listed = append(listed, v.ID.String())
		}
	}
	targets := replaced(from.Targets, s.Targets, func(t *meta.Target) string { return t.Name }, touched.targets)
	out.Targets = patch(was.Targets, targets, func(i int) Target { return a.readTarget(s, s.Targets[i]) })
	reserved := replaced(from.Reservations, s.Reservations, func(r *meta.Reservations) uuid.UUID { return r.Volume }, nil)
	out.Reservations = patch(was.Reservations, reserved, func(i int) Reservations { return readReservations(s.Reservations[i]) })
	buckets := replaced(from.Buckets, s.Buckets, func(b *meta.Bucket) string { return b.URL }, nil)
	out.Buckets = patch(was.Buckets, buckets, func(i int) Bucket {
		return Bucket{URL: s.Buckets[i].URL, Conditional: s.Buckets[i].Conditional, Examined: s.Buckets[i].Examined}
	})
	out.Tokens = tokenList.read(s, from, was.Tokens, nil)
	out.Hosts = hostList.read(s, from, was.Hosts, nil)
	out.Schedules = scheduleList.read(s, from, was.Schedules, listed)
	out.SnapshotInfos = snapshotInfoList.read(s, from, was.SnapshotInfos, listed)
	if s.Setting(quotaClaimsSetting) != from.Setting(quotaClaimsSetting) {
		out.QuotaClaims = readQuotaClaims(s)
	}
	if s.Setting(standbySetting) != from.Setting(standbySetting) {
		out.Standby = readStandby(s)
	}
	if s.Setting(mirrorsSetting) != from.Setting(mirrorsSetting) {
		out.Mirrors = a.readMirrors(s)
	}
	if s.Setting(siteSetting) != from.Setting(siteSetting) {
		out.Settings = a.readSettings(s, was.Settings)
	}
	out.index = newIndex(&out, &was.index)
	return out
}

// verifyRead panics in tests if read has missed a change.
func (a *Agreed) verifyRead() {
	if a.latest.frozen != nil {
		// Targets are taken over, because a secret that cannot be unsealed reads as a random one.
		a.latest.compare("a change was not read", a.read(a.of, &meta.State{Targets: a.of.Targets}, State{Node: a.m.ID(), Targets: a.latest.Targets}))
	}
}

func readVolume(s *meta.State, v *meta.Volume) Volume {
	entry := Volume{
		ID: v.ID, Name: v.Name, SizeBytes: v.SizeBytes, BlockSize: v.BlockSize, Policy: v.Policy, DirtyBudget: v.DirtyBudget,
		WriteThrough: v.WriteThrough, Bucket: v.Bucket, Created: v.Created, CacheNotice: readNotice(s, v),
		Compress: v.Compress, Encrypted: v.Encrypted,
		Limits: Limits(v.Limits), Identity: v.Identity, Importer: v.Importer, Rollback: v.Rollback, Protected: v.Protected,
		Trash: v.Trash, Retained: v.Retained, Reverting: v.Reverting,
	}
	readFields(s, &entry)
	if v.Deleting != nil {
		entry.Deleting = &Deletion{Purge: v.Deleting.Purge}
	}
	return entry
}

func (a *Agreed) readTarget(s *meta.State, t *meta.Target) Target {
	entry := Target{Name: t.Name, Host: t.Host, Scope: t.Scope, Transport: t.Transport}
	for _, l := range t.LUNs {
		entry.LUNs = append(entry.LUNs, LUN(l))
	}
	for _, acl := range t.ACLs {
		entry.ACLs = append(entry.ACLs, ACL{Initiator: acl.Initiator, CHAP: a.unseal(t.Name, &acl), Previous: a.readPrevious(s, t.Name, &acl), Revision: acl.Revision})
	}
	return entry
}

func readReservations(r *meta.Reservations) Reservations {
	held := reservation.State{Generation: r.Generation, APTPL: r.APTPL, Type: reservation.Type(r.Type)}
	for _, g := range r.Registrants {
		held.Registrants = append(held.Registrants, reservation.Registrant{
			Nexus: reservation.Nexus{Initiator: g.Initiator, Target: g.Target, Port: g.Port}, Key: g.Key, Holder: g.Holder,
		})
	}
	return Reservations{r.Volume, held}
}

// write applies a change to a draft of the Raft state.
func (a *Agreed) write(s *meta.State, d *delta, epochs map[uuid.UUID]uint64) error {
	was, next := d.was, d.next
	if err := checkUpgraded(s, func() State { return *was }, next); err != nil {
		return err
	}
	s.Level, s.LUNHistories = next.Level, next.LUNHistories
	var added []string
	for _, i := range d.volumes.put {
		v := &next.Volumes[i]
		if err := a.writeVolume(s, v, epochs); err != nil {
			return err
		}
		if was.VolumeByID(v.ID) == nil { // a deleted volume of that UUID may have left these behind
			writeLabels(s, v.ID, next.Labels[v.ID])
			added = append(added, v.ID.String())
		}
	}
	for _, id := range d.labels() {
		writeLabels(s, id, next.Labels[id])
	}
	for _, i := range d.volumes.dropped {
		if id := was.Volumes[i].ID; next.VolumeByID(id) == nil {
			meta.Delete(&s.Volumes, id)
			for _, prefix := range volumePrefixes {
				putSetting(s, prefix+id.String(), "")
			}
		}
	}
	for _, t := range edited(d.targets, was.Targets, next.Targets) {
		if err := a.writeTarget(s, t.Name, next.Target(t.Name)); err != nil {
			return err
		}
	}
	for _, r := range edited(d.reservations, was.Reservations, next.Reservations) {
		writeReservations(s, r.Volume, next.Reserved(r.Volume))
	}
	for _, b := range next.Buckets {
		meta.Put(&s.Buckets, &meta.Bucket{URL: b.URL, Conditional: b.Conditional, Examined: b.Examined})
	}
	tokenList.write(s, was.Tokens, next.Tokens, nil)
	hostList.write(s, was.Hosts, next.Hosts, nil)
	scheduleList.write(s, was.Schedules, next.Schedules, added)
	snapshotInfoList.write(s, was.SnapshotInfos, next.SnapshotInfos, added)
	writeQuotaClaims(s, next.QuotaClaims)
	if err := a.writeMirrors(s, was.Mirrors, next.Mirrors); err != nil {
		return err
	}
	writeStandby(s, was.Standby, next.Standby)
	return a.writeSettings(s, was.Settings, next.Settings)
}

// writeVolume gives a new volume a placement, and an epoch above the one in epochs.
func (a *Agreed) writeVolume(s *meta.State, v *Volume, epochs map[uuid.UUID]uint64) error {
	n := meta.Volume{ID: v.ID, FirstEpoch: epochs[v.ID] + 1}
	if was := s.Volume(v.ID); was != nil {
		n = *was
	} else if err := a.m.Place(s, &n); err != nil {
		return err
	} else if _, here := epochs[v.ID]; here && n.Placement[0] != a.m.ID() {
		return errNotOwnable
	}
	n.Name, n.SizeBytes, n.BlockSize, n.Policy, n.DirtyBudget = v.Name, v.SizeBytes, v.BlockSize, v.Policy, v.DirtyBudget
	n.WriteThrough, n.Bucket, n.Created, n.Deleting = v.WriteThrough, v.Bucket, v.Created, nil
	n.Compress, n.Encrypted, n.Protected = v.Compress, v.Encrypted, v.Protected
	n.Trash, n.Retained, n.Reverting = v.Trash, v.Retained, v.Reverting
	n.Limits, n.Identity, n.Importer, n.Rollback = meta.Limits(v.Limits), v.Identity, v.Importer, v.Rollback
	if v.Deleting != nil {
		n.Deleting = &meta.Deletion{Purge: v.Deleting.Purge}
	}
	meta.Put(&s.Volumes, &n)
	writeNotice(s, v)
	writeFields(s, v)
	return nil
}

// writeTarget deletes the target if t is nil.
func (a *Agreed) writeTarget(s *meta.State, name string, t *Target) error {
	if t == nil {
		meta.Delete(&s.Targets, name)
		return a.writePrevious(s, &Target{Name: name}, nil)
	}
	n := meta.Target{Name: t.Name, Host: t.Host, Scope: t.Scope, Transport: t.Transport}
	for _, l := range t.LUNs {
		n.LUNs = append(n.LUNs, meta.LUN(l))
	}
	for _, acl := range t.ACLs {
		sealed, err := a.seal(t.Name, &acl)
		if err != nil {
			return err
		}
		n.ACLs = append(n.ACLs, meta.ACL{Initiator: acl.Initiator, CHAP: sealed, Revision: acl.Revision})
	}
	meta.Put(&s.Targets, &n)
	return a.writePrevious(s, t, n.ACLs)
}

func writeReservations(s *meta.State, volume uuid.UUID, r reservation.State) {
	if len(r.Registrants) == 0 {
		meta.Delete(&s.Reservations, volume)
		return
	}
	n := meta.Reservations{Volume: volume, Generation: r.Generation, APTPL: r.APTPL, Type: uint8(r.Type)}
	for _, g := range r.Registrants {
		n.Registrants = append(n.Registrants, meta.Registrant{Initiator: g.Initiator, Target: g.Target, Port: g.Port, Key: g.Key, Holder: g.Holder})
	}
	meta.Put(&s.Reservations, &n)
}

// place names the place of an initiator's secrets, to which they are sealed.
func place(target, initiator, which string) string { return which + " " + target + " " + initiator }

func (a *Agreed) seal(target string, acl *ACL) (*meta.CHAP, error) {
	if acl.CHAP == nil {
		return nil, nil
	}
	out := &meta.CHAP{User: acl.CHAP.User, MutualUser: acl.CHAP.MutualUser}
	var err error
	if out.Secret, err = a.m.Seal(place(target, acl.Initiator, "chap"), acl.CHAP.Secret); err == nil && len(acl.CHAP.MutualSecret) > 0 {
		out.MutualSecret, err = a.m.Seal(place(target, acl.Initiator, "mutual"), acl.CHAP.MutualSecret)
	}
	return out, err
}

// unseal returns credentials; if their secrets cannot be read, such as nobody has.
func (a *Agreed) unseal(target string, acl *meta.ACL) *CHAP {
	if acl.CHAP == nil {
		return nil
	}
	out := &CHAP{User: acl.CHAP.User, MutualUser: acl.CHAP.MutualUser}
	open := func(which string, sealed []byte) Secret {
		if len(sealed) == 0 {
			return nil
		}
		plain, err := a.m.Unseal(place(target, acl.Initiator, which), sealed)
		if err != nil {
			a.log.Error("cannot read a CHAP secret, so its logins are refused: set it again", "target", target, "initiator", acl.Initiator, "err", err)
			plain = bytes.Repeat([]byte{0}, MaxSecretBytes)
			_, _ = rand.Read(plain) // it never fails
		}
		return plain
	}
	out.Secret, out.MutualSecret = open("chap", acl.CHAP.Secret), open("mutual", acl.CHAP.MutualSecret)
	return out
}
