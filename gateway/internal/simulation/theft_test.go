package simulation

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/importpass"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/gateway/units"
)

const (
	// One seed in theftEvery ends with a stolen token instead of the loss of all sites.
	theftEvery, theftSeed = 7, 5

	theftDelay  = 2 * time.Hour // deletion_delay, and the window of every volume's history
	theftCalls  = 80
	thiefTarget = "iqn.2026-01.test:thief"

	agedSchedule = "aged"
)

// theft gives an admin token to a caller who wants to destroy a site's data.
type theft struct {
	*simulation
	site   *modelSite
	node   *SimNode // whose socket the administrator uses; it stays a member
	token  string
	before time.Time
	disks  []KeptDisk
	struck []string // the harmful routes that have succeeded
	late   bool     // a deletion without a purge leaves nothing to attack, so it comes last

	schedules []api.Schedule // of the seed; they go on, and their snapshots may expire during the theft
}

// stealToken sets deletion_delay at the active site with the most volumes, and sends random harmful
// requests to all its routes. The socket must then bring back everything. It reports whether there
// was such a site.
func (s *simulation) stealToken() bool {
	active := Those(s.sites, func(site *modelSite) bool {
		role := site.state.Standby.Role
		return len(site.copies) > 0 && len(site.drained) == 0 && (role == "" || role == "publishing")
	})
	if len(active) == 0 {
		return false
	}
	t := &theft{simulation: s, site: slices.MaxFunc(active, func(a, b *modelSite) int { return len(a.copies) - len(b.copies) })}
	t.node = t.site.Nodes[0]
	t.prepare()
	if len(t.disks) == 0 {
		return true
	}
	guards := t.standingGuards()
	t.rotate()
	t.hush()
	t.provoke()
	for i := range theftCalls {
		t.late = i > theftCalls*3/4
		t.strike()
		time.Sleep(oneOf[time.Duration](s, 0, 0, 100, 3000) * time.Millisecond)
	}
	time.Sleep(2*longestDelay + time.Minute) // for schedules, collection and purges
	t.hush()
	t.checkAnnounced(guards)
	t.bringBack()
	s.counts["check: a stolen token destroys nothing"]++
	return true
}

// must retries a command of the administrator.
func (t *theft) must(what string, call func(context.Context, *api.Client) error) {
	if err := RetrySimulated(func() error { return t.try(call) }); err != nil {
		t.failf("%s: %v", what, err)
	}
}

func (t *theft) try(call func(context.Context, *api.Client) error) error {
	ctx, cancel := context.WithTimeout(t.t.Context(), CommandTimeout)
	defer cancel()
	return call(ctx, t.node.Client)
}

func (t *theft) prepare() {
	t.tracef("%s: a token is stolen", t.site.Name)
	sound := Those(t.site.copies, func(c *modelCopy) bool {
		return !c.mayFail() && !c.leaving && !c.mayPurge() && !c.bucket.rolledBack && c.listed.State == "available"
	})
	for _, other := range except(t.sites, t.site) {
		t.destroy(other)
	}
	NoError(t.t, t.site.WorldSite.Stop())
	NoError(t.t, t.site.WorldSite.Start())
	t.must("the preparation", func(ctx context.Context, c *api.Client) error {
		var err error
		if t.schedules, err = c.Schedules(ctx); err != nil {
			return err
		}
		return ErrorOf(c.FinalizeUpgrade(ctx))
	})
	t.must("config set", func(ctx context.Context, c *api.Client) error {
		return ErrorOf(c.ChangeSettings(ctx, Setting("deletion_delay="+units.FormatDuration(theftDelay))))
	})
	t.must("createToken", func(ctx context.Context, c *api.Client) error {
		token, err := c.CreateAccessToken(ctx, api.CreateAccessToken{Name: t.newName("thief"), Role: api.RoleAdmin})
		t.token = token.Secret
		return err
	})
	time.Sleep(20 * time.Second)
	for _, c := range sound {
		if err := t.try(func(ctx context.Context, client *api.Client) error { return t.record(ctx, client, c.id, t.chance(0.3)) }); err != nil {
			t.tracef("%s is left out: %v", c, err) // the other sites may have taken it over
		}
	}
	if err := t.try(t.age); err != nil {
		t.tracef("the site is not aged: %v", err) // its bucket may be damaged
	}
	time.Sleep(10 * time.Second)
	t.before = time.Now()
	time.Sleep(10 * time.Second)
}

