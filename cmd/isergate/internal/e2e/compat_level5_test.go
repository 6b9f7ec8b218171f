package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/cmd/isergate/internal/baseline"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/internal/testtier"
)

// A level 5 fixture is a site with shared maps, holds and charts that was killed with dirty data. It
// is a single node, or two servers and a witness. The second server was killed first, so only the
// first server and the witness have the dirty data. The archive has:
//
//	a, b, witness  the data directories
//	bucket         the bucket
//	facts          a level5Facts
//
// It does not age: holds keep the deleted volumes, charts expire only to make room for later days,
// and nodes reissue their certificates.
const (
	// The Raft state has the members' addresses, so the cluster always runs on these ports. They are
	// outside the ranges of package sitetest.
	level5Host, level5Port = "127.252.0.5", 7580

	// A map of over 16,384 extents is shared. Volume "shared" has one in every second sector.
	level5Extents, level5Size = 17000, 17 << 20

	// The settings must fit the stored journals. The timeouts are long, so that a slow machine passes.
	level5Settings = `
cache: {journal: 128MiB, segment: 32MiB, arena: 64MiB, map_memory: 32MiB, read_cache: 64MiB,
  read_cache_memory: 16MiB, object_age: 10m}
cluster: {lease: 15s}
`
)

const level5Uploaded = `
	write shared 1 0 16
	snapshot create shared one --wait
	volume clone shared@one child
	write child 2 8 16
	write shared 0 64 16                                  # a hole over the shared layers
	volume create charted --size 1MiB
	write charted 3 0 64
	token create driver --role operator --prefix k- --allow-pinning`

const level5Dirty = `
	write shared 20 12 8
	write child 0 128 8
	volume set child --protect`

// level5Facts is what the release reported about the site.
type level5Facts struct {
	Key         string // the master key
	Description []string
	ChartsEnd   int64            // a Unix time by which the write to "charted" was in the charts
	ChartFiles  map[string]int64 // of the first node, with their sizes
	EgressPrice string           // a setting of the site, from 0.6.0 on

	// CommitPoints has those of a cluster's journals by "NODE VOLUME", from 0.7.0 on.
	CommitPoints map[string]cache.LSN
}

type level5Site struct {
	level5Facts
	*nodes
	t   *testing.T
	dir string // holds the bucket, and is the working directory of the nodes
}

var level5Nodes = map[string][]string{"standalone": {"a"}, "cluster": {"a", "b", "witness"}}

func newLevel5Site(t *testing.T) *level5Site {
	return &level5Site{t: t, nodes: &nodes{t: t}, dir: t.TempDir()}
}

func (s *level5Site) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// newNode prepares a gateway on the site's bucket.
func (s *level5Site) newNode(name string) *gatewayProcess {
	g := newGatewayOn(s.t, fixtureBucket, level5Settings, "--name", name).useKeys(s.Key)
	g.within = []string{"env", "-C", s.dir}
	return g
}

// addNodes prepares the site's gateways. A cluster waits until no other test uses its addresses.
func (s *level5Site) addNodes(kind string) {
	if kind == "standalone" {
		s.all = append(s.all, s.newNode("a"))
		return
	}
	address := func(i int) string { return fmt.Sprint(level5Host, ":", level5Port+i) }
	var lock net.Listener
	var err error
	poll(10*time.Minute, func() bool { lock, err = net.Listen("tcp", address(0)); return err == nil })
	s.check(err)
	s.t.Cleanup(func() { _ = lock.Close() }) // after the nodes have ended
	for i, name := range level5Nodes[kind] {
		g := s.newNode(name)
		g.args[slices.Index(g.args, "--portal")+1] = address(1 + 2*i)
		g.args = append(g.args, "--cluster-listen", address(2+2*i))
		if name == "witness" {
			g.args = append(g.args, "--cluster-witness")
		}
		s.all = append(s.all, g)
	}
}

// fragmentedImage returns the first content of volume "shared", with later writes applied.
func fragmentedImage(runs []familyRun) []byte {
	image := make([]byte, level5Size)
	for i := range level5Extents {
		image[i<<10] = byte(1 + i%251)
	}
	for _, r := range runs {
		copy(image[r.start<<10:], r.data())
	}
	return image
}

