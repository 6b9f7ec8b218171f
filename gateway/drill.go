package gateway

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/admin/switchover"
	"github.com/isergate/isergate/gateway/internal/admission"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/masterkey"
	"github.com/isergate/isergate/gateway/internal/mirrors"
	"github.com/isergate/isergate/gateway/internal/standby"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	parallelDrills  = 16
	drillAttempts   = 3 // the running site's collection can cause a finding
	drillMirrorWait = 30 * time.Second
	drillRecordWait = 5 * time.Second // for a running site to record a new volume
)

// Drill takes the steps of a rebuild that write nothing. It needs no gateway, and only read access.
type Drill struct {
	URL  string
	Keys config.Encryption
	Site string // the start of a site's ID, if the bucket has several
	// Verify reads and authenticates all data, instead of some sectors of each volume.
	Verify bool
	// At, unless it is zero, tests a versioned bucket as it was at that time.
	At time.Time

	done, total atomic.Int64
	read        ReadSoFar
}

// DrillResult is what a rebuild would bring back.
type DrillResult struct {
	Site      string          `json:"site"`
	Nodes     []string        `json:"nodes"`
	Recorded  time.Time       `json:"recorded"` // the last change of the configuration
	Volumes   []DrilledVolume `json:"volumes"`
	Targets   int             `json:"targets"`
	Schedules int             `json:"schedules"`
	Tokens    int             `json:"tokens"`
	Mirrors   []string        `json:"mirrors"`
	Settings  bool            `json:"settings"` // the nodes' settings and the certificate authority
	// Obstacles are what a rebuild would fail at or leave out. The drill has passed if there is none.
	Obstacles []string `json:"obstacles"`
	Warnings  []string `json:"warnings"`
	Bytes     int64    `json:"bytes"` // downloaded
}

// DrilledVolume is the outcome for one volume.
type DrilledVolume struct {
	Name      string     `json:"name"`
	UUID      string     `json:"uuid"`
	LastWrite *time.Time `json:"last_write"` // null if it has none
	Sampled   int        `json:"sampled"`    // sectors that were read and authenticated
	Error     string     `json:"error,omitempty"`
	Trashed   bool       `json:"trashed,omitempty"` // it is an entry of the trash
}

// Progress returns the volumes done and planned. It may be called during Run.
func (d *Drill) Progress() (done, total int64) { return d.done.Load(), d.total.Load() }

// openRecord reads a site's record without a gateway. The caller closes the bucket.
func openRecord(ctx context.Context, url string, at time.Time, source config.Encryption, site string) (objectstore.Bucket, *volumelog.KeyRing, *standby.Record, error) {
	keys, err := masterkey.Read(ctx, source)
	if err != nil {
		return nil, nil, nil, api.Errorf(api.CodeInvalid, "%w", err)
	}
	b, err := openAt(ctx, url, at)
	if err != nil {
		return nil, nil, nil, err
	}
	ring := volumelog.NewKeyRing(keys...)
	record, err := switchover.FindRecord(ctx, b, ring, site, uuid.Nil)
	if err != nil {
		return nil, nil, nil, errors.Join(err, b.Close())
	}
	return b, ring, record, nil
}

// ReadSiteSetup returns the settings that a site has recorded in its bucket. They include neither the
// master keys nor the bucket's credentials. The error has api.CodeNotFound if there is no record.
func ReadSiteSetup(ctx context.Context, url string, keys config.Encryption, site string) (SiteSetup, error) {
	b, _, record, err := openRecord(ctx, url, time.Time{}, keys, site)
	if err != nil {
		return SiteSetup{}, err
	}
	if record.Setup == nil {
		return SiteSetup{}, b.Close()
	}
	return SiteSetup{Settings: record.Setup.Settings, Files: record.Setup.Files}, b.Close()
}

// HoldsSite reports whether a bucket is known to hold the record of a site.
func HoldsSite(ctx context.Context, url string) bool {
	b, err := openExisting(ctx, url, objectstore.Options{})
	if err != nil {
		return false
	}
	defer b.Close()
	sites, _ := standby.RecordedSites(ctx, b)
	return len(sites) > 0
}

