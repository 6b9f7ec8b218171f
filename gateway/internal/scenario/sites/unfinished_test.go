package sites

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/diskimage"
	"github.com/isergate/isergate/gateway/internal/seam"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// unfinishedSite is site a with the mirror "far". Its volume v holds 'a'.
type unfinishedSite struct {
	*SitePair
	far *SimBucket

	stalled    bool        // the first bucket delays the requests for x
	endCommand func()      // ends the unfinished command, as its operator would at last
	released   atomic.Bool // ends a stall
	sumOfX     [sha256.Size]byte

	active    *WorldSite // serves the volumes after the command
	home      *SimBucket // holds them
	lost      bool       // the first bucket
	followed  []string   // the ways out that refusals have named
	postponed []string   // advice to follow after the command
}

// siteCommand is a command on the whole site, with the disaster that calls for it.
type siteCommand struct {
	name             string
	standby, cluster bool
	ways             string                // the ways out that it needs in any state
	before           func(*unfinishedSite) // may be nil
	run              func(*unfinishedSite, context.Context) (warnings []string, _ error)
}

var siteCommands = []siteCommand{
	{name: "switch", before: (*unfinishedSite).loseBucket, run: (*unfinishedSite).switchToMirror},
	{name: "repoint", before: (*unfinishedSite).keepCopy, run: (*unfinishedSite).repoint},
	{name: "handover", standby: true, run: (*unfinishedSite).handOver},
	{name: "handover without the bucket", standby: true, ways: "switch", before: (*unfinishedSite).loseBucket, run: (*unfinishedSite).handOver},
	{name: "takeover", standby: true, before: (*unfinishedSite).loseEverything, run: (*unfinishedSite).takeOver},
	{name: "rebuild", before: (*unfinishedSite).loseSite, run: (*unfinishedSite).rebuild},
	{name: "rebuild from the mirror", before: (*unfinishedSite).loseEverything, run: (*unfinishedSite).rebuild},
	{name: "cluster recover", cluster: true, before: (*unfinishedSite).repointAndLoseQuorum, run: (*unfinishedSite).recoverCluster},
}

// Each command works in each state, or names a way out, which the test follows. It also follows the
// advice of each warning. After that no data may be lost, and nothing may be left over.
func TestNothingUnfinishedBlocksARecovery(t *testing.T) {
	KeepFilesInMemory(t)
	for _, state := range unfinishedStates {
		for _, command := range siteCommands {
			o := state.options
			o.Keys, o.Nodes = SharedKey.Keys, Either(command.cluster, 3, o.Nodes)
			t.Run(state.name+"/"+command.name, func(t *testing.T) {
				RunLoneSite(t, o, func(t *testing.T, p *SitePair) {
					s := newUnfinishedSite(p, state, command.standby)
					if command.before != nil {
						command.before(s)
					}
					s.followAdvice(s.insist(command.run))
					if got, want := strings.Join(s.followed, ", "), cmp.Or(state.ways[command.name], command.ways); got != want {
						t.Errorf("the ways out were %q, want %q", got, want)
					}
					s.wantRecovered(state.keeps)
				})
			})
		}
	}
}

func newUnfinishedSite(p *SitePair, state unfinishedState, standby bool) *unfinishedSite {
	s := &unfinishedSite{SitePair: p, active: p.A, home: p.Bucket, endCommand: func() {}}
	if state.prepare != nil {
		state.prepare(s)
	}
	s.far = p.AddCurrentMirror("far")
	if standby {
		NoError(p.T, ErrorOf(p.A.Client().PublishSite(p.T.Context(), api.PublishSite{})))
		NoError(p.T, ErrorOf(p.B.Client().FollowSite(p.T.Context(), api.FollowSite{URL: s.far.URL})))
	}
	state.enter(s)
	return s
}

func (s *unfinishedSite) loseBucket() {
	s.A.Link(s.Bucket).Cut("")
	s.B.Link(s.Bucket).Cut("")
	s.lost, s.home = true, s.far
}