// age adds what a site has after months, and a seed seldom: a group schedule that has all its
// snapshots, and a deleted volume that only a retained snapshot keeps.
func (t *theft) age(ctx context.Context, c *api.Client) error {
	live := Those(t.disks, func(d KeptDisk) bool { return d.Volume.Trash == nil })
	if len(live) == 0 {
		return errors.New("it has no volume to clone")
	}
	var ids []string
	for range 3 {
		v, err := c.CloneVolume(ctx, oneOf(t.simulation, live...).Volume.UUID, api.CloneVolume{Name: t.newName("aged"), Ack: "local", Flush: "local"})
		if err != nil {
			return err
		}
		ids = append(ids, v.UUID)
	}
	const day = 24 * 60 * 60 // its period begins now, and outlasts the theft
	daily := api.ScheduleSpec{Name: agedSchedule, Volumes: ids[1:], EverySeconds: day, OffsetSeconds: float64(time.Now().Unix() % day), Keep: 1}
	_, err := c.CreateSchedule(ctx, api.CreateSchedule{ScheduleSpec: daily})
	time.Sleep(5 * time.Second)
	for i := 0; err == nil && i < len(ids); i++ {
		err = t.record(ctx, c, ids[i], i == 0)
	}
	if err != nil {
		return err
	}
	t.counts["thefts at an aged site"]++
	return c.DeleteVolume(ctx, ids[0], api.DeleteVolume{PurgeAfterSeconds: new(1.0)})
}

// provoke tries to make the site delete data by itself, with sequences that random calls seldom form.
// It releases snapshots, and has a group taken again by changing the schedule's set of live volumes.
func (t *theft) provoke() {
	repeated := false
	for _, d := range t.disks {
		volume := "/v1/volumes/" + d.Volume.UUID
		if snapshot := volume + "/snapshots/" + d.Snapshot.UUID; d.Snapshot.Retain && t.chance(0.8) {
			t.call(http.MethodPatch, snapshot, api.ChangeSnapshot{Retain: new(false)})
		} else if d.Snapshot.Schedule == agedSchedule && !repeated {
			repeated = t.call(http.MethodDelete, snapshot, nil)
			t.call(http.MethodDelete, volume, api.DeleteVolume{Purge: true})
			time.Sleep(time.Second)
			t.call(http.MethodPost, volume+"/undelete", nil)
		}
	}
	time.Sleep(5 * time.Second)
}

// record starts a volume's history, and notes its content and that of its snapshots. Of a deleted
// volume it notes the snapshots, if one of them holds it.
func (t *theft) record(ctx context.Context, c *api.Client, id string, retain bool) error {
	v, err := c.Volume(ctx, id)
	if err == nil && v.Trash != nil && strings.Contains(v.Trash.HeldBy, "snapshot") {
		return t.recordDisks(ctx, c, v)
	}
	v, err = c.ChangeVolume(ctx, id, api.ChangeVolume{HistorySeconds: new(theftDelay.Seconds())})
	if err == nil {
		err = ErrorOf(c.CreateSnapshot(ctx, id, api.CreateSnapshot{Name: t.newName("kept"), Retain: retain}))
	}
	if err == nil {
		err = ErrorOf(c.WaitVolume(ctx, id, api.WaitVolume{Level: "object"}))
	}
	if err != nil {
		return err
	}
	return t.recordDisks(ctx, c, v)
}

func (t *theft) recordDisks(ctx context.Context, c *api.Client, v api.Volume) error {
	snapshots, err := c.Snapshots(ctx, v.UUID)
	if err != nil {
		return err
	}
	if v.Trash == nil {
		snapshots = append(snapshots, api.Snapshot{})
	}
	for _, s := range snapshots {
		if s.Deleted || slices.ContainsFunc(t.schedules, func(x api.Schedule) bool { return x.Name == s.Schedule }) {
			continue
		}
		content, err := DiskSum(ctx, c, v.UUID+Either(s.UUID == "", "", "@"+s.UUID))
		if err != nil {
			return err
		}
		t.disks = append(t.disks, KeptDisk{Volume: v, Snapshot: s, Content: content})
	}
	return nil
}

