package campaign

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/initiator/oracle"
)

const blocks = 16

// content is a state of the volume: the writes that led to it. Restores and losses fork it.
type content []extent

type extent struct{ first, count uint64 }

func (c content) extends(prefix content) bool {
	return len(c) >= len(prefix) && slices.Equal(c[:len(prefix)], prefix)
}

// history returns the oracle's record of c, and its last operation.
func (q *sequence) history(c content) (h *oracle.History, last *oracle.Op) {
	h, err := oracle.NewHistory(oracle.Volume{1}, 1, blocks)
	for i := 0; i < len(c) && err == nil; i++ {
		if last, err = h.Submit(oracle.Write, c[i].first, c[i].count, false); err == nil {
			err = h.Ack(last)
		}
	}
	q.must(err)
	return h, last
}

// judge returns the oracle's objections to image as the result of c.
func (q *sequence) judge(image []byte, c content, keep oracle.Keep) error {
	h, _ := q.history(c)
	report, err := h.Verify(q.Context(), func(_ context.Context, block uint64, p []byte) error {
		copy(p, image[block*oracle.BlockSize:])
		return nil
	}, keep)
	q.must(err)
	return report.Err()
}

// identify returns the state that image shows. No loss excuses one that the volume never had. Two
// forks can lead to the same image, so it prefers one that extends likely.
func (s *site) identify(image []byte, likely content) (found content) {
	known := false
	for _, c := range slices.Backward(s.written) {
		if known && !c.extends(likely) || s.judge(image, c, oracle.KeepPrefix) != nil {
			continue
		}
		for n := len(c); n >= 0; n-- {
			if s.judge(image, c[:n], oracle.KeepAcked) == nil {
				found, known = c[:n], true
				break
			}
		}
		if known && found.extends(likely) {
			break
		}
	}
	if known {
		return found
	}
	s.Fatalf("site %s serves a state that the volume never had: %v", s.name, s.judge(image, s.content, oracle.KeepPrefix))
	return nil
}

func (s *site) read() ([]byte, error) { return s.readLUN(volumeName, 0) }

func (s *site) readLUN(volume string, number uint16) ([]byte, error) {
	image := make([]byte, blocks*oracle.BlockSize)
	return image, s.withLUN(volume, number, func(ctx context.Context, lun *lun) error { return lun.Read(ctx, 0, image) })
}

// refusal returns the cause that the gateway gives for not serving or not uploading a volume.
func refusal(v api.Volume) string {
	if v.State == "fenced" || v.State == "failed" || v.State == "locked" || strings.Contains(v.Reason, "bucket damaged") {
		return v.Reason
	}
	return ""
}

// owns reports whether the site is the rightful owner of the volume in its bucket.
func (s *site) owns() bool { return s.holds && s.bucket.owner == s && !s.bucket.gone }

// sound reports whether nothing has happened that excuses a refusal.
func (s *site) sound() bool { return s.owns() && s.accident.IsZero() }

// reportedLoss reports whether an event has announced lost writes since the accident.
func (s *site) reportedLoss() bool {
	events, err := s.admin().Events(s.Context(), "")
	s.must(err)
	return !s.accident.IsZero() && slices.ContainsFunc(events, func(e api.Event) bool {
		return e.Type == "writes_lost" && e.Text != "" && e.Time.After(s.accident)
	})
}

// ready returns an error until the volume is served, has all its replicas and has begun its epoch
// in the bucket.
func (s *site) ready(v api.Volume) error {
	inSync := slices.DeleteFunc(slices.Clone(v.Replicas), func(r api.Replica) bool { return !r.InSync })
	if v.State != "available" || s.owns() && (s.clustered() && len(inSync) < len(s.nodes) || s.bucket.files(fmt.Sprintf("settings/%016x/*", v.Epoch)) == nil) {
		return fmt.Errorf("site %s neither serves nor refuses: %+v", s.name, v)
	}
	return nil
}

// observe waits until the site serves the right data or has reported a loss, or returns the cause
// of its refusal.
func (s *site) observe() (cause string) {
	s.eventually(func() error {
		v, err := s.admin().Volume(s.Context(), volumeName)
		if cause = refusal(v); err != nil || cause != "" {
			return err
		}
		if err := s.ready(v); err != nil {
			return err
		}
		image, err := s.read()
		if err != nil {
			return fmt.Errorf("site %s fails reads without a cause: %w", s.name, err)
		}
		wrong := s.judge(image, s.content, oracle.KeepAcked)
		if wrong != nil && s.unsure != nil && s.judge(image, s.unsure, oracle.KeepAcked) == nil {
			s.content, wrong = s.unsure, nil
		}
		if wrong == nil {
			s.note("outcome: right data")
			return nil
		}
		found := s.identify(image, s.bucket.durable)
		switch {
		case s.accident.IsZero():
			s.Fatalf("site %s lost data without an accident: %v", s.name, wrong)
		case !s.reportedLoss(): // a node serves its own files at once, and learns from the bucket later
			return fmt.Errorf("site %s lost data silently: %w", s.name, wrong)
		case s.owns() && !found.extends(s.bucket.durable):
			return fmt.Errorf("site %s lost data that is in the bucket: %w", s.name, wrong)
		}
		s.note("outcome: reported loss", len(s.content), "->", len(found))
		s.content = found
		return nil
	})
	s.unsure = nil
	return cause
}

// check judges the site's volumes.
func (s *site) check() {
	if s.holds {
		if cause := s.observe(); cause != "" {
			s.giveUp(cause)
		}
	}
	if s.sound() {
		s.checkSnapshots()
	}
	for _, v := range s.sides() {
		s.checkSide(v)
	}
}

// failed handles an error of a write or barrier: the volume's status must explain it.
func (s *site) failed(err error) {
	if s.sound() {
		s.Fatalf("site %s fails without an accident: %v", s.name, err)
	}
	var cause string
	s.eventually(func() error {
		v, _ := s.admin().Volume(s.Context(), volumeName)
		if cause = refusal(v); cause == "" {
			return fmt.Errorf("the status of site %s does not explain %q: %+v", s.name, err, v)
		}
		return nil
	})
	s.giveUp(cause)
}

// giveUp deletes a refused volume, as the manual advises, so that it can be restored.
func (s *site) giveUp(cause string) {
	if s.sound() {
		s.Fatalf("site %s refuses without an accident: %s", s.name, cause)
	}
	s.note("outcome: refusal", cause)
	s.unmap()
	s.eventually(func() error { return s.admin().DeleteVolume(s.Context(), volumeName, api.DeleteVolume{Lost: true}) })
}
