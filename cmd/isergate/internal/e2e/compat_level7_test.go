package e2e

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/cmd/isergate/internal/baseline"
	"github.com/isergate/isergate/iser/initiator"
)

// A level 7 fixture is a single node that was killed after long use of its read cache. The archive has:
//
//	data     the data directory, with the site's settings. Its cache has evicted volume "evicted",
//	         and has volume "aged" in lines and in files that the cleaner has compacted
//	bucket   the bucket, with the site's record and the working set of volume "boot"
//	exports  a full and an incremental export of volume "db", with checksums
//	keys     the master key
const (
	// The stored cache fits only the site's value of read_cache, not this one.
	level7File = `
cache: {journal: 128MiB, segment: 32MiB, arena: 64MiB, map_memory: 32MiB, read_cache: 64MiB,
  read_cache_memory: 16MiB}
`
	level7Exported = `
		volume create db --size 1MiB
		write db 2 0 96
		snapshot create db monday --wait
		write db 3 60 8
		write db 0 16 16
		snapshot create db tuesday --wait`

	agingRounds = 12
)

// A guest boots from the first run of volume "boot", and has never read the second.
var bootRun, unreadRun = familyRun{1, 0, 4 << 10}, familyRun{2, 15 << 10, 64}

// agedRuns returns the writes to volume "aged" in one round. Each overlaps those of the round before.
func agedRuns(round int) (runs []familyRun) {
	for start := 4 * round; start < familySize>>10; start += 64 {
		runs = append(runs, familyRun{10 + round, start, 8})
	}
	return runs
}

type level7Site struct{ level6Site }

func newLevel7Site(t *testing.T) *level7Site {
	g := newGatewayOn(t, fixtureBucket, level7File, "--name", "a", "--open")
	g.within = []string{"env", "-C", g.dir}
	return &level7Site{level6Site{gatewayProcess: g, t: t}}
}

func unpackLevel7(t *testing.T, archive string) *level7Site {
	s := newLevel7Site(t)
	s.check(baseline.Unpack(archive, s.dir))
	s.useKeys(fileText(t, s.dir+"/keys"))
	return s
}

func (s *level7Site) login(volume string) *initiator.LUN {
	return s.openLUN(target+"-"+volume, 0, "")
}

func (s *level7Site) write(volume string, runs ...familyRun) {
	l := s.login(volume)
	defer l.Session().Kill()
	for _, r := range runs {
		s.check(l.Write(s.t.Context(), uint64(r.start)*2, r.data(), false))
	}
	s.run("volume", "wait", volume, "--level", "object")
}

// fill writes so many MiB to volume "filler", and wraps around after span MiB.
func (s *level7Site) fill(mib, span int) {
	l, data := s.login("filler"), bytes.Repeat([]byte{7}, 1<<20)
	defer l.Session().Kill()
	for i := range mib {
		s.check(l.Write(s.t.Context(), uint64(i%span)<<11, data, false))
	}
	s.run("volume", "wait", "filler", "--level", "object")
}

// hostGETs counts the downloads that hosts' reads have caused.
func (s *level7Site) hostGETs() (sum int) {
	_, text := s.callAPI("GET", "/metrics", "")
	series := regexp.MustCompile(`isergate_bucket_requests_total\{.*op="get",task="read"\} (\d+)`)
	for _, m := range series.FindAllStringSubmatch(text, -1) {
		n, err := strconv.Atoi(m[1])
		s.check(err)
		sum += n
	}
	return sum
}

// read checks a range of a volume as a host, and returns the number of GETs that this took.
func (s *level7Site) read(volume string, startKiB int, want []byte) int {
	s.t.Helper()
	before, l, got := s.hostGETs(), s.login(volume), make([]byte, len(want))
	defer l.Session().Kill()
	s.check(l.Read(s.t.Context(), uint64(startKiB)*2, got))
	if !bytes.Equal(got, want) {
		s.t.Errorf("volume %s differs", volume)
	}
	return s.hostGETs() - before
}

func (s *level7Site) readRun(volume string, r familyRun) int {
	return s.read(volume, r.start, r.data())
}

// readAged checks volume "aged" after so many rounds.
func (s *level7Site) readAged(rounds int) int {
	runs := []familyRun{agedBase}
	for round := range rounds {
		runs = append(runs, agedRuns(round)...)
	}
	return s.read("aged", 0, family{"aged": runs}.image("aged"))
}

// agedBase is the first content of the volumes "aged" and "evicted".
var agedBase = familyRun{3, 0, 256}

// remove deletes the files that match a pattern. There must be some.
func (s *level7Site) remove(pattern string) {
	paths, _ := filepath.Glob(filepath.Join(s.dir, pattern))
	if len(paths) == 0 {
		s.t.Fatal("the fixture has no", pattern)
	}
	for _, path := range paths {
		s.check(os.RemoveAll(path))
	}
}

const (
	workingSetFiles = "bucket/objects/working-sets/*"
	compactedFiles  = "data/journal/cached-*-4*"
)

// age overflows the cache, and then overwrites volume "aged" between garbage, restarts and crashes.
func (s *level7Site) age() {
	s.write("evicted", agedBase)
	s.write("aged", agedBase)
	s.fill(384, 384)
	if s.readAged(0) == 0 { // this puts the data into lines
		s.t.Fatal("the cache has evicted nothing")
	}
	l := s.login("filler")
	s.check(l.Unmap(s.t.Context(), initiator.Range{Blocks: 384 << 11}))
	l.Session().Kill()
	for round := range agingRounds {
		s.write("aged", agedRuns(round)...)
		s.fill(32, 1)
		switch round {
		case 2:
			s.stop()
			s.start()
		case 5:
			s.killWhenStored()
			s.start()
		}
	}
}

