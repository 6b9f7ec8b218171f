package standby

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// warmEvery limits how often hot data that keeps being overwritten is fetched again.
const warmEvery = 10 * time.Second

// news is what a volume's owner has last reported.
type news struct {
	progress
	at  time.Time // zero if there is no report
	hot runs      // from a site below format level 7
}

// differs reports whether the log has to be read again.
func (n news) differs(was news) bool {
	return n.Stored != was.Stored || n.Generation != was.Generation || n.Trouble != was.Trouble
}

// volume is one followed volume. The session's mu guards the second block.
type volume struct {
	s             *session
	id            uuid.UUID
	term          *jobs.Term
	logged, heard jobs.Task // catchUp and warm

	name     string
	news     news
	follower *cache.Follower // nil until it is opened
	behind   time.Time       // since when a catch-up has been due; zero if none is
	cold     int             // counts the reasons to warm the cache since that was last done
}

func (s *session) start(x Volume) *volume {
	v := &volume{s: s, id: x.ID, name: x.Name, behind: time.Now(), term: s.term.For(jobs.Subject{Volume: x.ID.String(), Bucket: s.url})}
	v.logged.Raise()
	v.term.Add(&v.logged, jobs.Job{Name: "standby-catch-up", Retry: interval, MaxRetry: heartbeat, Run: v.catchUp})
	v.term.Add(&v.heard, jobs.Job{Name: "standby-warming", MinPause: warmEvery, Retry: interval, MaxRetry: heartbeat, Run: v.warm})
	return v
}

// hear takes a report, and reports whether the volume has changed. The caller holds the session's mu.
func (v *volume) hear(name string, n news) (changed bool) {
	was := v.news
	v.name, v.news = name, n
	if n.differs(was) {
		v.behind = cmp.Or(v.behind, time.Now())
		v.logged.Retry()
	}
	if n.WorkingSet != was.WorkingSet || !slices.Equal(n.hot, was.hot) {
		v.chill()
	} else if n.WorkingSet != 0 {
		v.heard.Raise() // the list may have reached a mirror by now, or the cache may have more room
	}
	return n.progress != was.progress
}

func (v *volume) catchUp(ctx context.Context) error {
	s := v.s
	release, err := take(ctx, s.catching)
	if err != nil {
		return err
	}
	defer release()
	s.mu.Lock()
	began, name, want, f := time.Now(), v.name, v.news, v.follower
	s.mu.Unlock()
	if f == nil {
		f, err = s.opt.Follow(ctx, cache.VolumeConfig{ID: v.id, Name: name, Bucket: s.bucket})
	}
	if want.Trouble != "" {
		err = errors.New(want.Trouble)
	} else if err == nil && (want.Stored > 0 || want.at.IsZero()) {
		err = f.CatchUp(ctx)
	}
	switch {
	case errors.Is(err, volumelog.ErrDiverged):
		s.opt.Event("warning", "standby_reloading", v.id, fmt.Sprintf("the map of volume %s is discarded and loaded again: %v", name, err))
		f, err = nil, errors.Join(err, f.Drop())
	case errors.Is(err, cache.ErrClosed):
		f = nil
	case err == nil && uint64(f.Status().LSN) < want.Stored:
		err = fmt.Errorf("the bucket ends at LSN %d, but the volume's owner has stored LSN %d", f.Status().LSN, want.Stored)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if v.follower = f; err != nil {
		return err
	}
	if v.behind = began; !v.news.differs(want) {
		v.behind = time.Time{}
	}
	v.chill()
	return nil
}

// chill asks for the cache to be warmed, once the map is loaded. The caller holds the session's mu.
func (v *volume) chill() {
	if listed := v.news.WorkingSet != 0 || len(v.news.hot) > 0; listed && v.follower != nil {
		v.cold++
		v.heard.Raise()
	}
}

func (v *volume) warm(ctx context.Context) error {
	s := v.s
	for more := true; more; {
		release, err := take(ctx, s.warming)
		if err != nil {
			return err
		}
		s.mu.Lock()
		f, news, cold := v.follower, v.news, v.cold
		s.mu.Unlock()
		if more = false; f != nil && news.WorkingSet != 0 {
			more, err = f.WarmWorkingSet(ctx, news.WorkingSet)
		} else if f != nil {
			more, err = f.Warm(ctx, news.hot.lines())
		}
		release()
		s.mu.Lock()
		if err == nil && !more {
			v.cold -= cold
		}
		s.mu.Unlock()
		if reported := cmp.Or(s.polls.Status().Err, v.logged.Status().Err); err != nil && (reported != nil || errors.Is(err, volumelog.ErrKeyMissing)) {
			return jobs.Wait(err) // for standby_behind or standby_not_ready
		} else if err != nil {
			return err
		}
	}
	return nil
}

func take(ctx context.Context, slots chan struct{}) (release func(), err error) {
	select {
	case slots <- struct{}{}:
		return func() { <-slots }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}
