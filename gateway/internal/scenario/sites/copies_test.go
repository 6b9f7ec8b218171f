package sites

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/member"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/sitetest"
	"github.com/isergate/isergate/internal/testtier"
)

// rot changes a byte wherever the files below dir have the pattern.
func rot(t *testing.T, dir string, pattern []byte) (places int) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "*"))
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range files {
		f, err := os.OpenFile(name, os.O_RDWR, 0)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		content, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		for at := 0; ; places++ {
			i := bytes.Index(content[at:], pattern)
			if i < 0 {
				break
			}
			if _, err := f.WriteAt([]byte{^pattern[0]}, int64(at+i)); err != nil {
				t.Fatal(err)
			}
			at += i + len(pattern)
		}
		if err := f.Sync(); err != nil {
			t.Fatal(err)
		}
	}
	return places
}

// Bits rot in the journal of a volume's owner, in what the bucket does not have yet: another node serves the volume, and this one takes a new copy from there. Nobody has to help.
func TestDamagedCopyIsReplaced(t *testing.T) {
	testtier.SlowUnderRace(t)
	InSimulatedTime(t, func(t *testing.T) {
		nodes, configs := StartCluster(t, 3, sitetest.FullJournal)
		created := CreateVolume(t, nodes[0], api.CreateVolume{Name: "v", SizeBytes: 64 << 20, BlockSize: 4096, Ack: "quorum"})
		id := created.ID
		owner := func() int {
			for i, n := range nodes {
				if v := n.VolumeByID(id); OwnerOf(n, id) == n.Parts.Member.Raft.ID() && v != nil && v.Status().State == cache.StateAvailable {
					return i
				}
			}
			return -1
		}
		complete := func() bool {
			c := nodes[0].Parts.Member.Raft.State().Configuration(id)
			return len(c.InSync) == len(nodes) && owner() >= 0
		}
		Until(t, "all nodes have the volume", complete)

		bucket := strings.TrimPrefix(configs[0].Bucket.URL, "file://")
		if err := os.Rename(bucket, bucket+".away"); err != nil {
			t.Fatal(err)
		}
		first := owner()
		m := nodes[first].VolumeByID(id).Medium()
		want := bytes.Repeat([]byte("what the others have "), 4096/20)[:4096]
		WriteBlocks(t, m, 0, want)
		for lba := uint64(1); lba < 24<<8; lba += 64 { // the first one is in no memory any more
			WriteBlocks(t, m, lba, make([]byte, 64*4096))
		}
		if rot(t, filepath.Join(configs[first].DataDir, "journal"), want) == 0 {
			t.Fatal("the journal does not have what was written")
		}
		if err := os.Rename(bucket+".away", bucket); err != nil {
			t.Fatal(err)
		}

		Until(t, "another node serves the volume", func() bool { o := owner(); return o >= 0 && o != first })
		if got := ReadBlocks(t, nodes[owner()].VolumeByID(id).Medium(), 0, 1); !bytes.Equal(got, want) {
			t.Error("what was acknowledged is gone")
		}
		Until(t, "all nodes have the volume again", complete)
	})
}

// A replica is damaged while nobody writes: it does not count as in sync any more, and is replaced.
func TestDamagedCopyOfAnIdleVolume(t *testing.T) {
	InSimulatedTime(t, func(t *testing.T) {
		testtier.SlowUnderRace(t)
		nodes, _ := StartCluster(t, 3)
		id := CreateVolume(t, nodes[0], api.CreateVolume{Name: "v", SizeBytes: 8 << 20, Ack: "quorum"}).ID
		Until(t, "all nodes have the volume", func() bool { return len(nodes[0].Parts.Member.Raft.State().Configuration(id).InSync) == 3 })
		replica := nodes[slices.IndexFunc(nodes, func(n *Node) bool { return OwnerOf(n, id) != n.Parts.Member.Raft.ID() })]
		v := replica.VolumeByID(id)
		Until(t, "it is open", func() bool { return v.Engine() != nil })
		member.EngineReplica(v).Halt(homemap.ErrDamaged) // as when a page is not what was written
		Until(t, "the damaged copy is given up", func() bool { engine := v.Engine(); return engine == nil || !engine.Spoiled() })
		Until(t, "all nodes have the volume again", func() bool {
			engine := v.Engine()
			return engine != nil && !engine.Spoiled() && len(nodes[0].Parts.Member.Raft.State().Configuration(id).InSync) == 3
		})
	})
}
