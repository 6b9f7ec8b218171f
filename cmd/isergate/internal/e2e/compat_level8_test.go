package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/cmd/isergate/internal/baseline"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/objectstore"
)

// A level 8 fixture is a single node that was killed after an interrupted import. The archive has:
//
//	data    the data directory, with both locators and the fields of catalogue 13
//	bucket  the bucket, with the site's record and the digests of volume "moved"
//	facts   a level8Facts
//
// Only replicas have commit points, so those are in the cluster of TestCompatStoredLevel5.
const (
	// A smaller read cache has no locators. Its files grow only with its data.
	level8Settings = `
cache: {journal: 128MiB, segment: 32MiB, arena: 64MiB, map_memory: 32MiB, read_cache: 4GiB,
  read_cache_memory: 16MiB}
`
	// The node restores these volumes, so it caches them in lines when a host reads them.
	level8Restored = `
		volume create fetched --size 1MiB
		write fetched 1 0 256
		volume create fetched-later --size 1MiB
		write fetched-later 2 128 128`
	// The pool has these.
	level8Written = `
		volume create written --size 1MiB
		write written 3 0 128
		write written 4 60 8`
	level8WrittenLater = `
		volume create written-later --size 1MiB
		write written-later 5 64 96`

	level8Reverted = `
		volume create db --size 1MiB
		snapshot create db monday --wait
		host add kvm1 ` + host + ` --transport tcp
		volume attach db kvm1
		volume revert db@monday`

	level8Token = "backup"
)

var locatorFiles = []string{"readcache.locator", "readcache.recent-locator"}

// level8Cached is the content of the volumes in the read cache. Those that end in "-later" were
// cached after the locators were saved.
var level8Cached = family{}.build(nil, level8Restored+level8Written+level8WrittenLater)

// level8Facts is what the release reported about the site.
type level8Facts struct {
	Interrupted time.Time // the import of volume "moved"
}

type level8Site struct {
	level7Site
	level8Facts
}

func newLevel8Site(t *testing.T) *level8Site {
	g := newGatewayOn(t, fixtureBucket, level8Settings, "--name", "a", "--open")
	g.within = []string{"env", "-C", g.dir}
	return &level8Site{level7Site: level7Site{level6Site{gatewayProcess: g, t: t}}}
}

func unpackLevel8(t *testing.T, archive string) *level8Site {
	s := newLevel8Site(t)
	s.check(baseline.Unpack(archive, s.dir))
	s.check(json.Unmarshal([]byte(fileText(t, s.dir+"/facts")), &s.level8Facts))
	return s
}

// interruptedDisk returns the source of volume "moved". An import begins only after it has read 64 MiB
// of data from a pipe.
func interruptedDisk() (disk []byte) {
	for i := range 72 {
		disk = append(disk, bytes.Repeat([]byte{1, byte(i)}, 1<<19)...)
	}
	return disk
}

// importCommand imports volume "moved" without --update, from a pipe.
func (s *level8Site) importCommand() *exec.Cmd {
	return exec.CommandContext(s.t.Context(), s.program, "volume", "import", "-", "moved", "--format", "raw", "--api", s.api())
}

// interruptImport kills an import once at least 60 MiB of it are in the bucket.
func (s *level8Site) interruptImport() {
	cmd := s.importCommand()
	pipe, err := cmd.StdinPipe()
	s.check(errors.Join(err, cmd.Start()))
	_, err = pipe.Write(interruptedDisk()[:70<<20])
	s.check(err)
	s.until("the data is uploaded", func() error {
		var v api.Volume
		_, reply := s.callAPI("GET", "/v1/volumes/moved", "")
		if json.Unmarshal([]byte(reply), &v) != nil || v.SizeBytes < 60<<20 || v.DirtyBytes > 0 {
			return errors.New(reply)
		}
		return nil
	})
	s.check(cmd.Process.Kill())
	_ = cmd.Wait() // reports the signal
	await(s.t, "the interruption is recorded", func() bool {
		s.Interrupted = s.show("moved").UnfinishedImport.Interrupted
		return !s.Interrupted.IsZero()
	})
}

