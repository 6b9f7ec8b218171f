package campaign

import (
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

// The parts of a data directory.
const (
	journal   = "journal"
	homeMaps  = "maps"
	catalogue = "catalog"
)

// stopAndBackUp stops a node and keeps a copy of its files, to which it may be rolled back later.
func (s *site) stopAndBackUp(n *node) {
	s.deleteSides()
	s.stopNode(n)
	b := backup{s.newPath("backup"), s.bucket}
	for _, part := range []string{journal, homeMaps, catalogue} {
		s.copyTree(n.path(part), filepath.Join(b.dir, part))
	}
	n.backups = append(n.backups, b)
}

func (s *site) deleteSides() {
	for _, v := range s.sides() {
		s.deleteSide(v)
	}
}

// startAfterAccident starts a node whose files were tampered with. A cluster must mask that.
func (s *site) startAfterAccident() {
	if !s.clustered() {
		s.accident, s.dirty = time.Now(), false
	}
	s.start()
}

func (s *site) restart() bool {
	if !s.holds {
		return false
	}
	n := pick(s.sequence, s.nodes...)
	s.note("restart", n.DataDir)
	s.stopAndBackUp(n)
	s.start()
	return true
}

// emptyDirectory starts a node as if a disk were not mounted.
func (s *site) emptyDirectory() bool {
	if !s.holds {
		return false
	}
	n, parts := pick(s.sequence, s.nodes...), pick(s.sequence, []string{journal}, []string{homeMaps}, []string{journal, homeMaps})
	s.note("empty "+strings.Join(parts, "+"), n.DataDir)
	s.stopAndBackUp(n)
	for _, part := range parts {
		s.must(os.RemoveAll(n.path(part)))
	}
	if parts[0] == homeMaps {
		s.start() // the maps can be rebuilt: losing them excuses nothing
	} else {
		s.startAfterAccident()
	}
	return true
}

func (s *site) rollBack() bool {
	n := pick(s.sequence, s.nodes...)
	if !s.holds || len(n.backups) == 0 {
		return false
	}
	b := pick(s.sequence, n.backups...)
	parts := pick(s.sequence, []string{journal}, []string{homeMaps}, []string{journal, homeMaps}, []string{catalogue}, []string{catalogue, journal, homeMaps})
	if parts[0] == catalogue && (s.clustered() || b.bucket != s.bucket && len(parts) > 1) {
		return false // Raft has the catalogue; or everything goes back together, and no evidence is left
	}
	s.note("roll back "+strings.Join(parts, "+"), n.DataDir, b.dir)
	s.stopAndBackUp(n)
	for _, part := range parts {
		s.must(os.RemoveAll(n.path(part)))
		s.copyTree(filepath.Join(b.dir, part), n.path(part))
	}
	if parts[0] == catalogue {
		s.addKeys(b.bucket.keys)
	}
	s.startAfterAccident()
	if parts[0] == catalogue {
		if b.bucket != s.bucket {
			s.wantEvent("bucket_mismatch", b.bucket.url())
		}
		v, err := s.admin().Volume(s.Context(), volumeName)
		s.must(err)
		s.bucket, s.ack = b.bucket, v.Policy.Ack
		s.bucket.policies = append(s.bucket.policies, s.ack)
	}
	return true
}

// swapDirectory exchanges a disk between the two sites.
func (s *site) swapDirectory() bool {
	o := s.other()
	mine, theirs, part := pick(s.sequence, s.nodes...), pick(s.sequence, o.nodes...), pick(s.sequence, journal, homeMaps)
	if !s.holds || theirs.process == nil || o.bucket.gone {
		return false
	}
	if o.bucket != s.bucket && (s.clustered() || o.clustered()) {
		return false // the manual forbids mixing two histories, and a replica does not recover from it
	}
	s.note("swap "+part, mine.DataDir, theirs.DataDir)
	s.stopAndBackUp(mine)
	o.deleteSides()
	o.stopNode(theirs)
	aside := s.newPath("aside")
	s.move(mine.path(part), aside)
	s.move(theirs.path(part), mine.path(part))
	s.move(aside, theirs.path(part))
	s.startAfterAccident()
	o.startAfterAccident()
	return true
}

// restoreIncompleteCopy restores from a damaged copy, judges the result and discards it. A missing
// tail cannot be told from the end of the log: the report then only says where the log ends.
func (s *site) restoreIncompleteCopy() bool {
	from := pick(s.sequence, s.buckets...)
	if s.holds || from.gone || from.partial || s.bucket.gone {
		return false
	}
	b, defect := s.copyBucket(from), pick(s.sequence, missingObject, missingObject, missingTail, truncatedObject)
	key, inner := s.damage(b, defect)
	s.note("restore from a copy: "+defect, from.dir, key)
	s.deleteSides()
	s.addKeys(b.keys)
	s.start()
	before := len(b.files("log/*/*"))
	r, err := s.restoreVolume(api.RestoreVolume{From: b.url(), Volume: strings.Split(key, "/")[1]})
	if err != nil {
		if inner && !strings.Contains(err.Error(), key) && !s.blockedByJournal(err) || len(b.files("log/*/*")) != before {
			s.Fatalf("the refusal does not name %s, or has changed the bucket: %v", key, err)
		}
		s.note("outcome: restore refused", err)
		return true
	}
	s.mapLUN()
	s.eventually(func() error {
		image, err := s.read()
		if err != nil {
			if v, _ := s.admin().Volume(s.Context(), volumeName); strings.Contains(refusal(v), key) {
				return nil
			}
			return err
		}
		if !s.identify(image, b.durable).extends(b.durable) {
			if r.Gap == "" || inner && !strings.Contains(r.Loss, key) {
				s.Fatalf("the restore lost data without naming %s: %+v", key, r)
			}
			s.note("outcome: restore reports a shorter log", r.Gap)
		}
		return nil
	})
	s.unmap()
	s.must(s.deleteVolume(api.DeleteVolume{Lost: true}))
	return true
}

// startOnIncompleteCopy starts a gateway while its bucket is still being copied into place. Once
// the copy is complete, nothing may be lost.
func (s *site) startOnIncompleteCopy() bool {
	if !s.sound() || s.clustered() {
		return false
	}
	s.deleteSides()
	s.stop()
	whole, defect := s.copyBucket(s.bucket), pick(s.sequence, missingObject, missingTail, truncatedObject)
	key, _ := s.damage(s.bucket, defect)
	s.note("start on a copy: "+defect, key)
	s.start()
	if cause := s.observe(); cause != "" {
		s.note("outcome: refusal", cause)
	}
	s.stop()
	s.copyTree(whole.dir, s.bucket.dir)
	s.start()
	s.eventually(func() error {
		_, err := s.admin().WaitVolume(s.Context(), volumeName, api.WaitVolume{Level: "object"})
		return err
	})
	s.uploaded()
	return true
}
