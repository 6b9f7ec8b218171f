package sites

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/diskimage"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/objectstore"
)

// unfinishedState is a state of volume x, or of the site, that can last.
type unfinishedState struct {
	name    string
	options SiteOptions
	prepare func(*unfinishedSite) // runs before the mirror catches up; may be nil
	enter   func(*unfinishedSite) // fails unless the state is reached
	// ways lists, by command, the ways out that its refusals must name. They replace those of siteCommand.
	ways map[string]string
	// keeps says that x has held a whole disk, so that every recovery must bring it back.
	keeps bool
}

var (
	cancelFirst = map[string]string{"handover": "cancel", "handover without the bucket": "switch, cancel"}
	waitFirst   = map[string]string{"handover": "wait"}
	// The bucket cannot tell an unfinished upload of a whole image from one whose last record is lost.
	doubtedUpload = map[string]string{"takeover": "inspect", "rebuild": "inspect", "rebuild from the mirror": "inspect"}
	withoutRecord = map[string]string{"takeover": "inspect", "rebuild": "inspect, restore --all", "rebuild from the mirror": "inspect, restore --all"}
)

var unfinishedStates = []unfinishedState{
	{name: "running import", enter: inPass(true, running)},
	{name: "interrupted import", enter: inPass(true, interrupted)},
	{name: "interrupted first pass", enter: inPass(false, interrupted)},
	{name: "running upload", enter: (*unfinishedSite).beginUpload, ways: doubtedUpload},
	{name: "running update", keeps: true, prepare: (*unfinishedSite).importWhole, enter: inPass(false, running), ways: cancelFirst},
	{name: "interrupted update", keeps: true, prepare: (*unfinishedSite).importWhole, enter: inPass(false, interrupted), ways: cancelFirst},
	{name: "revert", keeps: true, prepare: (*unfinishedSite).importWhole, enter: (*unfinishedSite).beginRevert, ways: waitFirst},
	{name: "flatten", keeps: true, prepare: (*unfinishedSite).cloneV, enter: (*unfinishedSite).beginFlatten},
	{name: "purge", prepare: (*unfinishedSite).cloneV, enter: (*unfinishedSite).beginPurge, ways: waitFirst},
	{name: "deletion", prepare: (*unfinishedSite).importWhole, enter: (*unfinishedSite).beginDeletion, ways: waitFirst},
	{name: "restore", prepare: (*unfinishedSite).importWhole, enter: (*unfinishedSite).interruptRestore, ways: map[string]string{"rebuild": "restore"}},
	{name: "move", options: SiteOptions{Nodes: 3}, enter: (*unfinishedSite).beginMove},
	{name: "upgrade from level 7", options: SiteOptions{Level: 7}, enter: inPass(false, interrupted)},
	{name: "upgrade from level 5", options: SiteOptions{Level: 5}, enter: (*unfinishedSite).beginUpload, ways: withoutRecord},
}

func inPass(plain bool, pause halfway) func(*unfinishedSite) {
	return func(s *unfinishedSite) { s.beginPass(plain, pause) }
}

const imageBytes = 4 << 20

func randomImage(seed byte) []byte {
	disk := make([]byte, imageBytes)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(disk) // it never fails
	return disk
}

// A halfway function is called when half of an image has been read. Its error ends the import.
type halfway func(context.Context) error

func interrupted(context.Context) error {
	time.Sleep(10 * time.Second) // what was sent is uploaded
	return errors.New("the source is gone")
}

