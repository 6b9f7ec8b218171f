// Package mirrors runs the mirrors that the catalogue lists on one node.
package mirrors

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/gateway/internal/mirror"
	"github.com/isergate/isergate/internal/fair"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/objectstore"
)

// sourceRequests bounds a mirror's requests to its source.
const sourceRequests = 32

// Service keeps Set equal to the catalogue. Its methods may be called concurrently.
type Service struct {
	Set     *mirror.Set
	State   func() catalog.State
	Buckets *buckets.Set
	// MinDelay is the least time for which every mirror keeps what was deleted from its source.
	MinDelay func() time.Duration
	// Ready reports whether State has been current since the node started. Before the first quorum
	// it may be from before a change of role.
	Ready func() bool
	// Superseded reports whether another site is known to have been promoted.
	Superseded func() bool
	// Others finds out whether another site updates a mirror.
	Others mirror.Watcher

	applying fair.Mutex // guards running
	running  map[string]*running
}

// running is a mirror and its bucket, which is opened on first use.
type running struct {
	entry  catalog.Mirror // see fixed
	rate   atomic.Int64
	mirror *mirror.Mirror

	mu     sync.Mutex // guards bucket
	bucket objectstore.Bucket
}

// Schedule applies the catalogue now, and then follows it for the rest of the term. The mirrors run
// until Close.
func (s *Service) Schedule(term *jobs.Term) {
	s.Apply()
	term.Tick(time.Second, func(context.Context) { s.Apply() })
}

// Close stops all mirrors for good.
func (s *Service) Close() {
	s.Set.Close()
	s.applying.Lock()
	defer s.applying.Unlock()
	for name := range s.running {
		s.stopLocked(name)
	}
}

// Apply starts and stops mirrors as the catalogue says now.
func (s *Service) Apply() {
	s.applying.Lock()
	defer s.applying.Unlock()
	state := s.State()
	for name, r := range s.running {
		if entry := state.Mirror(name); entry == nil || !reflect.DeepEqual(s.fixed(*entry), r.entry) {
			s.stopLocked(name)
		} else {
			r.rate.Store(entry.Rate)
		}
	}
	for _, entry := range state.Mirrors {
		if !entry.Switched && s.running[entry.Name] == nil {
			s.startLocked(entry)
		}
	}
}

// fixed returns the settings in force that a mirror reads only when it starts.
func (s *Service) fixed(entry catalog.Mirror) catalog.Mirror {
	entry.Rate, entry.DeleteAfter = 0, max(entry.DeleteAfter, s.MinDelay())
	return entry
}

func (s *Service) startLocked(entry catalog.Mirror) {
	r := &running{entry: s.fixed(entry)}
	r.rate.Store(entry.Rate)
	open := func(ctx context.Context, _ string) (_ objectstore.Bucket, err error) {
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.bucket == nil {
			var b objectstore.Bucket
			if b, err = s.Buckets.OpenMirror(ctx, &entry, false); err == nil {
				r.bucket = s.Buckets.Guard(entry.URL, b)
			}
		}
		return r.bucket, err
	}
	r.mirror = s.Set.Add(mirror.Config{
		Name: entry.Name, DeleteAfter: r.entry.DeleteAfter, Secret: entry.RecordKey, Rate: r.rate.Load, Explain: s.Explain,
		From: objectstore.WithLimit(s.Buckets.Untapped(entry.Source), sourceRequests),
		To:   &buckets.Lazy{Location: func() string { return entry.URL }, Open: open},
		Duty: func() mirror.Duty { return s.Duty(&entry) },
		Imports: func() (ids []uuid.UUID) {
			state := s.State()
			for i := range state.Volumes {
				if v := &state.Volumes[i]; v.InFirstImport() && v.Importer != state.Node {
					ids = append(ids, v.ID)
				}
			}
			return ids
		},
		Conditions: func(ctx context.Context, leads bool) error {
			b, err := open(ctx, entry.URL)
			if err != nil {
				return err
			}
			return s.Buckets.Recheck(ctx, entry.URL, b, leads)
		},
		Rules: func(ctx context.Context) (objectstore.Retention, error) {
			b, err := open(ctx, entry.URL)
			if err != nil {
				return objectstore.Retention{}, err
			}
			return objectstore.DetectRetention(ctx, b)
		},
	})
	if s.running == nil {
		s.running = map[string]*running{}
	}
	s.running[entry.Name] = r
}