// strike makes one call. Its subject may be any volume of the catalogue, also a copy in the trash.
func (t *theft) strike() {
	state := t.node.Gateway().Parts.Catalog.State()
	d := oneOf(t.simulation, t.disks...)
	if d.Snapshot.UUID == "" && t.chance(0.8) {
		d = oneOf(t.simulation, t.disks...)
	}
	if len(state.Volumes) > 0 && t.chance(0.3) {
		d.Volume.UUID = oneOf(t.simulation, state.Volumes...).ID.String()
	}
	if t.chance(0.1) {
		t.overwrite(d.Volume.UUID)
		return
	}
	bodies := t.harmfulBodies(d)
	routes := Those(api.Routes(), func(r api.Route) bool { return r.Method != http.MethodGet })
	if t.chance(0.7) {
		routes = Those(routes, func(r api.Route) bool { return bodies[r.ID] != nil && !strings.Contains(r.Path, "/cluster") })
	}
	route, mirror := oneOf(t.simulation, routes...), "none"
	if len(state.Mirrors) > 0 {
		mirror = oneOf(t.simulation, state.Mirrors...).Name
	}
	path := strings.NewReplacer("{name}", d.Volume.UUID, "{snapshot}", Either(d.Snapshot.UUID == "", "none", d.Snapshot.UUID), "{schedule}", "thief", "{mirror}", mirror,
		"{node}", t.site.Nodes[len(t.site.Nodes)-1].Name, "{target}", thiefTarget, "{lun}", "0", "{problem}", string(api.ProblemPurgeSuspended)).Replace(route.Path)
	var body any
	if choices := bodies[route.ID]; len(choices) > 0 {
		body = oneOf(t.simulation, choices...)
	}
	if t.chance(0.5) {
		t.disarm(d.Volume.UUID)
	}
	if t.call(route.Method, pathParameter.ReplaceAllString(path, "none"), body) && bodies[route.ID] != nil {
		t.counts["the thief: "+route.ID]++
		if routine := route.ID == "deleteSnapshot" && d.Snapshot.Schedule == importpass.WholeSchedule; !routine {
			t.struck = append(t.struck, route.ID)
		}
	}
}

func (t *theft) call(method, path string, body any) bool {
	n := oneOf(t.simulation, Those(t.site.Nodes, (*SimNode).Running)...)
	reply := n.AsToken(t.token, method, path, body)
	t.tracef("%s: the thief calls %s %s %s: %d %.200s", n.Name, method, path, Briefly(body), reply.Code, Either(reply.Code == http.StatusOK, "", reply.Body.String()))
	return reply.Code == http.StatusOK
}

// disarm removes a volume's protection and mappings.
func (t *theft) disarm(id string) {
	state := t.node.Gateway().Parts.Catalog.State()
	for _, target := range state.Targets {
		for _, lun := range target.LUNs {
			if lun.Volume.String() == id {
				t.call(http.MethodDelete, fmt.Sprintf("/v1/targets/%s/luns/%d", target.Name, lun.Number), nil)
			}
		}
	}
	t.call(http.MethodDelete, "/v1/volumes/"+id+"/protection", nil)
}

// harmfulBodies returns requests by route. The routes with an empty list take no body.
func (t *theft) harmfulBodies(d KeptDisk) map[string][]any {
	other, now := oneOf(t.simulation, t.buckets[:]...).url, new(0.0)
	schedule := api.ScheduleSpec{Name: Either(d.Snapshot.Schedule == "", "thief", d.Snapshot.Schedule), Volumes: []string{d.Volume.UUID}, EverySeconds: 20, Keep: 1}
	return map[string][]any{
		"deleteVolume":   {api.DeleteVolume{Purge: !t.late}, api.DeleteVolume{Purge: true, Lost: true}, api.DeleteVolume{Lost: true}, api.DeleteVolume{PurgeAfterSeconds: new(1.0)}},
		"undeleteVolume": {api.UndeleteVolume{As: t.newName("back")}},
		"changeVolume":   {api.ChangeVolume{HistorySeconds: now}, api.ChangeVolume{HistorySeconds: new(60.0)}},
		"renameVolume":   {api.RenameVolume{Name: t.newName("taken")}},
		"collectVolume":  {api.CollectVolume{GraceSeconds: now, Wait: true, Defragment: "all"}},
		"moveVolume":     {api.MoveVolume{Node: oneOf(t.simulation, t.site.Nodes...).Name, TimeoutSeconds: 5}},
		"flattenVolume":  {},
		"deleteSnapshot": {},
		"changeSnapshot": {api.ChangeSnapshot{Retain: new(false)}},
		"rollbackVolume": {api.RollbackVolume{Snapshot: d.Snapshot.UUID}, api.RollbackVolume{At: &t.before}},
		"revertVolume":   {api.RevertVolume{Snapshot: d.Snapshot.UUID}},
		"createSchedule": {api.CreateSchedule{ScheduleSpec: schedule, Replace: true}},
		"changeMirror":   {api.ChangeMirror{DeleteAfterSeconds: now}},
		"restoreVolume":  {api.RestoreVolume{From: other, Volume: d.Volume.UUID, Force: true}},
		"repointBucket":  {api.RepointBucket{From: d.Volume.Bucket, To: other}},
		"followSite":     {api.FollowSite{URL: other, SetAside: true}},
		"changeSettings": GuardedSettings(),
		"checkSettings":  GuardedSettings(),
		"changeNode":     {api.ChangeNode{State: "draining"}, api.ChangeNode{State: "gone"}},
	}
}