// loseSite first checks the bucket that the recovery will use.
func (s *unfinishedSite) loseSite() {
	s.inspect()
	s.A.Crash()
}

func (s *unfinishedSite) loseEverything() {
	s.loseBucket()
	s.loseSite()
}

// keepCopy turns the mirror into a copy of the bucket.
func (s *unfinishedSite) keepCopy() {
	NoError(s.T, s.A.Client().RemoveMirror(s.T.Context(), "far"))
	s.home = s.far
}

// repointAndLoseQuorum leaves in the lost bucket whatever a move does not take along.
func (s *unfinishedSite) repointAndLoseQuorum() {
	s.loseBucket()
	for _, text := range s.insist((*unfinishedSite).repoint) {
		if _, purge, found := strings.Cut(text, "once the volume is deleted"); found {
			s.postponed = append(s.postponed, purge)
		}
	}
	NoError(s.T, ErrorOf(s.A.Client().WaitVolume(s.T.Context(), "v", api.WaitVolume{Level: "object"})))
	survivor, _ := s.A.OwnerAndOther("v")
	s.A.Crash()
	_ = survivor.Stop() // waits for the crashed process
	s.A.Nodes = []*SimNode{survivor}
}

func (s *unfinishedSite) switchToMirror(ctx context.Context) ([]string, error) {
	out, err := s.A.Client().SwitchToMirror(ctx, "far", api.SwitchToMirror{})
	return out.Warnings, err
}

func (s *unfinishedSite) repoint(ctx context.Context) ([]string, error) {
	out, err := s.A.Client().RepointBucket(ctx, api.RepointBucket{From: s.Bucket.URL, To: s.far.URL})
	return out.Warnings, err
}

func (s *unfinishedSite) handOver(ctx context.Context) ([]string, error) {
	switched := s.A.Nodes[0].Gateway().Parts.Catalog.State().Mirrors[0].Switched
	out, err := s.A.Client().HandOverSite(ctx, api.HandOverSite{To: Either(switched, "", "far"), Force: true, TimeoutSeconds: 60})
	if err != nil {
		return nil, err
	}
	s.followAdvice(out.Warnings) // at the former site
	promoted := s.Promote(s.B, api.PromoteSite{})
	if !promoted.Lossless {
		s.T.Errorf("after the handover: %+v", promoted)
	}
	s.active, s.home = s.B, s.far
	return promoted.Warnings, nil
}

func (s *unfinishedSite) takeOver(ctx context.Context) ([]string, error) {
	s.active = s.B
	return promotionResult(s.B.Client().PromoteSite(ctx, api.PromoteSite{Force: true}))
}

func (s *unfinishedSite) rebuild(ctx context.Context) ([]string, error) {
	if o := s.B.Options; s.active == s.A && (s.lost || o.Level != 0) {
		o.Bucket, o.Level = s.home, 0
		s.B = s.NewSite("c", o)
	}
	if s.active = s.B; slices.Contains(s.followed, "restore --all") {
		return nil, nil
	}
	return promotionResult(s.B.Client().PromoteSite(ctx, api.PromoteSite{Rebuild: &api.RebuildSite{Standalone: true}, Force: s.lost}))
}

func promotionResult(out api.Promoted, err error) ([]string, error) {
	if err == nil && out.Failed > 0 {
		err = fmt.Errorf("%+v", out)
	}
	return out.Warnings, err
}