// Duty returns this site's share of a mirror's work. A standby keeps the entries of the active
// site's mirrors, and copies only volumes of its own.
func (s *Service) Duty(entry *catalog.Mirror) mirror.Duty {
	if !s.Ready() {
		return mirror.Inactive
	}
	state := s.State()
	following := state.Standby.Role == catalog.Following
	switch {
	case following && !slices.ContainsFunc(state.Volumes, func(v catalog.Volume) bool { return v.Bucket == entry.Source }):
		return mirror.Inactive
	case following && (state.Standby.URL == entry.Source || state.Standby.URL == entry.URL), s.Superseded():
		return mirror.CopyOnly
	}
	return mirror.Full
}

// Health describes the mirrors that have a problem which belongs to no volume.
func (s *Service) Health() (all []api.MirrorHealth) {
	state := s.State()
	for _, entry := range state.Mirrors {
		h := api.MirrorHealth{Name: entry.Name}
		if m := s.Find(entry.Name); m != nil && s.Duty(&entry) != mirror.Inactive {
			h.UnsafeRule, h.WithheldPurges = m.Warnings()
			if err := m.Unreachable(); err != nil {
				h.Unreachable = err.Error()
			}
		}
		h.OnlyCopy = entry.Switched && state.Standby.Role != catalog.Following &&
			!slices.ContainsFunc(state.Mirrors, func(m catalog.Mirror) bool { return m.Source == entry.URL })
		if h.UnsafeRule != "" || len(h.WithheldPurges) > 0 || h.OnlyCopy || h.Unreachable != "" {
			all = append(all, h)
		}
	}
	return all
}

func (s *Service) stopLocked(name string) {
	r := s.running[name]
	delete(s.running, name)
	s.Set.Remove(r.mirror)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.bucket != nil {
		_ = r.bucket.Close() // it only releases connections
	}
}

// Find returns a running mirror, or nil.
func (s *Service) Find(name string) *mirror.Mirror {
	for _, m := range s.Set.All() {
		if m.Name == name {
			return m
		}
	}
	return nil
}

// Hold is mirror.Mirror.Hold for the mirror at a URL, if there is one.
func (s *Service) Hold(ctx context.Context, url string, volume uuid.UUID) (release func()) {
	for _, m := range s.Set.All() {
		if m.To.URL() == url {
			return m.Hold(ctx, volume)
		}
	}
	return func() {}
}

// Describe returns the state of a volume that this node owns in each mirror of its bucket. If there
// is none because the volume lives in a mirror, it says that.
func (s *Service) Describe(volume uuid.UUID, bucket string) (all []api.VolumeMirror) {
	for _, m := range s.Set.All() {
		if m.From.URL() != bucket {
			continue
		}
		status := m.Status(volume)
		out := api.VolumeMirror{Name: m.Name, State: string(status.State), Watermark: api.Watermark{LSN: status.LSN}, LagSeconds: status.Lag.Seconds()}
		if status.LSN > 0 {
			out.Watermark.Time = new(status.Time.UTC())
		}
		if status.Err != nil {
			out.Error = s.Explain(m, status.Err)
		}
		all = append(all, out)
	}
	for _, m := range s.Set.All() {
		if len(all) == 0 && m.To.URL() == bucket {
			all = append(all, api.VolumeMirror{Name: m.Name, State: api.MirrorUnmirrored, Error: "it lives in the mirror's bucket, and has no other copy"})
		}
	}
	return all
}

// Explain describes an error of a mirror. It leaves out the store's own words where it can: they may
// quote the access key.
func (s *Service) Explain(m *mirror.Mirror, err error) string {
	if down := m.Err(); down != nil && errors.Is(err, down) {
		return buckets.Explain(m.To.URL(), down)
	}
	state := s.State()
	return Redact(state.Mirror(m.Name), strings.ReplaceAll(err.Error(), "volumelog: ", ""))
}

// Redact removes a mirror's access key from a message. m may be nil.
func Redact(m *catalog.Mirror, text string) string {
	if m == nil || len(m.AccessKey) == 0 {
		return text
	}
	return strings.ReplaceAll(text, string(m.AccessKey), m.AccessKey.String())
}