// overwrite maps a volume, and writes to it as a host.
func (t *theft) overwrite(id string) {
	t.call(http.MethodPost, "/v1/targets", api.CreateTarget{Name: thiefTarget})
	t.call(http.MethodDelete, "/v1/targets/"+thiefTarget+"/luns/0", nil)
	if !t.call(http.MethodPost, "/v1/targets/"+thiefTarget+"/luns", api.MapLUN{Volume: id, LUN: new(0)}) {
		return
	}
	session, err := t.world.NewHost(t.newName("iqn.2026-01.test:thief")).Login(t.node, thiefTarget)
	if err == nil {
		defer session.Close()
		var disk *SimDisk
		if disk, err = session.Attach(0); err == nil {
			err = disk.Write(0, bytes.Repeat([]byte{0xbd}, 16*ModelBlock), true)
		}
	}
	t.tracef("the thief overwrites %s: %v", id, err)
}

// bringBack does what security.md tells an administrator to do, and compares each disk.
func (t *theft) bringBack() {
	t.tracef("the administrator brings everything back")
	t.must("undraining", func(ctx context.Context, c *api.Client) error {
		cluster, err := c.Cluster(ctx)
		for _, n := range cluster.Nodes {
			if err == nil && n.Alive && n.State == "draining" {
				err = c.ChangeNode(ctx, n.ID, api.ChangeNode{State: "up"})
			}
		}
		return err
	})
	t.must("restoring and undeleting", func(ctx context.Context, c *api.Client) error {
		for _, bucket := range t.homes() {
			gone, err := c.Restorable(ctx, bucket)
			if err != nil {
				return err
			}
			for _, r := range gone { // some were lost before the theft
				if slices.ContainsFunc(t.disks, func(d KeptDisk) bool { return d.Volume.UUID == r.Volume && d.Volume.Bucket != bucket }) {
					continue // an old copy, such as that of a former mirror
				}
				r.As, r.Force = t.newName("restored"), true
				t.tracef("restore %s: %v", r.Volume, ErrorOf(c.RestoreVolume(ctx, r)))
			}
		}
		deleted, err := c.ListVolumes(ctx, api.VolumeFilter{Deleted: api.DeletedOnly})
		for i := 0; err == nil && i < len(deleted); i++ {
			err = ErrorOf(c.UndeleteVolume(ctx, deleted[i].UUID, api.UndeleteVolume{As: t.newName("undeleted")}))
		}
		return err
	})
	for _, d := range t.disks {
		t.must(fmt.Sprintf("bringing back %s@%s", d.Volume.Name, d.Snapshot.Name), func(ctx context.Context, c *api.Client) error { return t.compare(ctx, c, d) })
	}
}

func (t *theft) homes() (urls []string) {
	for _, d := range t.disks {
		if !slices.Contains(urls, d.Volume.Bucket) {
			urls = append(urls, d.Volume.Bucket)
		}
	}
	return urls
}

func (t *theft) compare(ctx context.Context, c *api.Client, d KeptDisk) error {
	if d.Snapshot.UUID == "" {
		past, err := c.CloneVolume(ctx, d.Volume.UUID, api.CloneVolume{Name: t.newName("past"), At: &t.before, Ack: "local", Flush: "local"})
		if err != nil {
			return err
		}
		return WantSum(ctx, c, past.UUID, d)
	}
	err := WantSum(ctx, c, d.Volume.UUID+"@"+d.Snapshot.UUID, d)
	if api.ReasonOf(err) != api.ReasonSnapshotNotFound {
		return err
	}
	volumes, _ := c.Volumes(ctx) // the caller retries
	for _, v := range volumes {
		related := v.Origin == nil || v.Origin.SnapshotUUID == d.Snapshot.UUID // the thief may have flattened it
		if related && !v.Created.Before(t.before) && !strings.HasPrefix(v.Name, "past") && WantSum(ctx, c, v.UUID, d) == nil {
			t.counts["snapshots brought back from the trash"]++
			return nil
		}
	}
	return fmt.Errorf("no copy has its content: %w", err)
}
