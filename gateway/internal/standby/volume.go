package standby

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/objectstore/backoff"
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
	cancel        context.CancelFunc
	logged, heard chan struct{} // wake the two loops

	name     string
	news     news
	follower *cache.Follower // nil until it is opened
	behind   time.Time       // since when a catch-up has been due; zero if none is
	err      error           // of the last catch-up
	cold     int             // counts the reasons to warm the cache since that was last done
	warmErr  error
}

func (s *session) start(x Volume) *volume {
	v := &volume{s: s, id: x.ID, name: x.Name, behind: time.Now(), logged: make(chan struct{}, 1), heard: make(chan struct{}, 1)}
	ctx, cancel := context.WithCancel(s.ctx)
	v.cancel = cancel
	wake(v.logged)
	s.running.Go(func() {
		var loops sync.WaitGroup
		loops.Go(func() { repeat(ctx, v.heard, warmEvery, v.warm) })
		repeat(ctx, v.logged, 0, v.catchUp)
		loops.Wait()
		if v.follower == nil {
			return
		} else if s.ctx.Err() != nil {
			v.follower.Close()
		} else if err := v.follower.Drop(); err != nil {
			s.opt.Logger.Warn("cannot delete the map of a volume that is no longer followed", "uuid", v.id, "err", err)
		}
	})
	return v
}

func wake(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// repeat runs step once per wake-up, at least pause apart, and retries it after a failure.
func repeat(ctx context.Context, woken chan struct{}, pause time.Duration, step func(context.Context) error) {
	var again <-chan time.Time
	for retry := backoff.New(interval, heartbeat); ; {
		select {
		case <-ctx.Done():
			return
		case <-woken:
		case <-again:
		}
		if again = nil; step(ctx) == nil {
			retry.Reset()
		} else {
			again = time.After(retry.Next())
		}
		if backoff.Sleep(ctx, pause) != nil {
			return
		}
	}
}

// hear takes a report, and reports whether the volume has changed. The caller holds the session's mu.
func (v *volume) hear(name string, n news) (changed bool) {
	was := v.news
	v.name, v.news = name, n
	if n.differs(was) {
		v.behind = cmp.Or(v.behind, time.Now())
		wake(v.logged)
	}
	if n.WorkingSet != was.WorkingSet || !slices.Equal(n.hot, was.hot) {
		v.chill()
	} else if n.WorkingSet != 0 {
		wake(v.heard) // the list may have reached a mirror by now, or the cache may have more room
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
	if v.follower, v.err = f, err; err != nil {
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
		wake(v.heard)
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
		if v.warmErr = err; err == nil && !more {
			v.cold -= cold
		}
		s.mu.Unlock()
		if err != nil {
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
