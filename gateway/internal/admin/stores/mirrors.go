// Package stores has the verbs for buckets, mirrors and master keys.
package stores

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/admin/base"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/gateway/internal/mirror"
	"github.com/isergate/isergate/gateway/internal/mirrors"
	"github.com/isergate/isergate/gateway/internal/repoint"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/standby"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Options of a Service.
type Options struct {
	*base.Node
	Mirrors       *mirrors.Service
	Repoint       *repoint.Service
	Keys          *volumelog.KeyRing
	ReloadKeys    func(context.Context) error
	BuildOverview func(ctx context.Context) api.Overview
	Identity      func() standby.Identity
	Standby       interface {
		StoreRecords(ctx context.Context) error
		RedirectStandby(ctx context.Context, from, to string) []string
		AbandonStandby(ctx context.Context, removed *catalog.Mirror)
	}
}

// Service holds the verbs.
type Service struct{ opt Options }

// Init must precede all other calls.
func (a *Service) Init(o Options) { a.opt = o }

const (
	maxMirrorDelay   = 10 * 365 * 24 * time.Hour
	maxMirrorKey     = 1024     // bytes of an access key or a secret key
	minMirrorRate    = 64 << 10 // bytes per second, as for destage.rate
	mirrorProbeLimit = 30 * time.Second
	dropRecordsLimit = 10 * time.Second
)

// mirrorStates are in order from the best to the worst.
var mirrorStates = []string{api.MirrorCurrent, api.MirrorSyncing, api.MirrorUnknown, api.MirrorFailing, api.MirrorUnmirrored, api.MirrorDiverged}

// Mirrors implements api.MirrorService.
func (a *Service) Mirrors(ctx context.Context) ([]api.Mirror, error) {
	state, all := a.opt.Catalog.State(), []api.Mirror{}
	if len(state.Mirrors) == 0 {
		return all, nil
	}
	a.opt.Mirrors.Apply()
	volumes := a.opt.BuildOverview(ctx).Volumes
	for _, entry := range state.Mirrors {
		all = append(all, a.describeMirror(&state, entry, volumes))
	}
	slices.SortFunc(all, func(x, y api.Mirror) int { return cmp.Compare(x.Name, y.Name) })
	return all, nil
}

func (a *Service) describeMirror(state *catalog.State, entry catalog.Mirror, volumes []api.VolumeSummary) api.Mirror {
	out := api.Mirror{
		Name: entry.Name, URL: entry.URL, Source: entry.Source, DeleteAfterSeconds: max(entry.DeleteAfter, a.opt.Mirrors.MinDelay()).Seconds(),
		OwnCredentials: len(entry.AccessKey) > 0, Created: entry.Created, State: api.MirrorCurrent,
		SSE: entry.SSE, KMSKeyID: entry.KMSKeyID, StorageClass: entry.StorageClass, MaxBytesPerSecond: entry.Rate,
	}
	if entry.Switched {
		out.State = api.MirrorSwitched
		return out
	}
	if a.opt.Mirrors.Duty(&entry) == mirror.Inactive {
		out.State, out.Error = api.MirrorInactive, a.whyInactive().Error()
		return out
	}
	if m := a.opt.Mirrors.Find(entry.Name); m != nil {
		if err := m.Err(); err != nil {
			out.State, out.Error = api.MirrorFailing, a.opt.Mirrors.Explain(m, err)
		} else if rule, _ := m.Warnings(); rule != "" {
			out.State, out.Error = api.MirrorFailing, "check the bucket's lifecycle rules: "+rule
		}
	}
	for _, v := range volumes {
		there := api.VolumeMirror{State: api.MirrorUnknown}
		if i := slices.IndexFunc(v.Mirrors, func(m api.VolumeMirror) bool { return m.Name == entry.Name }); i >= 0 {
			there = v.Mirrors[i]
		}
		listed := state.VolumeByID(uuid.MustParse(v.UUID))
		if !rules.Allows(listed, rules.Manage) || listed.Bucket != entry.Source && there.State != api.MirrorUnmirrored {
			continue
		}
		if out.Volumes++; there.State == api.MirrorCurrent {
			out.VolumesCurrent++
		}
		if listed.Trashed() {
			out.Trashed++
			if there.State == api.MirrorCurrent {
				out.TrashedCurrent++
			}
		}
		if slices.Index(mirrorStates, there.State) > slices.Index(mirrorStates, out.State) {
			if out.State = there.State; there.Error != "" {
				out.Error = "volume " + v.Name + ": " + there.Error
			}
		}
		out.LagSeconds = max(out.LagSeconds, there.LagSeconds)
	}
	return out
}

