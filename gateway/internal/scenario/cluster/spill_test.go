package cluster

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/sitetest"
	"github.com/isergate/isergate/internal/testtier"
)

// One node of a cluster restarts with the wrong master key. It must keep taking an unencrypted
// volume's writes, give up its replica of the encrypted one, and get it back with the key.
func TestLockedReplicaStopsNoNeighbour(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("runs a cluster")
	}
	t.Run("cannot spill", func(t *testing.T) {
		InSimulatedTime(t, func(t *testing.T) { lockReplica(t, false, "replica_replaced") })
	})
	if testtier.Long.On() {
		t.Run("spills", func(t *testing.T) {
			InSimulatedTime(t, func(t *testing.T) { lockReplica(t, true, "journal_spill_ended") })
		})
	}
}

// lockReplica writes until the locked node reports the event that its replica's records are gone.
func lockReplica(t *testing.T, spills bool, event string) {
	nodes, configs := StartCluster(t, 3, sitetest.FullJournal)
	setKey := func(i int, digit string) {
		configs[i].Encryption.KeyFile = filepath.Join(t.TempDir(), "key")
		err := os.WriteFile(configs[i].Encryption.KeyFile, []byte(strings.Repeat(digit, 64)), 0o600)
		if err == nil {
			_, err = nodes[i].Reload(t.Context(), func() (config.Config, error) { return configs[i], nil })
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	for i := range nodes {
		setKey(i, "1")
	}
	secret := CreateVolume(t, nodes[0], api.CreateVolume{Name: "secret", SizeBytes: 32 << 20, BlockSize: 4096, Encrypt: true}).ID
	plain := CreateVolume(t, nodes[0], api.CreateVolume{Name: "plain", SizeBytes: 32 << 20, BlockSize: 4096}).ID
	inSync := func(id uuid.UUID) []meta.Member { return nodes[0].Parts.Member.Raft.State().Configuration(id).InSync }
	complete := func() bool { return len(inSync(secret)) == 3 && len(inSync(plain)) == 3 }
	// atOwner repeats do until it succeeds on a node that serves the volume: ownership may move.
	atOwner := func(id uuid.UUID, what string, do func(*cache.Volume) error) {
		Until(t, what, func() bool {
			return slices.ContainsFunc(nodes, func(n *Node) bool {
				if n.VolumeByID(id) == nil {
					return false
				}
				v := n.VolumeByID(id).Engine()
				return v != nil && v.Serving() == nil && do(v) == nil
			})
		})
	}
	write := func(id uuid.UUID, mib int64) {
		atOwner(id, "a write", func(v *cache.Volume) error {
			l, err := v.Reserve(t.Context(), mib%32<<20, 1<<20)
			if err != nil {
				return err
			}
			for _, b := range l.Buffers() {
				clear(b)
				b[0] = 1
			}
			return l.Commit(t.Context(), true)
		})
	}
	Until(t, "all nodes have both volumes", complete)
	write(secret, 0)
	atOwner(secret, "the upload", func(v *cache.Volume) error { return v.Wait(t.Context(), cache.Object) })

	const locked = 2
	setKey(locked, "2")
	StopNode(t, nodes[locked])
	nodes[locked] = StartNode(t, configs[locked])
	Until(t, "the replica is locked", func() bool {
		v := nodes[locked].VolumeByID(secret)
		return v != nil && v.Engine() != nil && v.Engine().Encoding().Locked
	})
	Until(t, "the locked node is in sync", complete)
	if !spills { // the manifest cannot be written
		if err := os.Mkdir(filepath.Join(configs[locked].DataDir, "journal", "spill.tmp"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	write(secret, 19)
	Until(t, "the locked replica's records are dropped", func() bool {
		if write(plain, 0); spills {
			write(secret, 0)
		}
		return slices.ContainsFunc(nodes[locked].Parts.Events.All(), func(e cache.Event) bool { return e.Type == event && e.Volume == secret })
	})
	Until(t, "only the locked replica is out of sync", func() bool { return len(inSync(plain)) == 3 && len(inSync(secret)) == 2 })

	if testtier.Long.On() {
		setKey(locked, "1")
		Until(t, "all nodes have both volumes again", complete)
	}
	atOwner(secret, "a read", func(v *cache.Volume) error {
		b, err := v.Read(t.Context(), 19<<20, 4096)
		if err != nil {
			return err
		}
		defer b.Release()
		if got := bytes.Join(b.Buffers(), nil); got[0] != 1 {
			t.Error("an acknowledged write is gone")
		}
		return nil
	})
}