// uploadFragmented writes volume "shared" through a gateway that is not part of the fixture. The
// writes would otherwise fill the stored journals.
func (s *level5Site) uploadFragmented() {
	g := s.newNode("source").start()
	g.run("volume", "create", "shared", "--size", fmt.Sprint(level5Size), "--block-size", "512", "--target", target)
	g.run("acl", "add", target, hypervisor)
	l, image := g.openLUN(target, 0, ""), fragmentedImage(nil)
	var writes errgroup.Group
	writes.SetLimit(32)
	for i := range level5Extents {
		writes.Go(func() error { return l.Write(s.t.Context(), uint64(2*i), image[i<<10:][:512], false) })
	}
	s.check(writes.Wait())
	l.Session().Kill()
	g.run("drain")
	g.collect("shared", "--grace", "0")
	g.stop()
}

func recordLevel5(t *testing.T, archive, kind string) {
	s := newLevel5Site(t)
	s.Key, _ = newMasterKey(t)
	s.uploadFragmented()
	s.addNodes(kind)
	g, clustered := s.all[0].start(), kind == "cluster"
	if clustered {
		g.run("cluster", "init")
		s.join(s.all[1].start())
		s.join(s.all[2].start())
		s.vote(s.all...)
	}
	g.run("volume", "restore", "--from", fixtureBucket, "--volume", "shared", "--force")
	family{}.build(g, level5Uploaded+sitesDeleted)
	if clustered {
		for _, name := range []string{"shared", "child", "charted", "protected", "retained"} {
			s.inSync(name, 3)
			g.run("volume", "set", name, "--ack", "quorum", "--flush", "quorum")
			g.run("volume", "move", name, "a")
		}
	}
	protected := g.show("protected").UUID
	g.run("volume", "delete", "retained", "--purge-after", "1s")
	g.run("volume", "delete", "protected", "--purge-after", "20s")
	g.run("volume", "set", protected, "--protect")
	g.run("target", "create", target)
	g.run("acl", "add", target, hypervisor)
	g.run("lun", "map", target, "shared")
	s.until("the servers have the charts", func() bool {
		s.ChartsEnd = time.Now().Unix()
		return !slices.ContainsFunc(s.servers(), func(g *gatewayProcess) bool { return s.chartedKiB(g) == 0 })
	})
	s.EgressPrice = "0.037"
	g.run("config", "set", "cost.egress_per_gib="+s.EgressPrice)
	g.get(&s.ChartFiles, "/v1/charts/files")
	g.run("drain")
	s.Description = g.describe()

	if clustered {
		g.run("cluster", "transfer", "a")
		s.all[1].kill()
	}
	s.check(os.Rename(s.dir+"/bucket", s.dir+"/away"))
	family{}.build(g, level5Dirty)
	for i, g := range s.all {
		if g.cmd != nil {
			g.kill()
		}
		g.lose("last-path") // a path on the recording machine
		s.check(os.Rename(g.data(), filepath.Join(s.dir, level5Nodes[kind][i])))
	}
	s.check(os.Rename(s.dir+"/away", s.dir+"/bucket"))
	s.check(os.RemoveAll(s.dir + "/bucket/objects/reserve")) // incompressible filler
	s.pack(archive)
	if clustered {
		s.CommitPoints = unpackLevel5(t, archive, kind).commitPoints()
		for _, node := range []string{"a", "witness"} {
			if s.CommitPoints[node+" shared"] <= s.CommitPoints["b shared"] {
				t.Errorf("node %s has no commit point of the dirty data: %v", node, s.CommitPoints)
			}
		}
		s.pack(archive)
	}
}

func (s *level5Site) pack(archive string) {
	facts, err := json.Marshal(s.level5Facts)
	s.check(err)
	s.check(os.WriteFile(s.dir+"/facts", facts, 0o600))
	s.check(baseline.Pack(archive, s.dir))
}

// storedEngine returns the options of the engine in a fixture's data directory, and its catalogue.
func storedEngine(t *testing.T, dataDir string) (cache.Options, catalog.State) {
	t.Helper()
	state, err := catalog.StoredState(dataDir)
	if err != nil {
		t.Fatal(err)
	}
	return cache.Options{
		Dir: dataDir, Node: state.Node, FormatLevel: int(state.Level), Logger: slog.New(slog.DiscardHandler),
		JournalBytes: 128 << 20, SegmentBytes: 32 << 20, ArenaBytes: 64 << 20, MapMemoryBytes: 32 << 20,
		ReadCacheMemoryBytes: 16 << 20,
	}, state
}

// commitPoints reads the journals of an unpacked cluster, and changes its files.
// A gateway would show a commit point only after another node had started from an earlier disk.
func (s *level5Site) commitPoints() map[string]cache.LSN {
	points := map[string]cache.LSN{}
	for _, node := range level5Nodes["cluster"] {
		options, _ := storedEngine(s.t, filepath.Join(s.dir, node))
		options.ReadCacheBytes = -1
		member, err := cluster.Inspect(filepath.Join(s.dir, node, "cluster"))
		s.check(err)
		var ids []uuid.UUID
		for _, v := range member.State.Volumes {
			ids = append(ids, v.ID)
		}
		_, held, err := cache.Inspect(s.t.Context(), options, ids)
		s.check(err)
		for _, v := range member.State.Volumes {
			points[node+" "+v.Name] = held[v.ID].CommitPoint
		}
	}
	return points
}