func (s *level8Site) fetch(volume string) {
	s.run("target", "create", target+"-"+volume)
	s.run("lun", "map", target+"-"+volume, volume)
	if s.read(volume, 0, level8Cached.image(volume)) == 0 {
		s.t.Fatalf("volume %s was already cached", volume)
	}
}

func recordLevel8(t *testing.T, archive string) {
	s, tls, listen := newLevel8Site(t), newDriverSite(t), freeAddress(t) // the socket ignores tokens
	s.configure(fmt.Sprintf("api: {listen: '%s', tls_cert: %s, tls_key: %s, token_file: %s/token}", listen, tls.ca(), tls.key(), tls.dir))
	family{}.build(s.start(), level8Restored)
	s.run("drain")
	s.stop()
	s.lose(".")
	s.remove("bucket/objects/site") // the record of the first node
	s.start().run("volume", "restore", "--from", fixtureBucket, "--all", "--force")
	s.fetch("fetched")
	family{}.build(s.gatewayProcess, level8Written)
	s.run("drain")
	s.stop()
	for _, name := range locatorFiles { // a slow machine has saved them too early
		s.check(os.RemoveAll(filepath.Join(s.data(), name)))
	}
	s.start().until("the locators are saved", func() error {
		_, err := os.Stat(filepath.Join(s.data(), locatorFiles[1])) // the last to be saved
		return err
	})
	s.fetch("fetched-later")
	family{}.build(s.gatewayProcess, level8WrittenLater+level8Reverted)

	if status, reply := s.callAPI("PUT", "/v1/volumes/written/attachments/"+hypervisor, `{"transport":"tcp"}`); status != 200 {
		t.Fatal(reply)
	}
	token := tls.dir + "/operator"
	s.check(os.WriteFile(token, []byte(s.run("token", "create", level8Token, "--role", "operator")), 0o600))
	must(t, s.program, "snapshot", "create", "db", "nightly", "--wait", "--api", "https://"+listen, "--api-ca", tls.ca(), "--token-file", token)

	s.interruptImport()
	s.killWhenStored()
	for _, name := range []string{"log", "isergate.yaml", "data/last-path", "bucket/objects/reserve"} {
		s.remove(name)
	}
	facts, err := json.Marshal(s.level8Facts)
	s.check(err)
	s.putFile("facts", string(facts))
	s.check(baseline.Pack(archive, s.dir))

	for _, name := range locatorFiles {
		s = unpackLevel8(t, archive)
		s.lose(name)
		if s.readLocated(5*time.Second) == nil {
			t.Error("the fixture does not need", name)
		}
	}
}

// readLocated reads the cached volumes while the cache's index cannot load. It returns an error if a
// read waits or misses. A gateway would load so small an index before any read, so this opens the engine.
func (s *level8Site) readLocated(timeout time.Duration) error {
	options, state := storedEngine(s.t, s.data())
	released := make(chan struct{})
	options.ReadCacheBytes = 4 << 30
	options.FS = vfs.Faulty(vfs.OS(), func(op vfs.Op, name string, _ int64, _ int) error {
		if op == vfs.OpRead && filepath.Base(name) == "readcache.index" {
			<-released
		}
		return nil
	})
	bucket, err := objectstore.OpenDir(s.dir + "/bucket")
	s.check(err)
	engine, err := cache.Open(s.t.Context(), options)
	s.check(err)
	defer func() {
		close(released)
		s.check(engine.Close(s.t.Context()))
	}()

	ctx, cancel := context.WithTimeout(s.t.Context(), timeout)
	defer cancel()
	var failures []error
	for name := range level8Cached {
		entry := state.Volume(name)
		v, err := engine.Volume(s.t.Context(), cache.VolumeConfig{
			ID: entry.ID, Name: name, SizeBytes: entry.SizeBytes, BlockSize: entry.BlockSize, Policy: entry.Policy, Bucket: bucket,
		})
		s.check(err)
		if err := readWithoutMiss(ctx, v, level8Cached.image(name)); err != nil {
			failures = append(failures, fmt.Errorf("volume %s, before the index is loaded: %w", name, err))
		}
	}
	return errors.Join(failures...)
}

