package api

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// Page selects a part of a sorted list. A reply with fewer than Limit items is the last one.
type Page struct {
	After string // the last item of the previous page: a volume's name, or a snapshot's Cursor
	Limit int    // 0: all
}

// Selector matches labels that have all of its terms, each KEY or KEY=VALUE.
type Selector []string

// Matches reports whether labels have every term.
func (s Selector) Matches(labels Labels) bool {
	return !slices.ContainsFunc(s, func(term string) bool {
		key, want, exact := strings.Cut(term, "=")
		value, has := labels[key]
		return !has || exact && value != want
	})
}

// The values of VolumeFilter.Deleted.
const (
	DeletedOnly    = "only"
	DeletedInclude = "include"
)

// VolumeFilter selects volumes, in order of name.
type VolumeFilter struct {
	Page
	Labels  Selector
	Deleted string // whether volumes in the trash are listed; empty: they are not
}

func listQuery(p Page, labels Selector) url.Values {
	query := url.Values{"label": labels}
	if p.After != "" {
		query.Set("after", p.After)
	}
	if p.Limit != 0 {
		query.Set("limit", strconv.Itoa(p.Limit))
	}
	return query
}

func parseListQuery(query url.Values) (p Page, labels Selector, err error) {
	p.After, labels = query.Get("after"), query["label"]
	if text := query.Get("limit"); text != "" {
		if p.Limit, err = strconv.Atoi(text); err != nil || p.Limit < 0 {
			return p, nil, Errorf(CodeInvalid, "invalid limit %.40q: use a positive number", text)
		}
	}
	for _, term := range labels {
		if term == "" || term[0] == '=' {
			return p, nil, Errorf(CodeInvalid, "invalid label filter %.80q: use KEY or KEY=VALUE", term)
		}
	}
	return p, labels, nil
}

// ListVolumes is Volumes with a filter.
func (c *Client) ListVolumes(ctx context.Context, f VolumeFilter) ([]Volume, error) {
	query := listQuery(f.Page, f.Labels)
	query.Set("deleted", f.Deleted)
	all, err := call[[]Volume](ctx, c, http.MethodGet, "/v1/volumes?"+query.Encode(), nil)
	return f.apply(all), err // an older node ignores the filter
}

func listVolumes(s volumeLister, c request, _ none) (_ []Volume, err error) {
	query := c.http.URL.Query()
	f := VolumeFilter{Deleted: query.Get("deleted")}
	if f.Deleted != "" && f.Deleted != DeletedOnly && f.Deleted != DeletedInclude {
		return nil, Errorf(CodeInvalid, "invalid value %.40q for deleted: use %s or %s", f.Deleted, DeletedOnly, DeletedInclude)
	}
	if f.Page, f.Labels, err = parseListQuery(query); err != nil {
		return nil, err
	}
	all, err := s.Volumes(c.ctx)
	all = slices.DeleteFunc(slices.Clone(all), func(v Volume) bool { return !c.principal.Scope.Includes(v.GivenName()) })
	return f.apply(all), err
}

// apply filters a list that is sorted by name.
func (f VolumeFilter) apply(all []Volume) []Volume {
	all = slices.DeleteFunc(slices.Clone(all), func(v Volume) bool {
		wanted := f.Deleted == DeletedInclude || (v.Trash != nil) == (f.Deleted == DeletedOnly)
		return !wanted || f.After != "" && v.Name <= f.After || !f.Labels.Matches(v.Labels)
	})
	if f.Limit > 0 {
		all = all[:min(f.Limit, len(all))]
	}
	return all
}

// LookupService is implemented by a Service with look-ups that spare a driver the full lists.
type LookupService interface {
	Target(ctx context.Context, name string) (Target, error)
	// ListSnapshots lists the snapshots of all volumes, including those in the trash, in order of
	// Cursor. It fails rather than leave out those of an unavailable volume.
	ListSnapshots(ctx context.Context, f SnapshotFilter) ([]Snapshot, error)
}

// SnapshotFilter selects snapshots. An empty field matches all.
type SnapshotFilter struct {
	Page
	Labels Selector
	Volume string // name or UUID
	Name   string // of the snapshot
}

// Cursor returns VOLUME-UUID@SNAPSHOT-UUID, which identifies the snapshot for life.
func (s Snapshot) Cursor() string { return s.VolumeUUID + "@" + s.UUID }

// Target implements LookupService.
func (c *Client) Target(ctx context.Context, name string) (Target, error) {
	return call[Target](ctx, c, http.MethodGet, targetPath(name), nil)
}

// ListSnapshots implements LookupService.
func (c *Client) ListSnapshots(ctx context.Context, f SnapshotFilter) ([]Snapshot, error) {
	query := listQuery(f.Page, f.Labels)
	query.Set("volume", f.Volume)
	query.Set("name", f.Name)
	return call[[]Snapshot](ctx, c, http.MethodGet, "/v1/snapshots?"+query.Encode(), nil)
}

func listAllSnapshots(s LookupService, c request, _ none) (_ []Snapshot, err error) {
	f := SnapshotFilter{Volume: c.args[0], Name: c.args[1]}
	if f.Page, f.Labels, err = parseListQuery(c.http.URL.Query()); err != nil {
		return nil, err
	}
	return s.ListSnapshots(c.ctx, f)
}