func running(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

type pausingDisk struct {
	diskimage.Source
	pause halfway
}

func (d pausingDisk) Next(ctx context.Context, off int64) (diskimage.Chunk, error) {
	if d.pause != nil && off >= d.Size()/2 {
		return diskimage.Chunk{}, d.pause(ctx)
	}
	return d.Source.Next(ctx, off)
}

// sendImage imports x. pause may be nil.
func sendImage(ctx context.Context, c *api.Client, image []byte, plain bool, pause halfway) (api.ImportPass, error) {
	r := api.BeginImport{Source: "disk", SourceBytes: imageBytes, Plain: plain, NewSource: !plain}
	pass, err := c.BeginImport(ctx, "x", r)
	if err == nil {
		disk := diskimage.ReadRaw(bytes.NewReader(image), r.SourceBytes)
		_, err = c.SendPass(ctx, pass, r.CreateVolume, pausingDisk{disk, pause}, nil)
	}
	return pass, err
}

// background runs a command that is to remain unfinished, and gives it time to get stuck.
func (s *unfinishedSite) background(command func(context.Context, *api.Client) error) {
	ctx, cancel := context.WithCancel(s.T.Context())
	s.endCommand = cancel
	c := s.A.Client()
	go func() { _ = command(ctx, c) }() // the state that it leaves is checked instead
	time.Sleep(Either(s.stalled, RecordDelay, 20*time.Second))
}

// stall delays the changes of x in the first bucket, until the test lets them through.
func (s *unfinishedSite) stall(op objectstore.Op) {
	id := s.x().UUID
	s.A.Link(s.Bucket).Intercept(func(is objectstore.Op, key string) error {
		return Either(is == op && strings.Contains(key, id) && !s.released.Load(), ErrSimOutage, nil)
	})
	s.stalled = true
}

func (s *unfinishedSite) x() api.Volume {
	s.T.Helper()
	v, err := s.A.Client().Volume(s.T.Context(), "x")
	NoError(s.T, err)
	return v
}

func (s *unfinishedSite) wantState(reached bool) {
	s.T.Helper()
	if !reached {
		s.T.Fatalf("the state was not reached: %s", Briefly(s.A.Nodes[0].Gateway().Parts.Catalog.State().Volumes))
	}
}

func (s *unfinishedSite) importWhole() {
	NoError(s.T, ErrorOf(sendImage(s.T.Context(), s.A.Client(), randomImage(1), false, nil)))
	s.noteX()
}

func (s *unfinishedSite) cloneV() {
	NoError(s.T, ErrorOf(s.A.Client().CloneVolume(s.T.Context(), "v", api.CloneVolume{Name: "x"})))
	s.noteX()
}

func (s *unfinishedSite) noteX() {
	var err error
	s.sumOfX, err = DiskSum(s.T.Context(), s.active.Client(), "x")
	NoError(s.T, err)
}

func (s *unfinishedSite) beginPass(plain bool, pause halfway) {
	s.background(func(ctx context.Context, c *api.Client) error {
		return ErrorOf(sendImage(ctx, c, randomImage(2), plain, pause))
	})
	x := s.x()
	s.wantState(x.State == "importing" && x.ObjectBytes >= imageBytes/4)
}

// beginUpload sends an image as a whole, which is all that older format levels can do.
func (s *unfinishedSite) beginUpload() {
	s.background(func(ctx context.Context, c *api.Client) error {
		rest, w := io.Pipe()
		context.AfterFunc(ctx, func() { _ = w.CloseWithError(ctx.Err()) })
		body := io.MultiReader(bytes.NewReader(randomImage(2)), rest)
		return ErrorOf(c.ImportImage(ctx, api.ImportImage{Volume: api.CreateVolume{Name: "x"}, Format: diskimage.Raw, Length: 2 * imageBytes}, body))
	})
	x := s.x()
	s.wantState(x.State == "importing" && x.ObjectBytes > 0)
}

// beginRevert overwrites x with the data that it has, so that it is the same before and after.
func (s *unfinishedSite) beginRevert() {
	owner, x := Served(s.T, "x", gatewaysOf(s.A)...)
	WriteBlocks(s.T, x.Medium(), 0, randomImage(1)[:8192])
	NoError(s.T, ErrorOf(s.A.Client().WaitMirror(s.T.Context(), "far", api.WaitMirror{})))
	to := s.x().Import.Snapshot
	s.stall(objectstore.OpPut)
	s.background(func(ctx context.Context, c *api.Client) error {
		return ErrorOf(c.RevertVolume(ctx, "x", api.RevertVolume{Snapshot: to}))
	})
	s.wantState(new(owner.Parts.Catalog.State()).Volume("x").Reverting)
}

func (s *unfinishedSite) beginFlatten() {
	s.stall(objectstore.OpPut)
	s.background(func(ctx context.Context, c *api.Client) error { return ErrorOf(c.FlattenVolume(ctx, "x")) })
	x := s.x()
	s.wantState(x.Origin != nil && x.Watermarks.Object.LSN < x.Watermarks.Acked.LSN)
}

func (s *unfinishedSite) beginPurge() {
	s.stall(objectstore.OpDelete)
	s.background(func(ctx context.Context, c *api.Client) error {
		return c.DeleteVolume(ctx, "x", api.DeleteVolume{Purge: true})
	})
	s.wantState(s.x().State == "deleting")
}

func (s *unfinishedSite) beginDeletion() {
	s.stall(objectstore.OpPut)
	_, x := Served(s.T, "x", gatewaysOf(s.A)...)
	WriteBlocks(s.T, x.Medium(), 0, randomImage(1)[:8192])
	s.background(func(ctx context.Context, c *api.Client) error { return c.DeleteVolume(ctx, "x", api.DeleteVolume{}) })
	s.wantState(s.x().State == "deleting")
}

// interruptRestore leaves x fenced in the bucket, and not listed.
func (s *unfinishedSite) interruptRestore() {
	ctx, id, link := s.T.Context(), s.x().UUID, s.A.Link(s.Bucket)
	NoError(s.T, s.A.Client().DeleteVolume(ctx, "x", api.DeleteVolume{}))
	link.Intercept(func(op objectstore.Op, key string) error {
		return Either(op == objectstore.OpPut && strings.Contains(key, "/disk/"), ErrSimOutage, nil)
	})
	_, err := s.A.Client().RestoreVolume(ctx, api.RestoreVolume{From: s.Bucket.URL, Volume: id})
	link.Heal()
	s.wantState(err != nil && strings.Contains(err.Error(), "already fenced"))
	time.Sleep(20 * time.Second)
}

// beginMove sends v to a node that has just crashed, and stays down.
func (s *unfinishedSite) beginMove() {
	owner, _ := s.A.OwnerAndOther("v")
	target := Either(owner == s.A.Nodes[2], s.A.Nodes[1], s.A.Nodes[2])
	target.Crash()
	s.A.Nodes = Those(s.A.Nodes, (*SimNode).Running)
	s.background(func(ctx context.Context, c *api.Client) error {
		return c.MoveVolume(ctx, "v", api.MoveVolume{Node: target.Name})
	})
	v := owner.DescribeVolume("v")
	s.wantState(v.PreferredOwner != "" && v.PreferredOwner != v.Owner)
}