func readWithoutMiss(ctx context.Context, v *cache.Volume, want []byte) error {
	got, err := v.Read(ctx, 0, int64(len(want)))
	if err != nil {
		return err
	}
	defer got.Release()
	if !bytes.Equal(slices.Concat(got.Buffers()...), want) {
		return errors.New("the data differs")
	}
	if c := v.CacheStatus(); c.HitBytes == 0 || c.MissBytes > 0 {
		return fmt.Errorf("%d bytes hit the cache and %d missed it, want only hits", c.HitBytes, c.MissBytes)
	}
	return nil
}

// wantCatalogue checks the fields of catalogue 13, other than those of the import.
func (s *level8Site) wantCatalogue() {
	var hosts []api.Host
	s.get(&hosts, "/v1/hosts")
	if len(hosts) != 2 || hosts[0].Transport != "tcp" || hosts[1].Transport != "tcp" { // by its name, and by its target
		s.t.Errorf("the hosts are %+v, want two with the transport tcp", hosts)
	}
	state, err := catalog.StoredState(s.data())
	s.check(err)
	if !slices.ContainsFunc(state.SnapshotInfos, func(x catalog.SnapshotInfo) bool { return x.TakenBy == level8Token }) {
		s.t.Errorf("no snapshot was taken by token %s: %+v", level8Token, state.SnapshotInfos)
	}
	at := state.MappedAt(state.Volume("db").ID)[0]
	if got := state.LUNGeneration(catalog.LUNAddress{Target: at.Target, Number: at.LUN}); got == 0 {
		s.t.Error("the LUN of the reverted volume has lost its generation")
	}
	if len(state.FormerLUNs(state.Volume("written-later").ID)) == 0 {
		s.t.Error("the unmapped volume has lost its former LUN")
	}
}

// resumeImport repeats the interrupted command, which must send only what the gateway lacks.
func (s *level8Site) resumeImport() {
	s.awaitState("moved", "importing")
	if u := s.show("moved").UnfinishedImport; u == nil || !u.Interrupted.Equal(s.Interrupted) {
		s.t.Errorf("the unfinished import is %+v, want one that was interrupted at %v", u, s.Interrupted)
	}
	cmd, disk := s.importCommand(), interruptedDisk()
	cmd.Stdin = bytes.NewReader(disk)
	out, err := cmd.CombinedOutput()
	if err != nil {
		s.t.Fatal(err, string(out))
	}
	if !regexp.MustCompile(`(?s)resuming the interrupted import.*sent 1?\d(\.\d+)? MiB`).Match(out) {
		s.t.Errorf("the import should resume, and send less than 20 MiB: %s", out)
	}
	s.wantMoved(disk)
	if v := s.show("moved"); v.UnfinishedImport != nil || v.Import != nil {
		s.t.Errorf("the volume still has an import: %+v", v)
	}
}

// The locators, interrupted import and catalogue fields of each release from 0.7.0 on stay in use.
func TestCompatStoredLevel8(t *testing.T) {
	t.Parallel()
	for _, release := range baseline.FromLevel(8) {
		archive := release.Path("level8.tar.zst")
		if release.Recording() && !t.Run("record", func(t *testing.T) { recordLevel8(t, archive) }) {
			return
		}
		t.Run(string(release)+"/locators", func(t *testing.T) {
			skipIntermediate(t, release, 8)
			s := unpackLevel8(t, archive)
			s.check(s.readLocated(time.Minute))
		})
		t.Run(string(release)+"/data directory", func(t *testing.T) {
			skipIntermediate(t, release, 8)
			s := unpackLevel8(t, archive)
			s.start()
			s.wantImages("after the start", level8Cached)
			s.resumeImport()
			s.wantCatalogue()
		})
		t.Run(string(release)+"/rebuild", func(t *testing.T) {
			skipIntermediate(t, release, 8)
			s := unpackLevel8(t, archive)
			s.lose(".")
			s.start().run("recovery", "rebuild")
			s.wantImages("after the rebuild", level8Cached)
			s.wantCatalogue()
			unfinished := s.show("moved").UnfinishedImport
			if unfinished == nil {
				t.Fatal("the rebuild has not listed the import as interrupted")
			}
			s.Interrupted = unfinished.Interrupted // the bucket has no record of that time
			s.resumeImport()
		})
	}
}
