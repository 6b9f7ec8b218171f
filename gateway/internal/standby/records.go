// Package standby carries a site's configuration, progress and hot set through the bucket to a
// standby site, and keeps that site's maps and cache current. See DESIGN.md.
package standby

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// The names of the records. The UUID of a node follows a prefix, or that of a receipt's volume.
const (
	claimName     = "claim"
	configName    = "config"
	feedPrefix    = "feed/"
	hotPrefix     = "hot/"
	receiptPrefix = "receipt/"
)

const (
	interval    = 2 * time.Second  // between two reports, and two polls, while volumes change
	idlePoll    = 10 * time.Second // between two polls otherwise
	heartbeat   = time.Minute      // between two reports otherwise
	hotEvery    = 20 * time.Second // between two scans of the read cache, at least
	behindAfter = time.Minute      // until a failure or a lag is a problem
	silentAfter = 3 * heartbeat    // until missing reports are one
	busyFor     = 5 * time.Second  // within which a site that takes writes reports again
	requestWait = 30 * time.Second // bounds one round of publishing or polling
)

var (
	// ErrNotPublished means that the bucket holds no configuration.
	ErrNotPublished = errors.New("no site publishes its configuration there")
	// ErrTakenOver means that another site has claimed this term or a later one.
	ErrTakenOver = errors.New("another site has been promoted")
)

// claim is put once per term, and never deleted.
type claim struct {
	Claim uuid.UUID `json:"claim"`
}

// Config is what a promotion needs to know of a site. Like the other records it is a stored format.
type Config struct {
	Export api.Export `json:"export"`
	// Secrets are by target and initiator. They are left out unless the record is encrypted.
	Secrets  map[string]*catalog.CHAP `json:"secrets,omitempty"`
	Volumes  []Volume                 `json:"volumes"` // those that this bucket holds
	MirrorOf string                   `json:"mirror_of,omitempty"`
	// HandoverTo is the bucket that a handover goes to. Only there is HandedOver set at its end.
	HandoverTo string `json:"handover_to,omitempty"`
	HandedOver bool   `json:"handed_over,omitempty"`
	// MovedTo is the bucket that has replaced this one, which is no longer updated.
	MovedTo string `json:"moved_to,omitempty"`
	// Removed means that this bucket was a mirror, and is no longer updated.
	Removed bool     `json:"removed,omitempty"`
	Mirrors []string `json:"mirrors,omitempty"` // the names of the site's mirrors of these volumes
	// DeletionDelay is the configuration key deletion_delay of the node that publishes.
	DeletionDelay time.Duration `json:"deletion_delay_ns,omitempty"`

	// Whole means that the site is at format level 5. Only then does it publish the following fields,
	// and its volumes' protection and receipts.
	Whole        bool                  `json:"whole,omitempty"`
	LUNHistories []*catalog.LUNHistory `json:"lun_histories,omitempty"`
	Tokens       int                   `json:"tokens,omitempty"` // the number of API tokens
	Private      *Private              `json:"private,omitempty"`

	// TakenBy has catalog.SnapshotInfo.TakenBy by volume and snapshot, from format level 8.
	TakenBy map[uuid.UUID]map[uuid.UUID]string `json:"taken_by,omitempty"`
}

func takersOf(state *catalog.State) (all map[uuid.UUID]map[uuid.UUID]string) {
	for _, x := range state.SnapshotInfos {
		if x.TakenBy == "" {
			continue
		}
		if all == nil {
			all = map[uuid.UUID]map[uuid.UUID]string{}
		}
		if all[x.Volume] == nil {
			all[x.Volume] = map[uuid.UUID]string{}
		}
		all[x.Volume][x.ID] = x.TakenBy
	}
	return all
}