// AdmitNewSite returns an error with api.CodeConflict if a bucket holds a site or is a mirror. Any
// other error means that the bucket could not be read.
func AdmitNewSite(ctx context.Context, url string) error {
	const remedy = `to add a node to that site, use "init --join", with --replace NODE if the node was reinstalled; ` +
		`to rebuild the site or be its standby, add --key-file; for a separate site, use another prefix, or add --share-bucket`
	b, err := openExisting(ctx, url, objectstore.Options{})
	if api.CodeOf(err) == api.CodeNotFound { // a new directory
		return nil
	} else if err != nil {
		return err
	}
	defer b.Close()
	return admission.Check(ctx, b, admission.Request{Use: admission.NewSite, Remedy: remedy})
}

// CheckSiteRecords verifies the checksums of the site records in a bucket. It needs no master key.
func CheckSiteRecords(ctx context.Context, url string) error {
	b, err := openExisting(ctx, url, objectstore.Options{})
	if err != nil {
		return err
	}
	defer b.Close()
	return checkSiteRecords(ctx, objectstore.WithRetry(b, objectstore.RetryOptions{}))
}

func checkSiteRecords(ctx context.Context, b objectstore.Bucket) error {
	err := standby.CheckRecords(ctx, b)
	if errors.Is(err, standby.ErrRecordDamaged) {
		return fmt.Errorf(`%w: "isergate recovery check" at that site stores it again; in a copy, delete the object and repeat the copy`, err)
	}
	return err
}

// Run returns an error only if it cannot read the site's record, or if ctx ends.
func (d *Drill) Run(ctx context.Context) (DrillResult, error) {
	b, ring, record, err := openRecord(ctx, d.URL, d.At, d.Keys, d.Site)
	if err != nil {
		return DrillResult{}, err
	}
	defer b.Close()
	out := d.examine(ctx, counted{b, &d.read}, ring, record)
	for _, m := range record.CarriedMirrors() {
		if record.MirrorOf == "" && m.Source != b.URL() {
			out.Warnings = append(out.Warnings, fmt.Sprintf("mirror %s belongs to %s, and a rebuild from a copy of that bucket leaves it out", m.Name, api.ReadableURLs(m.Source)))
		} else if err := reachMirror(ctx, &m); err != nil {
			out.Warnings = append(out.Warnings, fmt.Sprintf("mirror %s cannot be read from here: %s", m.Name, err))
		}
	}
	return out, ctx.Err()
}

func (d *Drill) examine(ctx context.Context, b objectstore.Bucket, ring *volumelog.KeyRing, r *standby.Record) DrillResult {
	out := DrillResult{
		Site: r.Site.String(), Nodes: r.Names(), Recorded: r.Time, Volumes: make([]DrilledVolume, len(r.Volumes)), Targets: len(r.Export.Targets),
		Schedules: len(r.Export.Schedules), Mirrors: []string{}, Settings: r.Setup != nil, Obstacles: append([]string{}, r.Omissions()...), Warnings: []string{},
	}
	if r.Private != nil {
		out.Tokens = len(r.Private.Tokens)
	}
	for _, m := range r.CarriedMirrors() {
		out.Mirrors = append(out.Mirrors, m.Name)
	}
	if r.MirrorOf != "" {
		out.Warnings = append(out.Warnings, "the bucket is a mirror of "+api.ReadableURLs(r.MirrorOf)+", so a rebuild from it needs --force")
	}
	d.total.Store(int64(len(r.Volumes)))
	fleet.ForAll(r.Volumes, parallelDrills, func(i int, v standby.Volume) {
		defer d.done.Add(1)
		var err error
		for range drillAttempts {
			if out.Volumes[i], err = d.tryVolume(ctx, b, ring, v); !errors.Is(err, volumelog.ErrBadCopy) {
				break
			}
		}
		if errors.Is(err, volumelog.ErrPurged) {
			out.Volumes[i].Error = err.Error() + "; a rebuild leaves it out"
		} else if err != nil {
			out.Volumes[i].Error = buckets.Advised(buckets.Refusal(v.ID, err)).Error()
		}
	})
	slices.SortFunc(out.Volumes, func(x, y DrilledVolume) int { return cmp.Compare(x.Name, y.Name) })
	for _, v := range out.Volumes {
		if v.Error != "" {
			out.Obstacles = append(out.Obstacles, "volume "+v.Name+": "+v.Error)
		}
	}
	if unknown := switchover.UnknownVolumes(ctx, b, r.AsSite(), &catalog.State{}); len(unknown) > 0 {
		missing, replaced, err := unrecorded(ctx, b, ring, r)
		if err != nil {
			out.Obstacles = append(out.Obstacles, "cannot tell whether the site's record is current: "+buckets.Advised(err).Error())
		}
		for _, v := range missing {
			unknown = slices.DeleteFunc(unknown, func(text string) bool { return strings.Contains(text, v.ID.String()) })
			if replaced {
				out.Warnings = append(out.Warnings, "volume "+v.Name+" is newer than the record that the drill has read: repeat the drill to check it too")
				continue
			}
			out.Obstacles = append(out.Obstacles, fmt.Sprintf(`the site's record is older than volume %s, so a rebuild would lack `+
				`its hosts and other recent changes: run "isergate recovery check" at the site; if its restore there was interrupted, `+
				`run: isergate volume restore --from %s --volume %s`, v.Name, buckets.Quote(b.URL()), v.ID))
		}
		out.Warnings = append(out.Warnings, unknown...)
	}
	out.Bytes = d.read.Bytes.Load()
	return out
}

