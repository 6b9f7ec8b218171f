package standby

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/gateway/internal/mirrors"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	accessEvery = 15 * time.Minute // between two checks of access that succeed
	accessRetry = 30 * time.Second // after one that fails; the job's grace period makes the second failure a problem
	maxClaim    = 64 << 10
)

// Obstacles lists what a promotion in the bucket at url could not bring to a site. It does no I/O.
func (s *Site) Obstacles(state *catalog.State, url string) (all []string) {
	noSecrets := s.lacksSecrets()
	if noSecrets != "" {
		all = append(all, noSecrets)
	}
	if text := s.LacksTokens(); text != "" && len(state.Tokens) == 0 {
		all = append(all, text)
	}
	others := len(s.Mirrors)
	if s.MirrorOf != "" {
		others-- // the followed bucket
	}
	if others > 0 && s.Private == nil && len(MirrorsOf(state.Mirrors, url)) == 0 {
		remedy := "give both sites a master key (encryption.key_file)"
		if !s.Whole {
			remedy = "finalize the active site's upgrade, and " + remedy
		}
		all = append(all, "a promotion would not bring "+units.Names("mirror", s.Mirrors)+": "+remedy)
	}
	if s.Whole && state.RequireLevel5("a whole site") != nil {
		all = append(all, `the active site has a higher format level: run "isergate upgrade finalize" here`)
	}
	for _, x := range s.Export.Targets {
		t := state.Target(x.Name)
		if t == nil {
			continue
		}
		for _, l := range x.LUNs {
			if has := t.LUN(l.Number); has != nil && !presents(has, l) {
				all = append(all, fmt.Sprintf(`LUN %d of %s is in use here, so %s would not be served: run "isergate lun unmap %[2]s %[1]d"`, l.Number, t.Name, l.Disk()))
			}
		}
		for _, acl := range x.ACLs {
			if has := t.ACL(acl.Initiator); has != nil && noSecrets == "" && !reflect.DeepEqual(has.CHAP, s.Secrets[SecretKey(t.Name, acl.Initiator)]) {
				all = append(all, fmt.Sprintf("%s has other credentials at %s here than at the active site: remove this site's ACL entry", acl.Initiator, t.Name))
			}
		}
	}
	return all
}

func presents(has *catalog.LUN, x api.LUN) bool {
	snapshot, _ := uuid.Parse(x.SnapshotUUID) // zero for a volume
	return has.Volume.String() == x.UUID && has.Snapshot.ID == snapshot && has.Snapshot.Bucket == x.From
}

// access checks the keys and permissions of one node.
type access struct {
	opt      *FollowerOptions
	ring     []string
	unlocked sync.Map // the volumes whose data key ring unwraps, or that have none
}

// CheckAccess lists the master keys and permissions that this node lacks to promote a site in b.
func (f *Follower) CheckAccess(ctx context.Context, b objectstore.Bucket, url string, site *Site) []string {
	a := access{opt: &f.opt}
	return append(a.checkWrites(ctx, url, site), a.checkKeys(ctx, b, site)...)
}

// checkKeys makes requests only for volumes that have not passed with the present master keys.
func (a *access) checkKeys(ctx context.Context, b objectstore.Bucket, site *Site) []string {
	if ring := a.opt.Keys.IDs(); !slices.Equal(ring, a.ring) {
		a.ring = ring
		a.unlocked.Clear()
	}
	ctx, cancel := context.WithTimeout(ctx, requestWait)
	defer cancel()
	var reads errgroup.Group
	reads.SetLimit(parallelReads)
	failed := make([]string, len(site.Volumes))
	for i, v := range site.Volumes {
		if _, ok := a.unlocked.Load(v.ID); ok {
			continue
		}
		reads.Go(func() error {
			if err := volumelog.NewKeys(v.ID, a.opt.Keys, false).Load(ctx, b); err != nil {
				failed[i] = fmt.Sprintf("cannot read the key of volume %s: %v", v.Name, err)
			} else {
				a.unlocked.Store(v.ID, true)
			}
			return nil
		})
	}
	_ = reads.Wait() // no function fails
	return slices.DeleteFunc(failed, func(text string) bool { return text == "" })
}

func (a *access) checkWrites(ctx context.Context, url string, site *Site) (failed []string) {
	state, home := a.opt.State(), &catalog.Mirror{URL: url}
	if m := state.MirrorAt(url); m != nil {
		home = m
	}
	err := a.rewriteClaim(ctx, home, site.Term)
	if errors.Is(err, buckets.ErrConditionsLost) {
		failed = append(failed, fmt.Sprintf("cannot promote in %s: %v; move the active site to another bucket", api.ReadableURLs(url), err))
	} else if err != nil {
		failed = append(failed, fmt.Sprintf("cannot write to %s: %s; give this site credentials that may write there", api.ReadableURLs(url), mirrors.Redact(home, err.Error())))
	}
	for _, m := range site.CarriedMirrors() {
		err := a.rewriteClaim(ctx, &m, site.Term)
		if err != nil && !errors.Is(err, buckets.ErrConditionsLost) { // that does not prevent a promotion
			failed = append(failed, fmt.Sprintf("cannot write to mirror %s: %s; give this site access to it", m.Name, mirrors.Redact(&m, err.Error())))
		}
	}
	return failed
}

// rewriteClaim tests the permission to write without changing the bucket: it puts an existing object
// again. A store checks the permission before the condition, and must then refuse the put.
func (a *access) rewriteClaim(ctx context.Context, m *catalog.Mirror, term uint64) error {
	ctx, cancel := context.WithTimeout(ctx, requestWait)
	defer cancel()
	b, err := a.opt.OpenWritable(ctx, m)
	if err != nil {
		return err
	}
	defer b.Close()
	key := volumelog.SiteKey{Name: claimName, Term: term}.String()
	body, err := b.Get(ctx, key, maxClaim)
	if err == nil {
		err = b.PutIfAbsent(ctx, key, body)
	}
	if err == nil && !a.opt.SingleWriter(m.URL) {
		return buckets.ErrConditionsLost
	}
	if errors.Is(err, objectstore.ErrExists) || errors.Is(err, objectstore.ErrNotFound) { // a new mirror has no claim yet
		return nil
	}
	return err
}

// scheduleAccess adds a job whose error has a line for each key or permission that this node lacks.
func (s *session) scheduleAccess() {
	a := access{opt: s.opt}
	var writable time.Time
	var checked []catalog.Mirror
	var failed []string
	s.term.Add(&s.access, paced("standby-access", interval, func(ctx context.Context) error {
		s.mu.Lock()
		site := s.site
		s.mu.Unlock()
		if failed = nil; site == nil || s.polls.Status().Err != nil { // standby_behind reports that
			return jobs.Wait(errors.New("the active site's records have not been read"))
		}
		if carried := site.CarriedMirrors(); time.Since(writable) >= accessEvery || !reflect.DeepEqual(carried, checked) {
			if failed = a.checkWrites(ctx, s.url, site); len(failed) == 0 {
				writable, checked = time.Now(), carried
			}
		}
		if failed = append(failed, a.checkKeys(ctx, s.bucket, site)...); len(failed) > 0 {
			return refusal{errors.New(strings.Join(failed, "\n"))}
		}
		return nil
	}, func(err error) time.Duration {
		switch {
		case len(failed) > 0:
			return accessRetry
		case err != nil:
			return interval
		}
		return idlePoll
	}))
}
