package campaign

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/testtier"
)

// era is a copy of a stopped gateway with its bucket inside, and with a backlog.
type era struct {
	name    string
	dir     string // "" for the empty one
	volume  string // UUID
	content content
	durable content
}

// recordEras runs a gateway and copies it once for each name.
func (q *sequence) recordEras(dir string, names ...string) (eras []*era) {
	s := q.newSite(names[0], 1, &bucket{dir: filepath.Join(dir, "bucket")})
	s.admin().DataDir = dir
	s.create()
	for i, name := range names {
		s.start()
		flush := []string{"local", "object"}[i]
		v, err := s.admin().ChangeVolume(s.Context(), volumeName, api.ChangeVolume{Flush: &flush})
		s.must(err)
		s.write(3)
		s.barrier()
		s.write(3)
		s.stop()
		eras = append(eras, &era{name, q.newPath(name), v.UUID, s.content, s.bucket.durable})
		q.copyTree(dir, eras[i].dir)
	}
	q.must(os.RemoveAll(dir))
	return eras
}

// TestDirectoryCombinations starts a gateway on each combination of a current, old, empty or
// foreign catalogue, journal, maps and bucket. Without ISERGATE_LONG it runs a sample of the 256.
func TestDirectoryCombinations(t *testing.T) {
	total := newTally(t, "directory combinations")
	q := newSequence(t, 0, total)
	origin := q.newPath("origin")
	eras := slices.Concat(q.recordEras(origin, "old", "current"), q.recordEras(origin, "foreign"), []*era{{name: "empty"}})
	step := 23
	if testtier.Long.On() {
		step = 1
	}
	run, wait := subtests(t)
	defer wait()
	for i := 0; i < 256; i += step {
		c, j, m, b := eras[i&3], eras[i>>2&3], eras[i>>4&3], eras[i>>6]
		run(fmt.Sprintf("catalog=%s,journal=%s,maps=%s,bucket=%s", c.name, j.name, m.name, b.name), func(t *testing.T) {
			q := newSequence(t, uint64(i), total)
			s := q.newSite("A", 1, nil)
			n := s.admin()
			s.bucket = &bucket{dir: n.path("bucket"), volume: c.volume, owner: s, policies: []string{"local"}}
			q.must(os.MkdirAll(n.DataDir, 0o700))
			for part, e := range map[string]*era{catalogue: c, "last-path": c, journal: j, homeMaps: m, "bucket": b} {
				if e.dir != "" {
					q.copyTree(filepath.Join(e.dir, part), n.path(part))
				}
			}
			// The gateway must serve the newest state that any part gives evidence of.
			s.holds, s.ack = c.volume != "", "local"
			for _, e := range []*era{j, m, b} {
				if e.volume == c.volume && len(e.content) > len(s.content) {
					s.content = e.content
				}
			}
			if s.content == nil {
				s.content = c.content
			}
			if q.written = []content{s.content}; b.volume == c.volume {
				s.bucket.durable = b.durable
			}
			s.startAfterAccident()
			if j.volume != "" && j.volume != c.volume {
				s.wantEvent("unknown_volume_in_journal", "")
			}
			if s.check(); s.holds {
				s.write(1)
				s.barrier()
			}
			s.stop()

			// Whatever happened, the bucket keeps what it had and what was confirmed since.
			if s.bucket.durable != nil {
				q.newSite("final", 1, s.bucket).restore(s.bucket)
			}
			if b.volume != "" && b.volume != c.volume {
				q.written = []content{b.content}
				theirs := &bucket{dir: s.bucket.dir, volume: b.volume, durable: b.durable, policies: []string{"local"}}
				q.newSite("final", 1, theirs).restore(theirs)
			}
		})
	}
}
