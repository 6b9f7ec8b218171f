package campaign

import (
	"context"
	"encoding/hex"
	"fmt"
	"os"
	"slices"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// keyRing is the content of a key file. The first key wraps data keys. Rings are never modified.
type keyRing []volumelog.MasterKey

func (q *sequence) newKey() keyRing {
	var key volumelog.MasterKey
	for i := range key {
		key[i] = byte(q.rng.Uint32())
	}
	return keyRing{key}
}

// with returns r followed by the keys of more that it lacks.
func (r keyRing) with(more keyRing) keyRing {
	return slices.Concat(r, slices.DeleteFunc(slices.Clone(more), func(k volumelog.MasterKey) bool { return slices.Contains(r, k) }))
}

func (s *site) writeKeyFile(n *node, keys keyRing) {
	var text string
	for _, key := range keys {
		text += hex.EncodeToString(key[:]) + "\n"
	}
	s.must(os.WriteFile(n.KeyFile, []byte(text), 0o600))
}

// setKeys gives every node these keys, and reloads those that run.
func (s *site) setKeys(keys keyRing) {
	s.keys = keys
	for _, n := range s.nodes {
		if s.writeKeyFile(n, keys); n.process != nil {
			s.must(n.reload())
		}
	}
}

// addKeys brings keys from the archive.
func (s *site) addKeys(more keyRing) {
	if all := s.keys.with(more); len(all) > len(s.keys) {
		s.setKeys(all)
	}
}

// archiveKeys records that the site's keys, and no others, open the volumes that it owns.
func (s *site) archiveKeys() {
	if s.owns() {
		s.bucket.keys = s.keys
	}
	for _, v := range s.sides() {
		v.keys = s.keys
	}
}

// rotateKey follows the manual, and retires the old keys. No other site gets a former owner's new key.
func (s *site) rotateKey() bool {
	if !s.encrypted || !s.holds || s.owns() && !s.sound() {
		return false
	}
	fresh := s.newKey()
	s.setKeys(fresh.with(s.keys))
	s.archiveKeys()
	var status api.Keys
	rotate := func(ctx context.Context) (err error) {
		status, err = s.admin().RotateKeys(ctx)
		return err
	}
	if s.owns() {
		s.run("rotate the master key", rotate)
	} else if err := s.ask(rotate); err != nil {
		s.note("outcome: a former owner refuses a rotation", err)
		return true
	}
	for _, v := range status.Volumes {
		if v.Name != "" && v.MasterKey != fresh[0].ID() && (v.Name != volumeName || s.owns()) {
			s.Fatalf("volume %s still needs an old key after the rotation: %+v", v.Name, status)
		}
	}
	s.setKeys(fresh)
	s.archiveKeys()
	return true
}

// restartWithoutKey locks the volume on one node. The neighbour must go on taking more writes than
// the journal holds, and a reload with the key must bring the volume back.
func (s *site) restartWithoutKey() bool {
	if !s.encrypted || !s.sound() {
		return false
	}
	neighbour, n := s.neighbour(), pick(s.sequence, s.nodes...)
	s.write(1)
	s.stopNode(n)
	s.writeKeyFile(n, s.newKey())
	s.start()
	if !s.clustered() { // a cluster serves the volume on another node
		s.awaitLocked(true)
	}
	s.trySnapshot()
	s.must(s.flood(neighbour, moreThanJournal))
	if s.ack != "memory" && s.rng.IntN(3) == 0 {
		s.killAndRestart()
	}
	s.must(s.upload(neighbour.name))
	s.setKeys(s.keys)
	s.awaitLocked(false)
	return true
}

func (s *site) awaitLocked(want bool) {
	s.eventually(func() error {
		v, err := s.admin().Volume(s.Context(), volumeName)
		if err == nil && (v.State == "locked") != want {
			err = fmt.Errorf("the volume at site %s is %s: %s", s.name, v.State, v.Reason)
		}
		return err
	})
}