// unrecorded returns the volumes that show a record to be outdated, and whether the site has replaced
// it meanwhile.
func unrecorded(ctx context.Context, b objectstore.Bucket, ring *volumelog.KeyRing, r *standby.Record) (missing []standby.Volume, replaced bool, err error) {
	missing, err = r.Unrecorded(ctx, b, nil)
	missing = slices.DeleteFunc(missing, func(v standby.Volume) bool { return v.FirstImport }) // no record lists one
	if len(missing) == 0 {
		return nil, false, err
	}
	if err := backoff.Sleep(ctx, drillRecordWait); err != nil {
		return nil, false, err
	}
	now, err := standby.FindRecord(ctx, b, ring, r.Site.String(), uuid.Nil)
	return missing, err == nil && !now.Time.Equal(r.Time), err
}

func (d *Drill) tryVolume(ctx context.Context, b objectstore.Bucket, ring *volumelog.KeyRing, v standby.Volume) (DrilledVolume, error) {
	out := DrilledVolume{Name: v.Name, UUID: v.ID.String(), Trashed: v.Trashed()}
	need := volumelog.Need{Depth: volumelog.DepthListing, Keys: volumelog.NewKeys(v.ID, ring, false)}
	if d.Verify {
		need.Depth = volumelog.DepthPayloads
	}
	report, err := volumelog.Examine(ctx, b, v.ID, need)
	if err = cmp.Or(err, report.Err()); err != nil {
		return out, err
	}
	if report.End.LSN > 0 {
		out.LastWrite = new(report.End.Time.UTC())
	}
	trial, err := report.End.Try(ctx, b, volumelog.NewKeys(v.ID, ring, false), rand.New(rand.NewPCG(rand.Uint64(), 0)))
	if out.Sampled = len(trial.Samples); err == nil && (report.AcceptedLoss || trial.AcceptedLoss) {
		err = errors.New(`it has an accepted loss, so it needs "isergate volume restore --allow-loss"`)
	}
	return out, err
}

// reachMirror lists one key with the mirror's recorded credentials.
func reachMirror(ctx context.Context, m *catalog.Mirror) error {
	ctx, cancel := context.WithTimeout(ctx, drillMirrorWait)
	defer cancel()
	b, err := openExisting(ctx, m.URL, objectstore.Options{Credentials: buckets.Credentials(m)})
	if err == nil {
		defer b.Close()
		_, err = b.List(ctx, "", "", 1)
	}
	if err != nil {
		return errors.New(mirrors.Redact(m, err.Error()))
	}
	return nil
}