func (a *Service) whyInactive() error {
	if err := a.opt.Fleet.Ready(); err != nil {
		return err
	}
	return rules.Conflict("this site is a standby, and does not update the mirror: ask the active site")
}

func (a *Service) mirror(ctx context.Context, name string) (api.Mirror, error) {
	a.opt.Mirrors.Apply()
	state := a.opt.Catalog.State()
	entry, err := rules.FindMirror(&state, name)
	if err != nil {
		return api.Mirror{}, err
	}
	return a.describeMirror(&state, *entry, a.opt.BuildOverview(ctx).Volumes), nil
}

// AddMirror implements api.MirrorService.
func (a *Service) AddMirror(ctx context.Context, r api.AddMirror) (api.Mirror, error) {
	entry := catalog.Mirror{Name: r.Name, DeleteAfter: api.DefaultMirrorDelay, Created: time.Now().UTC(), RecordKey: catalog.Secret(rand.Text())}
	if err := catalog.CheckVolumeName(r.Name); err != nil {
		return api.Mirror{}, rules.Invalid("%s", strings.Replace(err.Error(), "volume", "mirror", 1))
	}
	to, toErr := objectstore.ParseURL(r.URL)
	from, fromErr := objectstore.ParseURL(cmp.Or(r.Source, a.opt.Buckets.Home()))
	switch err := cmp.Or(toErr, fromErr); {
	case err != nil:
		return api.Mirror{}, rules.Invalid("%w", err)
	case to.Scheme == "mem":
		return api.Mirror{}, rules.Invalid("a mirror in mem: would be lost when the gateway stops: use S3 or a directory")
	case overlap(from, to):
		return api.Mirror{}, rules.Invalid("the mirror overlaps the bucket that it would copy, and would be lost with it: use another bucket or disk")
	case a.opt.Buckets.Local(to.String()):
		return api.Mirror{}, rules.Invalid("a mirror inside the data directory would be lost with it: use S3, or a directory on another disk")
	}
	entry.URL, entry.Source = to.String(), from.String()
	state := a.opt.Catalog.State()
	if err := changeMirror(&entry, r.ChangeMirror); err != nil {
		return api.Mirror{}, err
	}
	if has := state.Mirror(r.Name); has != nil && api.IsIdempotent(ctx) {
		if what := mirrorDifference(has, &entry); what != "" {
			return api.Mirror{}, rules.Conflict(`mirror %s already exists with a different %s: see "isergate mirror list"`, r.Name, what).Because(api.ReasonAlreadyExists)
		}
		return a.mirror(ctx, r.Name)
	}
	if err := a.AdmitMirror(&state, &entry); err != nil {
		return api.Mirror{}, err
	}
	if err := a.probeMirror(ctx, &entry, true); err != nil {
		return api.Mirror{}, err
	}
	if !r.Force {
		if err := a.checkUnshared(ctx, &entry); err != nil {
			return api.Mirror{}, err
		}
	}
	if _, err := a.opt.Catalog.Update(func(s *catalog.State) error {
		err := a.AdmitMirror(s, &entry)
		s.Mirrors = append(s.Mirrors, entry)
		return err
	}); err != nil {
		return api.Mirror{}, err
	}
	a.opt.Events.Emit("info", "mirror_added", uuid.Nil, fmt.Sprintf("mirror %s copies %s to %s", entry.Name, entry.Source, entry.URL))
	a.opt.Mirrors.Apply()
	if m := a.opt.Mirrors.Find(entry.Name); m != nil {
		_ = m.CheckRules(ctx) // the probe repeats it
	}
	return a.mirror(ctx, entry.Name)
}

// mirrorDifference names a setting in which two mirrors differ, or is empty.
func mirrorDifference(a, b *catalog.Mirror) string {
	switch {
	case a.URL != b.URL:
		return "URL"
	case a.Source != b.Source || a.Switched != b.Switched:
		return "source"
	case a.DeleteAfter != b.DeleteAfter:
		return "delay of deletions"
	case a.Rate != b.Rate:
		return "rate"
	case buckets.Upload(a) != buckets.Upload(b):
		return "storage class or server-side encryption"
	case !slices.Equal(a.AccessKey, b.AccessKey) || !slices.Equal(a.SecretKey, b.SecretKey):
		return "S3 key"
	}
	return ""
}