func (s *unfinishedSite) recoverCluster(ctx context.Context) (warnings []string, _ error) {
	n := s.A.Nodes[0]
	out, err := seam.Recover(ctx, seam.Machine{
		Engine: func(o *cache.Options) { o.FS, o.HomeStore = n.Disk, n.Maps },
		OpenBucket: func(_ context.Context, url string, _ objectstore.Options) (objectstore.Bucket, error) {
			return borrowed(s.far), Either(url == s.far.URL, nil, ErrSimOutage)
		},
	}, gateway.Options{Config: n.Cfg, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return nil, err
	}
	for _, v := range out.(gateway.Recovery).Volumes {
		warnings = append(warnings, v.Waits)
	}
	NoError(s.T, n.Start())
	time.Sleep(30 * time.Second)
	return append(warnings, s.postponed...), nil
}

// borrowedBucket is a simulated bucket for a command that runs without a gateway.
type borrowedBucket struct {
	objectstore.Bucket
	url string
}

func borrowed(b *SimBucket) objectstore.Bucket { return borrowedBucket{b.Raw(), b.URL} }

func (b borrowedBucket) URL() string { return b.url }

func (borrowedBucket) Close() error { return nil }

// inspect demands what "bucket inspect --verify" and "recovery drill" need to pass. Only its own
// site can tell an upload that is running from one whose end the bucket has lost.
func (s *unfinishedSite) inspect() {
	all, err := gateway.InspectBucket(s.T.Context(), s.home.AsDirectory(s.T), true, new(gateway.ReadSoFar))
	NoError(s.T, err)
	for _, v := range all {
		if v.Error != "" || len(v.Damaged) > 0 {
			s.T.Errorf("the inspection finds damage: %+v", v)
		} else if len(v.Obstacles) > 0 && !v.Importing {
			s.followed = append(s.followed, "inspect")
		}
	}
	if s.A.Options.Level == 5 { // it keeps no record
		return
	}
	drill := s.DrillBucket(borrowed(s.home))
	if way := s.follow(strings.Join(drill.Obstacles, "")); way != "" {
		time.Sleep(RecordDelay)
		s.followed, drill = append(s.followed, way), s.DrillBucket(borrowed(s.home))
	}
	if len(drill.Obstacles) > 0 {
		s.T.Errorf("the drill fails: %q", drill.Obstacles)
	}
}

// insist repeats a command, and follows the way out that each refusal names.
func (s *unfinishedSite) insist(run func(*unfinishedSite, context.Context) ([]string, error)) (warnings []string) {
	s.T.Helper()
	for range 4 {
		ctx, cancel := context.WithTimeout(s.T.Context(), 10*time.Minute)
		warnings, err := run(s, ctx)
		if cancel(); err == nil {
			return warnings
		}
		s.T.Logf("refused: %v", err)
		way := ""
		if endsByItself := s.stalled && !s.lost; !endsByItself {
			way = s.follow(err.Error())
		}
		if way == "" && !asksToWait.MatchString(err.Error()) {
			s.T.Fatalf("the refusal names no way out: %v", err)
		} else if way == "" {
			s.released.Store(true)
			time.Sleep(time.Minute)
		}
		s.followed = append(s.followed, cmp.Or(way, "wait"))
	}
	s.T.Fatalf("the ways out lead nowhere: %q", s.followed)
	return nil
}

func (s *unfinishedSite) followAdvice(warnings []string) {
	s.T.Helper()
	for _, text := range warnings {
		for _, command := range namedCommand.FindAllStringSubmatch(text, -1) {
			s.T.Logf("followed %q of the warning: %s", s.execute(command, text), text)
		}
	}
}

var asksToWait = regexp.MustCompile(`retry when that has finished|wait for that|uploads did not finish`)

var namedCommand = regexp.MustCompile(`isergate (volume delete \S+?|volume import --cancel \w+|mirror switch \w+|bucket purge \S+ \S+ --force|volume restore --all|volume restore --from \S+ --volume [\w-]+)( --lost)?(?:"|$)`)

// follow runs the command that a message names, and returns its kind. Of several it takes the last,
// which is the one for the worst case.
func (s *unfinishedSite) follow(message string) (way string) {
	s.T.Helper()
	found := namedCommand.FindAllStringSubmatch(message, -1)
	if len(found) == 0 {
		return ""
	}
	return s.execute(found[len(found)-1], message)
}

// execute runs a match of namedCommand.
func (s *unfinishedSite) execute(match []string, message string) (way string) {
	s.T.Helper()
	ctx, c := s.T.Context(), s.active.Client()
	var err error
	switch words := strings.Fields(match[1]); {
	case words[1] == "delete":
		way, err = "delete"+match[2], c.DeleteVolume(ctx, words[2], api.DeleteVolume{Lost: match[2] != ""})
	case words[1] == "import":
		way, err = "cancel", ErrorOf(c.CancelImport(ctx, words[3]))
	case words[1] == "switch":
		s.followAdvice(s.insist((*unfinishedSite).switchToMirror))
		time.Sleep(time.Minute) // what has waited for the bucket ends
		way = "switch"
	case words[1] == "purge":
		s.wantHome(words[2])
		way, err = "purge", ErrorOf(volumelog.PurgeDeleted(ctx, s.home.Raw(), uuid.MustParse(words[3]), true))
	case words[2] == "--all":
		way, err = "restore --all", s.restoreAll(ctx, c)
	default:
		s.wantHome(words[3])
		way, err = "restore", ErrorOf(c.RestoreVolume(ctx, api.RestoreVolume{From: s.home.URL, Volume: words[5]}))
	}
	if err != nil {
		s.T.Fatalf("%s fails: %v\nit was named by: %s", way, err, message)
	}
	return way
}

func (s *unfinishedSite) wantHome(quoted string) {
	if strings.Trim(quoted, `'"`) != s.home.URL {
		s.T.Fatalf("a message names %s instead of %s", quoted, s.home.URL)
	}
}

// restoreAll skips an unfinished import, as the command does, and then deletes it.
func (s *unfinishedSite) restoreAll(ctx context.Context, c *api.Client) error {
	all, err := c.Restorable(ctx, s.home.URL)
	for _, r := range all {
		r.Force = true
		failed := ErrorOf(c.RestoreVolume(ctx, r))
		if api.ReasonOf(failed) == api.ReasonImportUnfinished && s.follow(failed.Error()) == "purge" {
			continue
		}
		err = errors.Join(err, failed)
	}
	return err
}

func (s *unfinishedSite) wantRecovered(keepsX bool) {
	t, ctx, c := s.T, s.T.Context(), s.active.Client()
	t.Helper()
	s.endCommand()
	s.released.Store(true)
	time.Sleep(time.Minute)
	n, v := Served(t, "v", gatewaysOf(s.active)...)
	if got := ReadBlocks(t, v.Medium(), 0, 2); string(got) != strings.Repeat("a", 8192) {
		t.Errorf("v holds %.8q", got)
	}
	NoError(t, ErrorOf(c.ChangeVolume(ctx, "v", api.ChangeVolume{Ack: new("local"), Flush: new("local")}))) // a cluster may have shrunk
	_ = v.Medium().Flush(ctx)                                                                               // the first one after "cluster recover" fails
	WriteLetter(t, v, 'b')
	NoError(t, ErrorOf(c.WaitVolume(ctx, "v", api.WaitVolume{Level: "object", TimeoutSeconds: 60})))
	if keepsX {
		sum, err := DiskSum(ctx, c, "x")
		if err != nil && s.follow(err.Error()) == "cancel" {
			sum, err = DiskSum(ctx, c, "x")
		}
		if err != nil || sum != s.sumOfX {
			t.Errorf("x has changed, or cannot be read: %v", err)
		}
	}
	state := n.Parts.Catalog.State()
	for _, entry := range state.Volumes {
		if entry.InFirstImport() || entry.Deleting != nil || entry.Rollback != uuid.Nil || entry.Bucket != s.home.URL {
			t.Errorf("no message has named %+v", entry)
		}
	}
	stored, err := volumelog.List(ctx, s.home.Raw(), false)
	NoError(t, err)
	for _, x := range stored {
		if len(x.Obstacles) > 0 {
			t.Errorf("no message has named the objects of %s: %v", x.Name, x.Obstacles)
		}
	}
}

func gatewaysOf(site *WorldSite) (all []*Node) {
	for _, n := range site.Nodes {
		all = append(all, n.Gateway())
	}
	return all
}

func runInterruptedImport(t *testing.T, nodes int, test func(*unfinishedSite)) {
	RunLoneSite(t, SiteOptions{Keys: SharedKey.Keys, Nodes: nodes}, func(_ *testing.T, p *SitePair) {
		test(newUnfinishedSite(p, unfinishedState{enter: inPass(true, interrupted)}, false))
	})
}

// resumeImport finishes the import of x at the active site, with another image.
func (s *unfinishedSite) resumeImport() {
	s.T.Helper()
	ctx, c := s.T.Context(), s.active.Client()
	if pass, err := sendImage(ctx, c, randomImage(3), true, nil); err != nil || !pass.Resumed {
		s.T.Fatalf("the import does not resume: %+v, %v", pass, err)
	}
	var got strings.Builder
	NoError(s.T, c.ExportImage(ctx, "x", func(d diskimage.Source) error { return diskimage.WriteRaw(ctx, &got, d) }))
	if got.String() != string(randomImage(3)) {
		s.T.Fatal("x differs from its image")
	}
	s.noteX()
}

func TestRebuildTakesAnInterruptedImportOver(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		runInterruptedImport(t, 1, func(s *unfinishedSite) {
			t, ctx, id, o := s.T, s.T.Context(), s.x().UUID, s.A.Options
			s.A.Crash()
			o.Nodes = nodes
			s.B = s.NewSite("c", o)
			WantText(t, s.insist((*unfinishedSite).rebuild), "the import of volume x was unfinished")
			s.B.Crash()
			NoError(t, s.B.Start())
			ProblemBecomes(t, s.B.Nodes[0].Gateway(), string(api.ProblemImportInterrupted), true)
			other := s.NewSite("d", s.A.Options).Client()
			restore := api.RestoreVolume{From: s.Bucket.URL, Volume: id}
			MustFailBecause(t, ErrorOf(other.RestoreVolume(ctx, restore)), api.ReasonImportUnfinished, "")
			s.resumeImport()
			s.wantRecovered(true)
			NoError(t, ErrorOf(other.RestoreVolume(ctx, restore)))
		})
	}
}