// unpackLevel5 extracts a fixture, and checks its features before any gateway can add them.
func unpackLevel5(t *testing.T, archive, kind string) *level5Site {
	s := newLevel5Site(t)
	s.check(baseline.Unpack(archive, s.dir))
	s.check(json.Unmarshal([]byte(fileText(t, s.dir+"/facts")), &s.level5Facts))
	for _, node := range level5Nodes[kind] {
		for _, pattern := range []string{"layers/*", "charts/*"} {
			if files, _ := filepath.Glob(filepath.Join(s.dir, node, pattern)); len(files) == 0 {
				t.Errorf("node %s of the fixture has no %s", node, pattern)
			}
		}
	}
	s.check(s.compareHolds(map[string]string{"protected": "protected purge_after", "retained": "retained_snapshots purge_after", "child": ""}))
	return s
}

// open starts the stored nodes, except for the lost ones, and returns the first that runs.
func (s *level5Site) open(kind string, lost ...string) *gatewayProcess {
	s.addNodes(kind)
	for i, name := range level5Nodes[kind] {
		if !slices.Contains(lost, name) {
			s.check(os.Rename(filepath.Join(s.dir, name), s.all[i].data()))
			s.all[i].launch() // start would wait for a quorum
		}
	}
	for _, g := range s.servers() {
		if g.cmd != nil {
			var status api.Status
			g.json(&status, "status", "--wait", "4m")
			g.portal = status.Portals[0].Listen
		}
	}
	return s.living()
}

// compareHolds compares the holds that the bucket records for some volumes.
func (s *level5Site) compareHolds(want map[string]string) error {
	var volumes []api.BucketVolume
	s.check(json.Unmarshal([]byte(must(s.t, binary, "bucket", "inspect", "file://"+s.dir+"/bucket", "--output", "json")), &volumes))
	for name, holds := range want {
		if !slices.ContainsFunc(volumes, func(v api.BucketVolume) bool {
			return strings.HasPrefix(v.Name, name) && strings.Join(v.Holds, " ") == holds
		}) {
			return fmt.Errorf("the bucket has no volume %s with the holds %q: %+v", name, holds, volumes)
		}
	}
	return nil
}

// chartedKiB sums the writes in the chart of volume "charted". The sum does not depend on the
// length of the steps, which grows as the fixture ages.
func (s *level5Site) chartedKiB(g *gatewayProcess) int {
	var charts api.Charts
	g.get(&charts, fmt.Sprintf("/v1/charts?volume=charted&seconds=3600&end=%d", s.ChartsEnd))
	var sum float64
	for _, p := range charts.Points {
		sum += float64(p.WriteBytesPerSecond) * float64(charts.StepSeconds)
	}
	return int(math.Round(sum / 1024))
}

func (s *level5Site) wantCharts(g *gatewayProcess) {
	g.until("the stored charts are served", func() error {
		var files map[string]int64
		g.get(&files, "/v1/charts/files")
		for name, size := range s.ChartFiles {
			if files[name] < size {
				return fmt.Errorf("%s has %d bytes of frames, want %d", name, files[name], size)
			}
		}
		// A machine whose clock is behind the recording has no points to show.
		if got := s.chartedKiB(g); got != 64 && time.Now().Unix() >= s.ChartsEnd {
			return fmt.Errorf("the chart has %d KiB of writes, want 64", got)
		}
		return nil
	})
}

// wantContent reads each volume and snapshot whole.
func (s *level5Site) wantContent(g *gatewayProcess, f family) {
	s.t.Helper()
	for name, runs := range f {
		want := f.image(name)
		if name != "charted" {
			want = fragmentedImage(runs)
		}
		var image string
		g.until(name+" is served", func() error {
			var status int
			if status, image = g.callAPI("GET", "/v1/volumes/"+name+"/image", ""); status != 200 {
				return fmt.Errorf("%d %s", status, image)
			}
			return nil
		})
		if image != string(want) {
			s.t.Errorf("%s differs", name)
		}
	}
}

