package standby

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/sitesetup"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	recordPrefix = "record/" // and the site's ID
	// recordTerm is above every term, so that no publisher deletes a record with those of earlier terms.
	recordTerm = math.MaxUint64
)

// ErrNoRecord means that a bucket holds no site's record, or not the wanted one.
var ErrNoRecord = errors.New("no site record found")

// Record is what a rebuild needs to know of a site. Every active site keeps one in each of its buckets,
// whether it has a standby or not. It is a stored format.
type Record struct {
	Config
	Identity
	Time time.Time `json:"time"` // of its last change
	// Publishes is the term in which the site publishes for a standby, or 0.
	Publishes uint64 `json:"publishes,omitempty"`
	// Setup is written and read only with a master key.
	Setup *sitesetup.Setup `json:"setup,omitempty"`
}

// Identity tells the sites of a bucket apart.
type Identity struct {
	Site  uuid.UUID      `json:"site"`  // the ID of its first node
	Nodes []RecordedNode `json:"nodes"` // removed ones too, because they may be a volume's last writer
}

// RecordedNode is a node of a site.
type RecordedNode struct {
	ID      uuid.UUID `json:"id"`
	Name    string    `json:"name,omitempty"`    // empty once it is removed
	Address string    `json:"address,omitempty"` // only of a cluster's member
}

// MemberAt returns the cluster member that has an address, or nil.
func (s Identity) MemberAt(address string) *RecordedNode {
	if i := slices.IndexFunc(s.Nodes, func(n RecordedNode) bool { return n.Address == address }); i >= 0 && address != "" {
		return &s.Nodes[i]
	}
	return nil
}

// IsCluster reports whether the site is a cluster.
func (s Identity) IsCluster() bool {
	return slices.ContainsFunc(s.Nodes, func(n RecordedNode) bool { return n.Address != "" })
}

// Names returns the names of the site's present nodes, sorted.
func (s Identity) Names() (names []string) {
	for _, n := range s.Nodes {
		if n.Name != "" {
			names = append(names, n.Name)
		}
	}
	slices.Sort(names)
	return names
}

func (s Identity) has(node uuid.UUID) bool {
	return slices.ContainsFunc(s.Nodes, func(n RecordedNode) bool { return n.ID == node })
}

func (r *Record) String() string {
	return fmt.Sprintf("site %.8s (%s, %s, last changed %s)", r.Site, units.Names("node", r.Names()), units.Count(r.exportedHere(), "volume"), r.Time.Format("2006-01-02 15:04 MST"))
}

// AsSite returns the record as a promotion reads a configuration.
func (r *Record) AsSite() *Site {
	return &Site{Config: r.Config, Term: r.Publishes, Claimed: r.Publishes, Record: r}
}

func recordName(site uuid.UUID) string { return recordPrefix + site.String() }

// RecordedSites returns the sites that have a record in a bucket. It needs no master key.
func RecordedSites(ctx context.Context, b objectstore.Bucket) ([]uuid.UUID, error) {
	l, err := list(ctx, b)
	return l.sites(), err
}

func (l listing) sites() (ids []uuid.UUID) {
	for _, name := range slices.Sorted(maps.Keys(l.ofNodes(recordPrefix, recordTerm))) {
		if id, err := uuid.Parse(strings.TrimPrefix(name, recordPrefix)); err == nil {
			ids = append(ids, id)
		}
	}
	return ids
}

// ReadRecords returns the readable record of each site in a bucket, and the errors of the others.
func ReadRecords(ctx context.Context, b objectstore.Bucket, keys *volumelog.KeyRing) (all []*Record, err error) {
	for range 3 {
		if all, err = readRecords(ctx, b, keys); !errors.Is(err, objectstore.ErrNotFound) { // replaced since the listing
			break
		}
	}
	return all, err
}

func readRecords(ctx context.Context, b objectstore.Bucket, keys *volumelog.KeyRing) (all []*Record, _ error) {
	l, err := list(ctx, b)
	newest, authenticated := l.ofNodes(recordPrefix, recordTerm), keys.Current() != ""
	for _, name := range slices.Sorted(maps.Keys(newest)) {
		r := new(Record)
		if failed := newest[name].Read(ctx, b, r, keys); failed != nil {
			err = errors.Join(err, failed)
			continue
		}
		if all = append(all, r); !authenticated {
			r.Private, r.Setup = nil, nil
		}
	}
	return all, err
}

