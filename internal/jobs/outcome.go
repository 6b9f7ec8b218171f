package jobs

import (
	"cmp"
	"context"
	"log/slog"
	"time"
)

// record takes an outcome. A nil error ends a failure, and is a success if the work was done.
func (e *entry) record(err error, worked bool) {
	e.recording.Lock()
	defer e.recording.Unlock()
	e.recordLocked(err, worked)
}

// recordLocked needs e.recording. The end of the term makes a run fail, which says nothing of the job.
func (e *entry) recordLocked(err error, worked bool) {
	s := e.term.s
	if e.term.ctx.Err() != nil {
		return
	}
	if err == ErrInconclusive {
		if err, worked = nil, false; e.current().Lasting {
			err = Wait(ErrInconclusive)
		}
	}
	excused := err != nil && (isWaiting(err) || s.Excuse != nil && s.Excuse(e.Name, e.term.subject, err))
	s.mu.Lock()
	before := e.status
	if err == nil {
		e.succeedLocked(worked)
	} else {
		e.failLocked(err, excused)
	}
	after := e.status
	if delete(s.failing, e); after.Lasting && s.listed[e] {
		s.failing[e] = true
	}
	s.mu.Unlock()

	switch {
	case after.Lasting && !before.Lasting:
		e.log(slog.LevelError, "job keeps failing", after)
	case before.Lasting && !after.Lasting:
		e.log(slog.LevelInfo, "job works again", after)
	case err != nil && !excused && (before.Err == nil || before.Waiting):
		e.log(slog.LevelWarn, "job failed; will retry", after)
	}
	if after.Lasting != before.Lasting && e.Changed != nil {
		e.Changed(after.Err)
	}
}

func (e *entry) succeedLocked(worked bool) {
	st := &e.status
	if worked {
		st.Succeeded = time.Now()
	}
	st.Err, st.Since, st.Waiting, st.Lasting = nil, time.Time{}, false, false
	e.retryAt, e.unexcused = time.Time{}, time.Time{}
	e.retry.Reset()
}

func (e *entry) failLocked(err error, excused bool) {
	st, now := &e.status, time.Now()
	st.Since, e.retryAt = cmp.Or(st.Since, now), now.Add(e.retry.Next())
	switch {
	case !excused:
		e.unexcused = cmp.Or(e.unexcused, now)
		st.Err, st.Waiting = err, false
		st.Lasting = st.Lasting || err == ErrOverdue || now.Sub(e.unexcused) >= cmp.Or(Kinds[e.Name].Grace, DefaultGrace)
	case !st.Lasting: // an outage is no evidence that a lasting failure is over
		st.Err, st.Waiting, e.unexcused = err, true, time.Time{}
	}
}

func (e *entry) log(level slog.Level, message string, st Status) {
	attrs := []any{"job", string(st.Name)}
	for _, part := range [][2]string{{"uuid", st.Subject.Volume}, {"mirror", st.Subject.Mirror}, {"bucket", st.Subject.Bucket}, {"schedule", st.Subject.Schedule}} {
		if part[1] != "" {
			attrs = append(attrs, part[0], part[1])
		}
	}
	if st.Err != nil {
		attrs = append(attrs, "err", st.Err)
	}
	cmp.Or(e.term.s.Logger, slog.Default()).Log(context.Background(), level, message, attrs...)
}