// overlap reports whether two buckets are the same, or one's directory or prefix holds the other.
func overlap(a, b objectstore.Location) bool {
	holds := func(outer, inner string) bool { return outer == "" || strings.HasPrefix(inner+"/", outer+"/") }
	x, y := a.Dir+a.Prefix, b.Dir+b.Prefix
	return a.Scheme == b.Scheme && a.Endpoint == b.Endpoint && a.Bucket == b.Bucket && (holds(x, y) || holds(y, x))
}

// AdmitMirror returns why a catalogue cannot take a new mirror, or nil.
func (a *Service) AdmitMirror(s *catalog.State, entry *catalog.Mirror) error {
	inUse := func(url string) bool {
		return url == s.Replacement(a.opt.Buckets.Main) || slices.ContainsFunc(s.Volumes, func(v catalog.Volume) bool { return v.Bucket == url })
	}
	switch other := s.MirrorAt(entry.URL); {
	case s.Mirror(entry.Name) != nil:
		return rules.Conflict("mirror %s already exists", entry.Name).Because(api.ReasonAlreadyExists)
	case other != nil:
		return rules.Conflict("%s is already mirror %s", entry.URL, other.Name).Because(api.ReasonAlreadyExists)
	case len(s.Mirrors) >= catalog.MaxMirrors:
		return rules.Conflict("there are %d mirrors, which is the limit", len(s.Mirrors)).Because(api.ReasonLimitReached)
	case inUse(entry.URL):
		return rules.Conflict("this gateway keeps volumes in %s, so it cannot be a mirror", entry.URL)
	case !inUse(entry.Source):
		return rules.Conflict(`no volume uses %s: "isergate status" lists the buckets in use`, entry.Source)
	}
	return requireMirrorLevel(s, entry)
}

func requireMirrorLevel(s *catalog.State, entry *catalog.Mirror) error {
	if entry.Rate > 0 {
		return rules.Require(s, rules.MirrorRate)
	}
	if entry.SSE+entry.StorageClass != "" {
		return rules.Require(s, rules.MirrorUploads)
	}
	return rules.Require(s, rules.Mirrors)
}

func changeMirror(entry *catalog.Mirror, r api.ChangeMirror) error {
	if s := r.DeleteAfterSeconds; s != nil {
		if !(*s >= 0 && *s <= maxMirrorDelay.Seconds()) {
			return rules.Invalid("invalid delay of %g seconds: use 0 to ten years", *s)
		}
		entry.DeleteAfter = time.Duration(*s * float64(time.Second))
	}
	if rate := r.MaxBytesPerSecond; rate != nil {
		if *rate != 0 && *rate < minMirrorRate {
			return rules.Invalid("invalid rate of %d bytes per second: use at least %d, or 0 for no limit", *rate, minMirrorRate)
		}
		entry.Rate = *rate
	}
	if c := r.Credentials; c != nil {
		switch {
		case (c.AccessKeyID == "") != (c.SecretAccessKey == ""), max(len(c.AccessKeyID), len(c.SecretAccessKey)) > maxMirrorKey:
			return rules.Invalid("credentials need an access key and a secret key, of at most %d bytes each", maxMirrorKey)
		case c.AccessKeyID != "" && !strings.HasPrefix(entry.URL, "s3:"):
			return rules.Invalid("a directory takes no credentials")
		}
		entry.AccessKey, entry.SecretKey = catalog.Secret(c.AccessKeyID), catalog.Secret(c.SecretAccessKey)
	}
	if r.SSE != nil && !strings.HasPrefix(*r.SSE, "aws:kms") {
		entry.KMSKeyID = ""
	}
	entry.SSE = *cmp.Or(r.SSE, &entry.SSE)
	entry.KMSKeyID = *cmp.Or(r.KMSKeyID, &entry.KMSKeyID)
	entry.StorageClass = *cmp.Or(r.StorageClass, &entry.StorageClass)
	if err := buckets.Upload(entry).Validate(); err != nil {
		return rules.Invalid("%w", err)
	}
	if entry.SSE+entry.StorageClass != "" && !strings.HasPrefix(entry.URL, "s3:") {
		return rules.Invalid("only S3 has server-side encryption and storage classes: leave them out")
	}
	return nil
}