// withTakers adds their tokens to the records of a volume's snapshots.
func (c *Config) withTakers(volume uuid.UUID, infos []catalog.SnapshotInfo) []catalog.SnapshotInfo {
	var records catalog.State
	for _, info := range infos {
		records.SetSnapshotInfo(info)
	}
	for id, token := range c.TakenBy[volume] {
		info := records.SnapshotInfo(id)
		info.ID, info.Volume, info.TakenBy = id, volume, token
		records.SetSnapshotInfo(info)
	}
	return records.SnapshotInfos
}

// Private is written and read only with a master key. Otherwise anyone with access to the bucket could
// read the mirrors' keys, add a token, or have the volumes copied elsewhere.
type Private struct {
	Tokens  []catalog.Token  `json:"tokens,omitempty"`
	Mirrors []catalog.Mirror `json:"mirrors,omitempty"` // except this bucket
}

// SecretKey returns the key of an ACL entry in Config.Secrets.
func SecretKey(target, initiator string) string { return target + " " + initiator }

// CarriedMirrors returns the mirrors that a promotion adds.
func (c *Config) CarriedMirrors() []catalog.Mirror {
	if c.Private == nil {
		return nil
	}
	return c.Private.Mirrors
}

// Inheritances returns a copy of the volumes, with the fields that their promotion needs. Below format
// level 5 not all holds are published, so no promotion counts as planned.
func (c *Config) Inheritances(planned bool) []Volume {
	snapshots, protected := map[string][]catalog.SnapshotInfo{}, map[string]bool{}
	for _, x := range c.Export.Snapshots {
		id, idErr := uuid.Parse(x.UUID)
		if volume, err := uuid.Parse(x.VolumeUUID); err == nil && idErr == nil { // the import reports an invalid one
			snapshots[x.VolumeUUID] = append(snapshots[x.VolumeUUID], catalog.SnapshotInfo{ID: id, Volume: volume, Labels: x.Labels, Retain: x.Retain, Guarded: x.Guarded})
		}
	}
	for _, x := range c.Export.Volumes {
		protected[x.UUID] = x.Protected
	}
	all := slices.Clone(c.Volumes)
	for i := range all {
		v, id := &all[i], all[i].ID.String()
		v.Protected, v.Snapshots, v.Planned = v.Protected || protected[id], c.withTakers(v.ID, snapshots[id]), planned && c.Whole
	}
	return all
}

// Volume is what a catalogue entry needs beyond the volume's own records.
type Volume struct {
	ID      uuid.UUID       `json:"id"`
	Name    string          `json:"name"`
	Created time.Time       `json:"created"`
	Limits  catalog.Limits  `json:"limits,omitzero"`
	Trash   catalog.Trash   `json:"trash,omitzero"`
	Lowered catalog.Lowered `json:"lowered,omitzero"`

	Protected  bool              `json:"protected,omitempty"`
	Receipt    volumelog.Receipt `json:"receipt,omitzero"`      // once it is handed over
	LostWrites *api.LostWrites   `json:"lost_writes,omitempty"` // that nobody has acknowledged

	// These are sent to the node that promotes the volume, and not stored.
	Snapshots []catalog.SnapshotInfo `json:"snapshots,omitempty"`
	Planned   bool                   `json:"planned,omitempty"`
	Reload    bool                   `json:"reload,omitempty"` // the followed map may be ahead of the bucket
	// FirstImport means that the bucket holds only part of the volume's first import.
	FirstImport bool `json:"first_import,omitempty"`
}

// Trashed reports whether the volume is in the trash.
func (v Volume) Trashed() bool { return v.Trash.Name != "" }

// DescribeVolumes returns a phrase such as "2 volumes (and 1 entry in the trash)".
func (c *Config) DescribeVolumes() string {
	live := c.exportedHere()
	return api.AndTrash(units.Count(live, "volume"), len(c.Volumes)-live)
}

// feed is one node's report on the volumes that it owns.
type feed struct {
	Time    time.Time              `json:"time"`
	Volumes map[uuid.UUID]progress `json:"volumes"`
}