// AmbiguousError lists the records among which an operator has to choose.
type AmbiguousError []*Record

func (e AmbiguousError) Error() string {
	var lines []string
	for _, r := range e {
		lines = append(lines, r.String())
	}
	return "the bucket holds the records of several sites; choose one with --site ID:" + units.Lines(lines)
}

// FindRecord returns the record of the site whose ID begins with wanted. If that is empty, it returns
// that of the only site that is the last writer of any volume, because a former site's record may
// outlive it, or even be newer. self is the caller's site, or zero. Its record yields to that of a
// site from which it has restored only some volumes.
func FindRecord(ctx context.Context, b objectstore.Bucket, keys *volumelog.KeyRing, wanted string, self uuid.UUID) (*Record, error) {
	all, unread := ReadRecords(ctx, b, keys)
	if wanted != "" {
		all = slices.DeleteFunc(all, func(r *Record) bool { return !strings.HasPrefix(r.Site.String(), strings.ToLower(wanted)) })
	}
	switch {
	case len(all) == 0:
		return nil, cmp.Or(unread, ErrNoRecord)
	case len(all) == 1 && (unread == nil || wanted != ""):
		return all[0], nil
	case unread != nil && !errors.Is(unread, volumelog.ErrKeyMissing) && !errors.Is(unread, objectstore.ErrCorrupt):
		return nil, unread
	}
	ends, err := ReadEnds(ctx, b, all...)
	if err != nil {
		return nil, err
	}
	writers := slices.DeleteFunc(slices.Clone(all), func(r *Record) bool {
		return !slices.ContainsFunc(r.Volumes, func(v Volume) bool { return r.has(ends[v.ID].Writer.Node) })
	})
	if own := slices.IndexFunc(writers, func(r *Record) bool { return r.Site == self }); own >= 0 && len(writers) == 2 && writers[1-own].shares(writers[own]) {
		return writers[1-own], nil
	}
	switch {
	case len(writers) == 1:
		return writers[0], nil
	case len(writers) == 0 && unread != nil: // the last writer's may be unreadable
		return nil, unread
	}
	return nil, AmbiguousError(all)
}

func (r *Record) shares(other *Record) bool {
	return slices.ContainsFunc(r.Volumes, func(v Volume) bool {
		return slices.ContainsFunc(other.Volumes, func(x Volume) bool { return x.ID == v.ID })
	})
}

// ReadEnds returns where the log of each recorded volume ends. An unreadable log has the zero receipt.
func ReadEnds(ctx context.Context, b objectstore.Bucket, records ...*Record) (map[uuid.UUID]volumelog.Receipt, error) {
	ends := map[uuid.UUID]volumelog.Receipt{}
	for _, r := range records {
		for _, v := range r.Volumes {
			ends[v.ID] = volumelog.Receipt{}
		}
	}
	ids := slices.Collect(maps.Keys(ends))
	found := make([]volumelog.Report, len(ids))
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(parallelReads)
	for i, id := range ids {
		reads.Go(func() (err error) {
			found[i], err = volumelog.Examine(ctx, b, id, volumelog.Need{Depth: volumelog.DepthTail})
			return err
		})
	}
	err := reads.Wait()
	for i, id := range ids {
		ends[id] = found[i].End
	}
	return ends, err
}

// Omissions lists what a rebuild could not bring back.
func (r *Record) Omissions() (all []string) {
	const remedy = ": give the site a master key (encryption.key_file)"
	site := r.AsSite()
	if r.MovedTo != "" {
		all = append(all, "the site has moved its volumes to "+api.ReadableURLs(r.MovedTo)+", so this bucket is outdated")
	} else if n := len(r.Export.Volumes) - site.exportedHere(); n > 0 {
		all = append(all, "the site keeps "+units.Count(n, "volume")+" in other buckets, which a rebuild leaves out")
	}
	if site.lacksSecrets() != "" {
		all = append(all, "the record has no CHAP secrets, so a rebuild leaves out their ACL entries"+remedy)
	}
	if site.LacksTokens() != "" {
		all = append(all, "the record lacks "+units.Count(r.Tokens, "API token")+remedy)
	}
	if r.Private == nil && (len(r.Mirrors) > 1 || len(r.Mirrors) == 1 && r.MirrorOf == "") {
		all = append(all, "the record lacks the keys of "+units.Names("mirror", r.Mirrors)+remedy)
	}
	return all
}