// killWhenStored waits for the site's record and the cache's index, which are stored periodically.
func (s *level7Site) killWhenStored() {
	s.run("drain")
	time.Sleep(15 * time.Second)
	s.kill()
}

func recordLevel7(t *testing.T, archive string) {
	s := newLevel7Site(t)
	key, _ := newMasterKey(t)
	s.useKeys(key).start().run("config", "set", "cache.read_cache=192MiB", "--force")
	s.stop()
	family{}.build(s.start(), level7Exported)
	s.check(os.Mkdir(s.dir+"/exports", 0o700))
	s.run("volume", "export", "db@monday", s.exportFile("monday"), "--format", "qcow2")
	s.run("volume", "export", "db@tuesday", s.exportFile("tuesday"), "--since", "monday")

	for name, size := range map[string]string{"boot": "16MiB", "aged": "1MiB", "evicted": "1MiB", "filler": "384MiB"} {
		s.run("volume", "create", name, "--size", size, "--target", target+"-"+name)
	}
	s.write("boot", bootRun)
	s.write("boot", unreadRun)
	s.readRun("boot", bootRun)
	await(t, "the working set is stored", func() bool {
		paths, _ := filepath.Glob(filepath.Join(s.dir, workingSetFiles))
		return len(paths) > 0
	})
	s.age()
	s.awaitSessions(0)
	s.run("lun", "unmap", target+"-filler", "0")
	s.run("volume", "delete", "filler", "--purge")
	s.run("config", "set", "encryption.default=true", "cost.egress_per_gib=0.037")
	s.killWhenStored()
	for _, name := range []string{"log", "isergate.yaml", "data/last-path", "bucket/objects/reserve"} {
		s.remove(name)
	}
	s.check(baseline.Pack(archive, s.dir))

	for part, lose := range map[string]func(){
		"compacted files": func() { s.remove(compactedFiles) },
		"lines":           func() { s.check(os.Truncate(s.data()+"/readcache", 4096)) },
	} {
		s = unpackLevel7(t, archive)
		s.remove(workingSetFiles)
		lose()
		s.start()
		if s.readAged(agingRounds) == 0 {
			t.Error("the fixture does not need its", part)
		}
		s.kill()
	}
}

func (s *level7Site) wantSettings() {
	wantWords(s.t, s.run("config", "show", "cost.egress_per_gib"), "site", "0.037")
	s.run("volume", "create", "new", "--size", "1MiB")
	if !s.show("new").Encoding.Encrypted {
		s.t.Error("a new volume ignores the site's encryption.default")
	}
}

// wantAgedCache needs a bucket without working sets, which would refill a lost cache.
func (s *level7Site) wantAgedCache() {
	stored := s.readAged(agingRounds)
	s.write("aged", agedRuns(agingRounds)...)
	s.stop()
	s.start()
	continued, evicted := s.readAged(agingRounds+1), s.readRun("evicted", agedBase)
	if stored != 0 || continued != 0 {
		s.t.Errorf("cached data took %d GETs, and %d after more writes and a restart; want none", stored, continued)
	}
	if evicted == 0 {
		s.t.Error("evicted data took no GET")
	}
}

// wantWorkingSet checks that an empty cache loads the boot data, and not the whole volume.
func (s *level7Site) wantWorkingSet() {
	s.until("the working set is loaded", func() error {
		c := s.show("boot").Cache
		if c.ResidentBytes < int64(bootRun.length)<<10 {
			return fmt.Errorf("the cache has %+v", c)
		}
		return nil
	})
	unread, boot := s.readRun("boot", unreadRun), s.readRun("boot", bootRun)
	if boot != 0 || unread == 0 {
		s.t.Errorf("the boot took %d GETs, and other data %d; want GETs only for the latter", boot, unread)
	}
}

// wantChecksums extends the stored chain and verifies each export. It then changes one bit of the first.
func (s *level7Site) wantChecksums() {
	f := family{}.build(nil, level7Exported).build(s.gatewayProcess, "write db 4 24 16\nsnapshot create db wednesday")
	s.run("volume", "export", "db@wednesday", s.exportFile("wednesday"), "--since", "tuesday")
	for _, day := range []string{"monday", "tuesday", "wednesday"} {
		r := s.try("volume", "import", s.exportFile(day), day, "--follow-backing")
		wantWords(s.t, r.stderr, "matches the checksum")
		s.wantImages("after an import", family{day: f["db@"+day]})
	}
	damaged := strings.Replace(fileText(s.t, s.exportFile("monday")), "02:00180", "03:00180", 1)
	s.putFile("exports/monday.qcow2", damaged)
	s.fails(exitUsage, "does not match the checksum", "volume", "import", s.exportFile("monday"), "damaged")
}

// The settings, working sets, checksums and aged read cache of each release from 0.6.0 on stay in use.
func TestCompatStoredLevel7(t *testing.T) {
	t.Parallel()
	for _, release := range baseline.FromLevel(7) {
		archive := release.Path("level7.tar.zst")
		if release.Recording() && !t.Run("record", func(t *testing.T) { recordLevel7(t, archive) }) {
			return
		}
		t.Run(string(release)+"/data directory", func(t *testing.T) {
			skipIntermediate(t, release, 7)
			s := unpackLevel7(t, archive)
			s.remove(workingSetFiles)
			s.start()
			s.wantAgedCache()
			s.wantSettings()
			s.wantChecksums()
		})
		t.Run(string(release)+"/rebuild", func(t *testing.T) {
			skipIntermediate(t, release, 7)
			s := unpackLevel7(t, archive)
			s.lose(".")
			s.start().run("recovery", "rebuild")
			s.wantWorkingSet()
			s.wantSettings()
		})
	}
}