// probeMirror checks that the bucket takes conditional writes with the mirror's credentials. A new
// mirror must also not be its source under another URL.
func (a *Service) probeMirror(ctx context.Context, entry *catalog.Mirror, isNew bool) error {
	ctx, cancel := context.WithTimeout(ctx, mirrorProbeLimit)
	defer cancel()
	b, err := a.opt.Buckets.OpenMirror(ctx, entry, isNew)
	if err == nil {
		defer b.Close()
		b = objectstore.WithRetry(b, objectstore.StandardRetries())
		_, err = objectstore.Probe(ctx, b)
	}
	var same bool
	if err == nil && isNew {
		if err := buckets.CheckLayout(ctx, b); err != nil {
			return err
		}
		same, err = mirror.IsSource(ctx, a.opt.Buckets.Untapped(entry.Source), b)
	}
	switch {
	case same:
		return rules.Invalid("%s is another address of %s: use a different bucket", entry.URL, entry.Source)
	case errors.Is(err, objectstore.ErrNoConditionalPut):
		return rules.Conflict("%s cannot be a mirror: the store does not honour conditional writes, so it could not protect a restore from it", entry.URL)
	case objectstore.Classify(err) == objectstore.ClassDenied:
		advice := strings.Replace(objectstore.Advice(err), "; the gateway keeps trying", "", 1)
		return api.Errorf(api.CodeUnavailable, "%s. %s", mirrors.Redact(entry, buckets.Explain(entry.URL, err)), keyAdvice(entry).Replace(advice))
	case err != nil:
		return api.Errorf(api.CodeUnavailable, "%s cannot be used: %s", entry.URL, mirrors.Redact(entry, keyAdvice(entry).Replace(buckets.Advised(err).Error())))
	}
	return nil
}

// keyAdvice makes the advice on refused credentials name the place that a mirror's keys come from.
func keyAdvice(entry *catalog.Mirror) *strings.Replacer {
	if len(entry.AccessKey) == 0 {
		return strings.NewReplacer("check the AWS credential chain", "give the mirror's keys with --credentials-file, or check the AWS credential chain")
	}
	return strings.NewReplacer(
		"the AWS credential chain (environment, profile, role)", "the keys from --credentials-file",
		"the secret key is wrong", "the secret key from --credentials-file is wrong")
}

// ChangeMirror implements api.MirrorService.
func (a *Service) ChangeMirror(ctx context.Context, name string, r api.ChangeMirror) (api.Mirror, error) {
	change := func(s *catalog.State) error {
		entry, err := rules.FindMirror(s, name)
		if err != nil {
			return err
		}
		was := entry.DeleteAfter
		if err := cmp.Or(changeMirror(entry, r), requireMirrorLevel(s, entry)); err != nil || entry.DeleteAfter >= was {
			return err
		}
		return api.CallerOf(ctx).RequireSocket("shorten a mirror's delay")
	}
	draft := a.opt.Catalog.State().Clone()
	err := change(&draft)
	if err == nil && (r.Credentials != nil || cmp.Or(r.SSE, r.KMSKeyID, r.StorageClass) != nil) {
		err = a.probeMirror(ctx, draft.Mirror(name), false)
	}
	if err == nil {
		_, err = a.opt.Catalog.Update(change)
	}
	if err != nil {
		return api.Mirror{}, err
	}
	return a.mirror(ctx, name)
}

// RemoveMirror implements api.MirrorService.
func (a *Service) RemoveMirror(ctx context.Context, name string) error {
	if err := a.checkReconfigured(ctx, name); err != nil {
		return err
	}
	var removed catalog.Mirror
	if _, err := a.opt.Catalog.Update(func(s *catalog.State) error {
		entry, err := rules.FindMirror(s, name)
		if err != nil {
			return err
		}
		home := s.Replacement(a.opt.Buckets.Main)
		removed = *entry // the deletion overwrites it
		s.Mirrors = slices.DeleteFunc(s.Mirrors, func(m catalog.Mirror) bool { return m.Name == name })
		if s.Replacement(a.opt.Buckets.Main) != home {
			return rules.Conflict("mirror %s has replaced the configured bucket: first set bucket.url to %s on every node, give each its credentials, and %s", name, home, restartInTurn)
		}
		if removed.URL != a.opt.Buckets.Main && len(removed.AccessKey) > 0 && slices.ContainsFunc(s.Volumes, func(v catalog.Volume) bool { return v.Bucket == removed.URL }) {
			return rules.Conflict("volumes live in mirror %s and need its credentials: first set bucket.url to %s on every node, give each its credentials, and %s; "+
				"or move or delete the volumes", name, removed.URL, restartInTurn)
		}
		return nil
	}); err != nil {
		return err
	}
	a.opt.Mirrors.Apply()
	a.opt.Events.Emit("info", "mirror_removed", uuid.Nil, fmt.Sprintf("mirror %s is no longer updated; its objects remain in %s", name, removed.URL))
	if !removed.Switched {
		a.opt.Standby.AbandonStandby(ctx, &removed)
		if a.opt.Mirrors.Duty(&removed) == mirror.Full { // otherwise the active site needs them
			a.dropRecords(ctx, &removed)
		}
	}
	return nil
}