// Another site shares the bucket, and its import is none of the rebuild's business.
func TestRebuildSparesAnotherSitesImport(t *testing.T) {
	RunLoneSite(t, SharedKey, func(t *testing.T, p *SitePair) {
		lost := p.A
		p.A = p.NewSite("c", p.B.Options)
		s := &unfinishedSite{SitePair: p, active: p.A, home: p.Bucket}
		s.beginPass(true, interrupted)
		lost.Crash()
		out, err := p.Rebuild(p.B, api.RebuildSite{}, false)
		NoError(t, err)
		WantText(t, out.Warnings, `volume "x" has an unfinished import`)
		s.resumeImport()
	})
}

func TestImportThatAMoveHasLeftResumesAndFollows(t *testing.T) {
	runInterruptedImport(t, 3, func(s *unfinishedSite) {
		s.keepCopy()
		for range 2 {
			WantText(s.T, s.insist((*unfinishedSite).repoint), "volume x stays in the old bucket")
		}
		time.Sleep(2 * RecordDelay)
		WantRefusal(s.T, ErrorOf(s.Rebuild(s.B, api.RebuildSite{Standalone: true}, false)), "the site has moved its volumes")
		s.resumeImport()
		s.insist((*unfinishedSite).repoint)
		s.wantRecovered(true)
	})
}

func TestSwitchAbandonsAnImportOnlyWithItsBucket(t *testing.T) {
	runInterruptedImport(t, 3, func(s *unfinishedSite) {
		s.home = s.far
		WantText(s.T, s.insist((*unfinishedSite).switchToMirror), "volume x stays in the old bucket")
		s.loseBucket()
		err := s.A.Client().DeleteVolume(s.T.Context(), "x", api.DeleteVolume{})
		WantCode(s.T, err, api.CodeUnavailable, "isergate volume delete x --lost")
		warnings := s.insist((*unfinishedSite).switchToMirror)
		WantText(s.T, warnings, "import of volume x was abandoned")
		s.followAdvice(warnings)
		s.wantRecovered(false)
	})
}
