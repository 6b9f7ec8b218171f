package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/cmd/isergate/internal/baseline"
	"github.com/isergate/isergate/gateway/api"
)

// A level 6 fixture is a single node that was killed with an unfinished import. The archive has:
//
//	data     the data directory, where only a cached segment has the data of volume "cached"
//	bucket   the bucket, with the site's record and the digests of volume "moved"
//	exports  a full and an incremental export of volume "db"
//	facts    a level6Facts
const level6Settings = `
cache: {journal: 128MiB, segment: 32MiB, arena: 64MiB, map_memory: 32MiB, read_cache: 256MiB,
  read_cache_memory: 16MiB}
`

const level6Uploaded = `
	volume create cached --size 1MiB
	write cached 1 0 128
	volume create db --size 1MiB --encrypt
	write db 2 0 96
	snapshot create db monday --wait
	write db 3 60 8
	write db 0 16 16
	snapshot create db tuesday --wait
	host add kvm1 ` + host + `
	token create freezer --role snapshotter --prefix db
	token create driver --role operator --prefix k- --max-volumes 7 --max-hosts 3`

// level6Facts is what the release reported about the site.
type level6Facts struct {
	Key        string // the master key
	Attachment api.Attachment
}

type level6Site struct {
	*gatewayProcess
	level6Facts
	t *testing.T
}

func newLevel6Site(t *testing.T) *level6Site {
	g := newGatewayOn(t, fixtureBucket, level6Settings, "--name", "a")
	g.within = []string{"env", "-C", g.dir}
	return &level6Site{gatewayProcess: g, t: t}
}

func (s *level6Site) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// movedDisk returns the source of volume "moved" in its first or second pass. Its first 12 MiB stay
// the same, which is more than a gateway reads to replace lost digests. The next 8 MiB and the last
// one change.
func movedDisk(pass byte) []byte {
	disk := make([]byte, 70<<20)
	fill := func(fromMiB, toMiB int, version byte) {
		for i := fromMiB; i < toMiB; i++ {
			copy(disk[i<<20:], bytes.Repeat([]byte{version, byte(i)}, 1<<19))
		}
	}
	fill(0, 12, 1)
	fill(12, 20, pass)
	fill(69, 70, pass)
	return disk
}