const restartInTurn = `restart them, in a cluster each after "isergate cluster maintain NODE" has succeeded`

// checkReconfigured refuses to remove a mirror that has become this node's bucket.url, while another node
// has the old one, or the bucket works only with the mirror's keys.
func (a *Service) checkReconfigured(ctx context.Context, name string) error {
	state := a.opt.Catalog.State()
	entry := state.Mirror(name)
	if entry == nil || entry.URL != a.opt.Buckets.Main {
		return nil
	}
	for _, n := range a.opt.BuildOverview(ctx).Nodes {
		if n.Status == nil || cmp.Or(n.Status.Bucket.Configured, n.Status.Bucket.URL) != entry.URL {
			return rules.Conflict("node %s is down or has another bucket.url: first set that to %s on every node, give each its credentials, and %s", cmp.Or(n.Name, n.ID), entry.URL, restartInTurn)
		}
	}
	if len(entry.AccessKey) == 0 && entry.SSE == "" {
		return nil
	}
	if err := a.probeMirror(ctx, &catalog.Mirror{Name: name, URL: entry.URL}, false); err != nil {
		return rules.Conflict("mirror %s is kept, because the configured bucket does not work without its credentials or --sse: %v", name, err)
	}
	return nil
}

// dropRecords deletes the pending deletions of a mirror that no longer needs them, if it can.
func (a *Service) dropRecords(ctx context.Context, entry *catalog.Mirror) {
	ctx, cancel := context.WithTimeout(ctx, dropRecordsLimit)
	defer cancel()
	if err := mirror.DropRecords(ctx, a.opt.Buckets.Untapped(entry.Source), entry.RecordKey); err != nil {
		a.opt.Logger.Warn("cannot delete the records of a former mirror; they remain under mirrors/", "bucket", entry.Source, "err", err)
	}
}

// SwitchToMirror implements api.MirrorService.
func (a *Service) SwitchToMirror(ctx context.Context, name string, r api.SwitchToMirror) (api.Repointed, error) {
	if err := a.opt.Fleet.Ready(); err != nil {
		return api.Repointed{}, err
	}
	state := a.opt.Catalog.State()
	entry, err := rules.FindMirror(&state, name)
	if err != nil {
		return api.Repointed{}, err
	}
	if a.opt.Mirrors.Duty(entry) == mirror.Inactive {
		return api.Repointed{}, a.whyInactive()
	}
	if err := a.refuseUnfenced(ctx, entry.URL); err != nil {
		return api.Repointed{}, err
	}
	if _, err := a.opt.Buckets.Open(ctx, entry.URL); err != nil { // without volumes, no step would examine it
		return api.Repointed{}, api.Errorf(api.CodeUnavailable, "nothing was switched: %w", err)
	}
	done, err := a.opt.Repoint.Switch(ctx, entry.Source, entry.URL, r.AllowLoss, func() error { return a.moveMirrors(entry.Source, entry.URL) })
	if err == nil || errors.Is(err, repoint.ErrLeftBehind) {
		a.opt.Events.Emit("warning", "mirror_switched", uuid.Nil, fmt.Sprintf("mirror %s has replaced %s", name, entry.Source))
		done.Warnings = append(done.Warnings, a.opt.Standby.RedirectStandby(ctx, entry.Source, entry.URL)...)
	}
	return done, a.reopenRepointed(ctx, done, err)
}

// moveMirrors has the mirrors of a bucket follow its volumes to another.
func (a *Service) moveMirrors(from, to string) error {
	if !slices.ContainsFunc(a.opt.Catalog.State().Mirrors, func(m catalog.Mirror) bool { return m.Source == from || m.Source == to }) {
		return nil
	}
	defer a.opt.Mirrors.Apply()
	_, err := a.opt.Catalog.Update(func(s *catalog.State) error {
		s.MoveMirrors(from, to)
		return nil
	})
	return err
}