// wantServed checks the settings, data and holds of an opened site.
func (s *level5Site) wantServed(g *gatewayProcess, f family) {
	t := s.t
	s.wantContent(g, f)
	current := g.describe()
	for _, line := range s.Description {
		if !slices.Contains(current, line) {
			t.Errorf("lost %q\n%s", line, strings.Join(current, "\n"))
		}
	}
	l, got := g.openLUN(target, 0, ""), make([]byte, familySize)
	if err := l.Read(t.Context(), 0, got); err != nil || !bytes.HasPrefix(fragmentedImage(f["shared"]), got) {
		t.Errorf("the LUN differs: %v", err)
	}
	l.Session().Kill()
	g.awaitSessions(0)
	_, tokens := g.callAPI("GET", "/v1/tokens", "")
	wantWords(t, tokens, "driver", "allow_pinning")
	g.fails(exitFailed, "protected", "volume", "delete", "child", "--purge")
	g.wantUndeleted()
}

// wantWitness checks that the third node still votes and has replicas, and serves no host.
func (s *level5Site) wantWitness(g *gatewayProcess) {
	var cluster api.Cluster
	g.get(&cluster, "/v1/cluster")
	var got []string
	for _, n := range cluster.Nodes {
		if n.Voter && n.Copies > 0 {
			got = append(got, fmt.Sprintf("%s witness=%t portals=%d", n.Name, n.Witness, len(n.Portals)))
		}
	}
	slices.Sort(got)
	if want := []string{"a witness=false portals=1", "b witness=false portals=1", "witness witness=true portals=0"}; !slices.Equal(got, want) {
		s.t.Errorf("the voters with replicas are %q, want %q", got, want)
	}
}

// skipIntermediate leaves a fixture to the system tier, unless its release is the first or the newest
// with that format level. The default tests then take no longer as releases are added.
func skipIntermediate(t *testing.T, release baseline.Release, level int) {
	t.Helper()
	all := baseline.FromLevel(level)
	if release != all[0] && release != all[len(all)-1] {
		testtier.System.Only(t)
	}
}

// The sites of each release from 0.4.0 on open with their shared maps, holds, charts and witness.
func TestCompatStoredLevel5(t *testing.T) {
	t.Parallel()
	uploaded := family{}.build(nil, level5Uploaded)
	dirty := uploaded.build(nil, level5Dirty)
	for _, release := range baseline.FromLevel(5) {
		for kind := range level5Nodes {
			t.Run(string(release)+"/"+kind, func(t *testing.T) {
				skipIntermediate(t, release, 5)
				t.Parallel()
				archive := release.Path(kind + ".tar.zst")
				if release.Recording() && !t.Run("record", func(t *testing.T) { recordLevel5(t, archive, kind) }) {
					return
				}
				t.Run("data directories", func(t *testing.T) {
					s := unpackLevel5(t, archive, kind)
					g := s.open(kind)
					s.wantServed(g, dirty)
					s.wantCharts(g)
					if kind == "cluster" {
						s.inSync("shared", 3)
						s.wantWitness(g)
						if v := g.show("shared"); v.PreferredOwnerName != "a" {
							t.Errorf("the preferred owner is lost: %+v", v)
						}
					}
					if s.EgressPrice != "" { // a change of another key must build on the stored settings
						g.run("config", "set", "log.level=info")
						wantWords(t, g.run("config", "show", "cost.egress_per_gib"), "site", s.EgressPrice)
					}

					// This version continues the release's logs and layers.
					continued := dirty.build(g, `
						upgrade finalize
						write child 30 4 8
						snapshot create child later --wait
						volume gc child --wait --grace 0 --defragment off`)
					g.until("the hold is uploaded", func() error { return s.compareHolds(map[string]string{"child": "protected"}) })
					for _, g := range s.all {
						g.kill()
					}
					g = s.newNode("restored").start()
					g.run("volume", "restore", "--from", fixtureBucket, "--all")
					s.wantContent(g, family{"child@later": continued["child@later"]})
				})
				if kind == "cluster" {
					t.Run("bucket alone", func(t *testing.T) {
						s := unpackLevel5(t, archive, kind)
						g := s.newNode("restored").start()
						g.run("volume", "restore", "--from", fixtureBucket, "--all")
						s.wantContent(g, uploaded)
					})
					if slices.Contains(baseline.FromLevel(8), release) {
						t.Run("commit points", func(t *testing.T) {
							s := unpackLevel5(t, archive, kind)
							if got := s.commitPoints(); !maps.Equal(got, s.CommitPoints) {
								t.Errorf("the journals have the commit points %v, want %v", got, s.CommitPoints)
							}
						})
					}
					t.Run("dirty data from the witness", func(t *testing.T) {
						s := unpackLevel5(t, archive, kind)
						g := s.open(kind, "a")
						s.wantServed(g, dirty)
						s.wantWitness(g)
					})
				}
			})
		}
	}
}