type progress struct {
	Epoch      uint64        `json:"epoch"`
	Generation uint64        `json:"generation"`
	Stored     uint64        `json:"stored"`                // the LSN that this bucket holds
	Lag        time.Duration `json:"lag_ns,omitempty"`      // the age of the oldest write that it lacks
	DirtyBytes int64         `json:"dirty_bytes,omitempty"` // not in any bucket
	Trouble    string        `json:"trouble,omitempty"`     // why a mirror's copy cannot be followed
	WorkingSet uint64        `json:"working_set,omitempty"` // its revision, from format level 7
}

// writes returns p without what reads change.
func (p progress) writes() progress {
	p.WorkingSet = 0
	return p
}

const troubleDiverged = "the mirror holds another history of the volume than the active site"

// hotSets has the runs of each volume that a node owns.
type hotSets map[uuid.UUID]runs

// runs lists hot 64 KiB lines as pairs: the distance from the end of the previous run, and a length.
type runs []uint32

// maxHotLines bounds the memory that a record can claim: 1 TiB of one volume.
const maxHotLines = 1 << 24

func runsOf(sorted []uint32) (r runs) {
	var end uint32
	for _, line := range sorted[:min(len(sorted), maxHotLines)] {
		if len(r) > 0 && line == end {
			r[len(r)-1]++
		} else {
			r = append(r, line-end, 1)
		}
		end = line + 1
	}
	return r
}

func (r runs) count() (n int) {
	for i := 1; i < len(r); i += 2 {
		n = min(n+int(r[i]), maxHotLines)
	}
	return n
}

func (r runs) lines() []uint32 {
	lines, next := make([]uint32, 0, r.count()), uint32(0)
	for i := 1; i < len(r); i += 2 {
		next += r[i-1]
		for range min(int(r[i]), cap(lines)-len(lines)) {
			lines, next = append(lines, next), next+1
		}
	}
	return lines
}

// listing is the keys of a bucket's site records.
type listing []volumelog.SiteKey

func list(ctx context.Context, b objectstore.Bucket) (listing, error) {
	return volumelog.ListSite(ctx, b)
}

// newest returns the zero key if there is no such record.
func (l listing) newest(name string) volumelog.SiteKey {
	for _, k := range slices.Backward(l) {
		if k.Name == name {
			return k
		}
	}
	return volumelog.SiteKey{}
}

// ofNodes returns each node's newest record of a kind in a term.
func (l listing) ofNodes(prefix string, term uint64) map[string]volumelog.SiteKey {
	found := map[string]volumelog.SiteKey{}
	for _, k := range l {
		if k.Term == term && strings.HasPrefix(k.Name, prefix) {
			found[k.Name] = k
		}
	}
	return found
}

// Claim makes a site the publisher of its term in a bucket, or returns ErrTakenOver. It may be repeated.
func Claim(ctx context.Context, b objectstore.Bucket, site catalog.Standby) error {
	l, err := list(ctx, b)
	if err != nil {
		return err
	}
	return l.claim(ctx, b, site)
}

func (l listing) claim(ctx context.Context, b objectstore.Bucket, site catalog.Standby) error {
	key, found := volumelog.SiteKey{Name: claimName, Term: site.Term}, claim{}
	switch newest := l.newest(claimName); {
	case newest.Term > site.Term:
		return ErrTakenOver
	case newest != key:
		if err := key.Put(ctx, b, claim{site.Claim}, nil); !errors.Is(err, volumelog.ErrSiteKeyTaken) {
			return err
		}
	}
	err := key.Read(ctx, b, &found, nil)
	if err == nil && found.Claim != site.Claim {
		return ErrTakenOver
	}
	return err
}

// NewestClaim returns the highest term of a bucket and its claim, or zeros.
func NewestClaim(ctx context.Context, b objectstore.Bucket) (term uint64, by uuid.UUID, err error) {
	l, err := list(ctx, b)
	key, found := l.newest(claimName), claim{}
	if err == nil && key.Term > 0 {
		err = key.Read(ctx, b, &found, nil)
	}
	return key.Term, found.Claim, err
}

