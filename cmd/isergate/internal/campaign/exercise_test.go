package campaign

import (
	"context"
	"time"

	"github.com/isergate/isergate/cmd/isergate/internal/exercise"
)

// exercise runs "doctor --exercise", at times after a run during which a node was killed. It must
// pass and leave nothing behind. The checks after the action show that it has spared the other volumes.
func (s *site) exercise() bool {
	if !s.sound() || s.admin().Bucket != s.bucket.url() {
		return false
	}
	s.barrier()
	count := func() (n int) {
		s.must(s.ask(func(ctx context.Context) error {
			volumes, err := s.admin().Volumes(ctx)
			if err != nil {
				return err
			}
			targets, err := s.admin().Targets(ctx)
			n = len(volumes) + len(targets)
			return err
		}))
		return n
	}
	before, o := count(), exercise.Options{Duration: time.Millisecond, MaxBytes: 1 << 20}
	if !s.clustered() && s.ack != "memory" && s.rng.IntN(2) == 0 { // at level memory, a kill is an accident
		killed, at := o, pick(s.sequence, "host fencing", "restore", "cleanup")
		killed.OnStep = func(step string) {
			if step == at {
				s.must(s.admin().kill())
			}
		}
		if r := exercise.Run(s.Context(), s.admin().Client, killed); r.Result != exercise.Failed || len(r.Remains) == 0 {
			s.Fatalf("the exercise misses a kill before its step %q: %+v", at, r)
		}
		s.note("outcome: an exercise lost its gateway")
		s.start()
	}
	if r := exercise.Run(s.Context(), s.admin().Client, o); r.Result != exercise.Passed || count() != before {
		s.Fatalf("the exercise fails, or leaves a volume or target: %+v", r)
	}
	return true
}