// importPass sends a disk through a pipe, whose name does not depend on the machine.
func (s *level6Site) importPass(disk []byte, flags ...string) (string, error) {
	args := append([]string{"volume", "import", "-", "moved", "--update", "--format", "raw", "--api", s.api()}, flags...)
	cmd := exec.CommandContext(s.t.Context(), s.program, args...)
	cmd.Stdin = bytes.NewReader(disk)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (s *level6Site) cachedSegments(pattern string) []string {
	files, err := filepath.Glob(filepath.Join(s.data(), "journal", "cached-"+pattern))
	s.check(err)
	return files
}

func (s *level6Site) exportFile(day string) string {
	return filepath.Join(s.dir, "exports", day+".qcow2")
}

func recordLevel6(t *testing.T, archive string) {
	s := newLevel6Site(t)
	s.Key, _ = newMasterKey(t)
	family{}.build(s.useKeys(s.Key).start(), level6Uploaded)
	s.json(&s.Attachment, "volume", "attach", "db", "kvm1")
	s.check(os.Mkdir(s.dir+"/exports", 0o700))
	s.run("volume", "export", "db@monday", s.exportFile("monday"), "--format", "qcow2")
	s.run("volume", "export", "db@tuesday", s.exportFile("tuesday"), "--since", "monday")

	if out, err := s.importPass(movedDisk(1), "--encrypt"); err != nil {
		t.Fatal(err, out)
	}
	if out, _ := s.importPass(movedDisk(2)[:68<<20]); !strings.Contains(out, "repeat the command") {
		t.Fatal("the second pass was not interrupted:", out)
	}

	// The journal hands its first segment to the cache when it needs the slot again.
	s.run("volume", "create", "filler", "--size", "1MiB", "--target", target)
	s.run("acl", "add", target, hypervisor)
	l, filler := s.openLUN(target, 0, ""), bytes.Repeat([]byte{7}, 1<<20)
	for i := 0; len(s.cachedSegments("*-0000000000000001")) == 0; i++ {
		if i == 256 {
			t.Fatal("the cache has not taken the first segment")
		}
		s.check(l.Write(t.Context(), 0, filler, false))
	}
	l.Session().Kill()
	s.run("drain")
	time.Sleep(15 * time.Second) // the site's record and the cache's index are stored periodically
	s.kill()

	s.lose("last-path") // a path on the recording machine
	for _, name := range []string{"log", "keys", "isergate.yaml", "bucket/objects/reserve"} {
		s.check(os.RemoveAll(filepath.Join(s.dir, name)))
	}
	facts, err := json.Marshal(s.level6Facts)
	s.check(err)
	s.putFile("facts", string(facts))
	s.check(baseline.Pack(archive, s.dir))

	// Without these files, the checks that are meant to depend on them must fail.
	s = unpackLevel6(t, archive)
	digests, err := filepath.Glob(s.dir + "/bucket/objects/volumes/*/import")
	s.check(err)
	for _, path := range append(s.cachedSegments("*"), digests...) {
		s.check(os.RemoveAll(path))
	}
	s.start()
	if s.readFromCache() == nil {
		t.Error("the fixture does not need its cached segments")
	}
	if s.continueImport() == nil {
		t.Error("the fixture does not need its digests")
	}
}

func unpackLevel6(t *testing.T, archive string) *level6Site {
	s := newLevel6Site(t)
	s.check(baseline.Unpack(archive, s.dir))
	s.check(json.Unmarshal([]byte(fileText(t, s.dir+"/facts")), &s.level6Facts))
	s.useKeys(s.Key)
	return s
}

// readFromCache checks volume "cached" as a host, and returns an error if that needed the bucket.
func (s *level6Site) readFromCache() error {
	s.run("lun", "map", target, "cached")
	l, got := s.openLUN(target, 1, ""), make([]byte, familySize)
	defer l.Session().Kill()
	s.check(l.Read(s.t.Context(), 0, got))
	if !bytes.Equal(got, family{}.build(nil, level6Uploaded).image("cached")) {
		s.t.Error("volume cached differs")
	}
	if c := s.show("cached").Cache; c.HitBytes < 128<<10 || c.MissBytes != 0 {
		return fmt.Errorf("the stored segment did not serve the read: %+v", c)
	}
	return nil
}

// continueImport finishes the second pass, and returns an error if that sent anything again.
func (s *level6Site) continueImport() error {
	s.awaitState("moved", "importing")
	s.fails(exitFailed, "cancel", "volume", "export", "moved", "-")
	disk := movedDisk(2)
	out, err := s.importPass(disk)
	if err != nil {
		s.t.Fatal(err, out)
	}
	s.wantMoved(disk)
	if !strings.Contains(out, "sent 1 MiB") {
		return fmt.Errorf("the pass should send only the last MiB: %s", out)
	}
	return nil
}

func (s *level6Site) wantMoved(disk []byte) {
	s.t.Helper()
	if status, image := s.callAPI("GET", "/v1/volumes/moved/image", ""); image != string(disk) {
		s.t.Errorf("volume moved differs: %d %.200q", status, image)
	}
}

// wantAccess checks the host's name and secret, and the tokens.
func (s *level6Site) wantAccess() {
	var a api.Attachment
	s.json(&a, "volume", "attach", "db", "kvm1")
	if want := s.Attachment; a.CHAP == nil || !reflect.DeepEqual(a.CHAP, want.CHAP) || a.Target != want.Target || a.NAA != want.NAA {
		s.t.Errorf("the attachment is %+v, want %+v", a, want)
	}
	_, tokens := s.callAPI("GET", "/v1/tokens", "")
	wantWords(s.t, strings.ReplaceAll(tokens, " ", ""), "snapshotter", `"max_volumes":7`, `"max_hosts":3`)
}

// extendChain adds an export to the stored ones, and imports each. The export finds its backing file
// by the origin that the release recorded there.
func (s *level6Site) extendChain(f family) {
	s.run("volume", "detach", "db", "kvm1")
	f = f.build(s.gatewayProcess, "write db 4 24 16\nsnapshot create db wednesday")
	s.run("volume", "export", "db@wednesday", s.exportFile("wednesday"), "--since", "tuesday")
	for _, day := range []string{"monday", "tuesday", "wednesday"} {
		s.run("volume", "import", s.exportFile(day), day, "--follow-backing")
		s.wantImages("after an import", family{day: f["db@"+day]})
	}
}

// The cached segments, site record, import and exports of each release from 0.5.0 on remain usable.
func TestCompatStoredLevel6(t *testing.T) {
	t.Parallel()
	uploaded := family{}.build(nil, level6Uploaded)
	for _, release := range baseline.FromLevel(6) {
		archive := release.Path("level6.tar.zst")
		if release.Recording() && !t.Run("record", func(t *testing.T) { recordLevel6(t, archive) }) {
			return
		}
		t.Run(string(release)+"/data directory", func(t *testing.T) {
			skipIntermediate(t, release, 6)
			s := unpackLevel6(t, archive)
			s.start()
			s.check(s.readFromCache())
			s.wantImages("after the start", uploaded)
			s.wantAccess()
			s.check(s.continueImport())
			s.extendChain(uploaded)
		})
		t.Run(string(release)+"/rebuild", func(t *testing.T) {
			skipIntermediate(t, release, 6)
			s := unpackLevel6(t, archive)
			s.lose(".")
			s.start().run("recovery", "rebuild")
			s.wantImages("after the rebuild", uploaded)
			s.wantAccess()
			s.awaitState("moved", "importing")
			s.run("volume", "cancel-import", "moved")
			s.wantMoved(movedDisk(1))
		})
	}
}