// Site is the newest configuration in a bucket.
type Site struct {
	Config
	Term    uint64  // in which it was published
	Claimed uint64  // the highest term; it is above Term during a promotion
	Record  *Record // that it was read from, in a rebuild
}

// Read returns the newest configuration, or ErrNotPublished.
func Read(ctx context.Context, b objectstore.Bucket, keys *volumelog.KeyRing) (*Site, error) {
	for attempt := 1; ; attempt++ {
		l, err := list(ctx, b)
		if err != nil {
			return nil, err
		}
		s, err := l.site(ctx, b, keys)
		if !errors.Is(err, objectstore.ErrNotFound) || attempt == 3 { // replaced since the listing
			return s, err
		}
	}
}

func (l listing) site(ctx context.Context, b objectstore.Bucket, keys *volumelog.KeyRing) (*Site, error) {
	key := l.newest(configName)
	if key.Term == 0 {
		return nil, ErrNotPublished
	}
	s := &Site{Term: key.Term, Claimed: max(key.Term, l.newest(claimName).Term)}
	authenticated := keys.Current() != ""
	if err := key.Read(ctx, b, &s.Config, keys); err != nil {
		return nil, err
	}
	if !authenticated {
		s.Private = nil
	}
	return s, nil
}

// Unfenced says why promoting a standby of the site may leave two sites writing, or is empty.
func (s *Site) Unfenced() string {
	switch {
	case s.Claimed > s.Term:
		return "another site has begun a promotion, and may not have finished"
	case s.outdated() != "":
		return s.outdated()
	case s.HandedOver:
		return ""
	case s.HandoverTo != "":
		return "the active site has begun a handover to " + api.ReadableURLs(s.HandoverTo) + ", which is unfinished or went to another standby"
	case s.MirrorOf != "":
		return "the bucket is a mirror, so a promotion cannot fence the active site, which writes to " + api.ReadableURLs(s.MirrorOf)
	}
	return s.partial()
}

// partial says how many of the active site's volumes the bucket lacks, or is empty.
func (s *Site) partial() string {
	if n := len(s.Export.Volumes) - s.exportedHere(); n > 0 {
		return "the active site keeps " + units.Count(n, "volume") + " in other buckets, which a promotion leaves out"
	}
	return ""
}

// outdated says why the active site no longer updates the bucket, or is empty.
func (s *Site) outdated() string {
	switch {
	case s.MovedTo != "":
		return "the active site has moved its volumes to " + api.ReadableURLs(s.MovedTo) + `, so this bucket is outdated: run "isergate standby follow" with that URL`
	case s.Removed:
		return `the active site has removed this mirror, so it is outdated: run "isergate standby follow" with the URL of another mirror, or of ` + api.ReadableURLs(s.MirrorOf)
	}
	return ""
}

// Warnings lists what a promotion could not bring back.
func (s *Site) Warnings() []string {
	return slices.DeleteFunc([]string{s.partial(), s.lacksSecrets()}, func(text string) bool { return text == "" })
}

// LacksTokens says why a promotion cannot bring the site's API tokens, or is empty.
func (s *Site) LacksTokens() string {
	if s.Tokens == 0 || s.Private != nil {
		return ""
	}
	return "API tokens are published only in encrypted form, so a promotion leaves " + units.Count(s.Tokens, "token") +
		" out: give both sites a master key (encryption.key_file), or create tokens at the standby"
}

func (s *Site) lacksSecrets() string {
	for _, t := range s.Export.Targets {
		if s.Secrets == nil && slices.ContainsFunc(t.ACLs, func(a api.ACL) bool { return a.CHAPUser != "" }) {
			return "CHAP secrets are published only in encrypted form, so a promotion leaves their ACL entries out: give both sites a master key (encryption.key_file)"
		}
	}
	return ""
}

