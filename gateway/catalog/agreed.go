package catalog

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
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

	mu    sync.Mutex // guards what follows
	of    *meta.State
	state State // made of it
}

var _ Store = (*Agreed)(nil)

// NewAgreed returns the catalogue of m's cluster. Closing it does not close m.
func NewAgreed(m *cluster.Member, log *slog.Logger) *Agreed { return &Agreed{m: m, log: log} }

// State implements Store.
func (a *Agreed) State() State {
	s := a.m.State()
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.of != s {
		a.of, a.state = s, a.read(s)
	}
	return a.state.Clone()
}

// Update implements Store.
func (a *Agreed) Update(change func(*State) error) (State, error) {
	return a.update(func(s *meta.State) error {
		next := a.read(s)
		before := next.Disks()
		if err := change(&next); err != nil {
			return err
		}
		next.trackLUNs(before)
		if err := next.Check(); err != nil {
			return fmt.Errorf("catalog: change refused: %w", err)
		}
		return a.write(s, &next, nil)
	})
}

// Import adds what a node has served alone. Epochs are the highest that each of its volumes has had. What is there already stays as it is.
func (a *Agreed) Import(from State, epochs map[uuid.UUID]uint64) error {
	_, err := a.update(func(s *meta.State) error {
		next := a.read(s)
		for _, v := range from.Volumes {
			if next.VolumeByID(v.ID) == nil {
				next.Volumes = append(next.Volumes, v)
				next.SetLabels(v.ID, from.Labels[v.ID])
			}
		}
		for _, t := range from.Targets {
			if next.Target(t.Name) == nil {
				next.Targets = append(next.Targets, t)
			}
		}
		for _, r := range from.Reservations { // an initiator that was shut out stays so
			if r.APTPL && from.VolumeByID(r.Volume) != nil && s.Volume(r.Volume) == nil {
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
		next.importLUNHistories(&from)
		next.importSnapshotInfos(&from)
		if err := next.Check(); err != nil {
			return fmt.Errorf("catalog: the cluster cannot take over this node's volumes and targets: %w", err)
		}
		return a.write(s, &next, epochs)
	})
	return err
}

func (a *Agreed) update(change func(*meta.State) error) (State, error) {
	ctx, cancel := context.WithTimeout(context.Background(), agreeWithin)
	defer cancel()
	err := a.m.Update(ctx, change)
	if errors.Is(err, cluster.ErrUncertain) {
		err = fmt.Errorf("%w: %w: check the current state before retrying", ErrUncertain, err)
	}
	return a.State(), err
}

// Close implements Store.
func (a *Agreed) Close() error { return nil }

// read returns the catalogue that s holds.
func (a *Agreed) read(s *meta.State) State {
	out := State{Node: a.m.ID(), Revision: s.Index, Level: s.Level, Tokens: readTokens(s), Schedules: readSchedules(s)}
	out.LUNHistories = slices.Clone(s.LUNHistories)
	out.SnapshotInfos, out.QuotaClaims = readSnapshotInfos(s), readQuotaClaims(s)
	readLabels(s, &out)
	for _, v := range s.Volumes {
		entry := Volume{
			ID: v.ID, Name: v.Name, SizeBytes: v.SizeBytes, BlockSize: v.BlockSize, Policy: v.Policy, DirtyBudget: v.DirtyBudget,
			WriteThrough: v.WriteThrough, Bucket: v.Bucket, Created: v.Created, CacheNotice: readNotice(s, v),
			Pinned: readPinned(s, v), Compress: v.Compress, Encrypted: v.Encrypted,
			Limits: Limits(v.Limits), Identity: v.Identity, Importer: v.Importer, Rollback: v.Rollback, Protected: v.Protected,
			Trash: v.Trash, Retained: v.Retained,
		}
		if v.Deleting != nil {
			entry.Deleting = &Deletion{Purge: v.Deleting.Purge}
		}
		out.Volumes = append(out.Volumes, entry)
	}
	for _, t := range s.Targets {
		entry := Target{Name: t.Name, Host: t.Host, Scope: t.Scope}
		for _, l := range t.LUNs {
			entry.LUNs = append(entry.LUNs, LUN(l))
		}
		for _, acl := range t.ACLs {
			entry.ACLs = append(entry.ACLs, ACL{Initiator: acl.Initiator, CHAP: a.unseal(t.Name, &acl), Previous: a.readPrevious(s, t.Name, &acl)})
		}
		out.Targets = append(out.Targets, entry)
	}
	for _, b := range s.Buckets {
		out.Buckets = append(out.Buckets, Bucket{URL: b.URL, Conditional: b.Conditional, Examined: b.Examined})
	}
	for _, r := range s.Reservations {
		held := reservation.State{Generation: r.Generation, APTPL: r.APTPL, Type: reservation.Type(r.Type)}
		for _, g := range r.Registrants {
			held.Registrants = append(held.Registrants, reservation.Registrant{
				Nexus: reservation.Nexus{Initiator: g.Initiator, Target: g.Target, Port: g.Port}, Key: g.Key, Holder: g.Holder,
			})
		}
		out.Reservations = append(out.Reservations, Reservations{r.Volume, held})
	}
	return out
}

// write brings a draft to what next says. A volume that it does not have yet gets a place, and an epoch above those in epochs.
func (a *Agreed) write(s *meta.State, next *State, epochs map[uuid.UUID]uint64) error {
	if err := checkUpgraded(s, func() State { return a.read(s) }, next); err != nil {
		return err
	}
	for _, v := range next.Volumes {
		n := meta.Volume{ID: v.ID, FirstEpoch: epochs[v.ID] + 1}
		if was := s.Volume(v.ID); was != nil {
			n = *was
		} else if err := a.m.Place(s, &n); err != nil {
			return err
		} else if _, here := epochs[v.ID]; here && n.Placement[0] != a.m.ID() {
			return fmt.Errorf("catalog: this node has volume %s, and cannot own it now", v.Name)
		}
		n.Name, n.SizeBytes, n.BlockSize, n.Policy, n.DirtyBudget = v.Name, v.SizeBytes, v.BlockSize, v.Policy, v.DirtyBudget
		n.WriteThrough, n.Bucket, n.Created, n.Deleting = v.WriteThrough, v.Bucket, v.Created, nil
		n.Compress, n.Encrypted, n.Protected = v.Compress, v.Encrypted, v.Protected
		n.Trash, n.Retained = v.Trash, v.Retained
		n.Limits, n.Identity, n.Importer, n.Rollback = meta.Limits(v.Limits), v.Identity, v.Importer, v.Rollback
		if v.Deleting != nil {
			n.Deleting = &meta.Deletion{Purge: v.Deleting.Purge}
		}
		meta.Put(&s.Volumes, &n)
	}
	for _, v := range slices.Clone(s.Volumes) {
		if next.VolumeByID(v.ID) == nil {
			meta.Delete(&s.Volumes, v.ID)
		}
	}
	s.Level, s.LUNHistories = next.Level, next.LUNHistories
	writeNotices(s, next.Volumes)
	writePinned(s, next.Volumes)
	writeLabels(s, next)
	writeTokens(s, next.Tokens)
	writeSchedules(s, next.Schedules)
	writeSnapshotInfos(s, next.SnapshotInfos)
	writeQuotaClaims(s, next.QuotaClaims)
	kept := make(map[string]bool, len(next.Targets))
	for _, t := range next.Targets {
		kept[t.Name] = true
		n := meta.Target{Name: t.Name, Host: t.Host, Scope: t.Scope}
		was := s.Target(t.Name)
		if was != nil {
			n.Revised = was.Revised
		}
		for _, l := range t.LUNs {
			n.LUNs = append(n.LUNs, meta.LUN(l))
		}
		for _, acl := range t.ACLs {
			sealed, err := a.seal(t.Name, &acl)
			if err != nil {
				return err
			}
			n.ACLs = append(n.ACLs, meta.ACL{Initiator: acl.Initiator, CHAP: sealed})
		}
		meta.Put(&s.Targets, &n)
	}
	for _, t := range slices.Clone(s.Targets) {
		if !kept[t.Name] {
			meta.Delete(&s.Targets, t.Name)
		}
	}
	if err := a.writePrevious(s, next.Targets); err != nil {
		return err
	}
	for _, b := range next.Buckets {
		n := meta.Bucket{URL: b.URL, Conditional: b.Conditional, Examined: b.Examined}
		if was := s.Bucket(b.URL); was != nil {
			n.Revised = was.Revised
		}
		meta.Put(&s.Buckets, &n)
	}
	for _, r := range next.Reservations {
		n := meta.Reservations{Volume: r.Volume, Generation: r.Generation, APTPL: r.APTPL, Type: uint8(r.Type)}
		if was := s.Reserved(r.Volume); was != nil {
			n.Revised = was.Revised
		}
		for _, g := range r.Registrants {
			n.Registrants = append(n.Registrants, meta.Registrant{Initiator: g.Initiator, Target: g.Target, Port: g.Port, Key: g.Key, Holder: g.Holder})
		}
		meta.Put(&s.Reservations, &n)
	}
	for _, r := range slices.Clone(s.Reservations) {
		if !slices.ContainsFunc(next.Reservations, func(x Reservations) bool { return x.Volume == r.Volume }) {
			meta.Delete(&s.Reservations, r.Volume)
		}
	}
	return nil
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