func (c *Config) exportedHere() (n int) {
	for _, v := range c.Volumes {
		if !v.Trashed() {
			n++
		}
	}
	return n
}

// MarkHandover adds the state of a handover to the configuration in a bucket. It may be repeated.
func MarkHandover(ctx context.Context, b objectstore.Bucket, keys *volumelog.KeyRing, site catalog.Standby, complete bool) error {
	for {
		l, err := list(ctx, b)
		if err == nil {
			err = l.claim(ctx, b, site)
		}
		var s *Site
		if err == nil {
			s, err = l.site(ctx, b, keys)
		}
		if err == nil && s.Term != site.Term {
			err = errors.New("the bucket has lost this site's configuration")
		}
		if err != nil || s.HandedOver {
			return err
		}
		var receipts []string
		if complete {
			if receipts, err = l.addReceipts(ctx, b, keys, s); err != nil {
				return err
			}
		}
		s.HandoverTo, s.HandedOver = site.URL, complete
		if _, err = l.replace(ctx, b, configName, site.Term, s.Config, keys); err == nil {
			for some := range slices.Chunk(receipts, 1000) {
				_ = b.Delete(ctx, some...) // the next term's configuration tries again
			}
		}
		if !errors.Is(err, volumelog.ErrSiteKeyTaken) {
			return err // otherwise a publisher's last revision has arrived meanwhile
		}
	}
}

// MarkMoved records in a site's former bucket that its volumes are now in another. It changes nothing
// if the bucket is empty, or if another site publishes there. It lists the moved volumes again, because
// a revision from the middle of the move lacks those that had left.
func MarkMoved(ctx context.Context, b objectstore.Bucket, keys *volumelog.KeyRing, site catalog.Standby, to string, moved []Volume) error {
	return mark(ctx, b, keys, site, func(c *Config) { c.MovedTo, c.Volumes = to, moved })
}

// MarkRemoved records in a former mirror that it is no longer updated. Like MarkMoved, it changes only
// this site's record.
func MarkRemoved(ctx context.Context, b objectstore.Bucket, keys *volumelog.KeyRing, site catalog.Standby) error {
	return mark(ctx, b, keys, site, func(c *Config) { c.Removed = true })
}

func mark(ctx context.Context, b objectstore.Bucket, keys *volumelog.KeyRing, site catalog.Standby, change func(*Config)) error {
	for {
		l, err := list(ctx, b)
		if err != nil || l.newest(configName).Term != site.Term {
			return err
		}
		if err := l.claim(ctx, b, site); err != nil {
			return err
		}
		s, err := l.site(ctx, b, keys)
		if err == nil {
			change(&s.Config)
			_, err = l.replace(ctx, b, configName, site.Term, s.Config, keys)
		}
		if !errors.Is(err, volumelog.ErrSiteKeyTaken) && !errors.Is(err, objectstore.ErrNotFound) {
			return err // otherwise a publisher's last revision has arrived meanwhile
		}
		if err := backoff.Sleep(ctx, 100*time.Millisecond); err != nil {
			return err
		}
	}
}

// replace puts the next revision of a record, and deletes the listed ones. A new configuration also
// replaces all records of earlier terms.
func (l listing) replace(ctx context.Context, b objectstore.Bucket, name string, term uint64, v any, keys *volumelog.KeyRing) (volumelog.SiteKey, error) {
	key := volumelog.SiteKey{Name: name, Term: term, Revision: l.newest(name).Revision + 1}
	if err := key.Put(ctx, b, v, keys); err != nil {
		return key, err
	}
	var old []string
	for _, k := range l {
		if k.Name == name || name == configName && k.Name != claimName && k.Term < term {
			old = append(old, k.String())
		}
	}
	if len(old) > 0 {
		_ = b.Delete(ctx, old[:min(len(old), 1000)]...) // the next revision tries again
	}
	return key, nil
}
