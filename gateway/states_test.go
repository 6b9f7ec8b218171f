package gateway

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/diskimage"
	"github.com/isergate/isergate/objectstore"
)

var updateRecords = flag.Bool("update-records", false, "rewrite the records in testdata")

func wantRecord(t *testing.T, name, got string) {
	t.Helper()
	path := filepath.Join("testdata", name)
	if *updateRecords {
		noError(t, os.WriteFile(path, []byte(got), 0o644))
	}
	want, err := os.ReadFile(path)
	noError(t, err)
	if string(want) != got {
		changed := slices.DeleteFunc(slices.Collect(strings.Lines(got)), func(line string) bool { return strings.Contains(string(want), line) })
		t.Errorf("%s differs; use -update-records only for additions. New lines: %q", path, changed)
	}
}

// Clients choose between retrying and giving up by an error's code and reason.
func TestRefusalsAreAsRecorded(t *testing.T) {
	simulated(t, func(t *testing.T) {
		var (
			s      *simSite
			ctx    context.Context
			id     string
			record strings.Builder
		)
		type step struct {
			name string
			run  func() error
		}
		edit := func(change func(*catalog.Volume)) error {
			return errorOf(s.volumes.Load().Update(func(state *catalog.State) error {
				change(state.VolumeByID(uuid.MustParse(id)))
				return nil
			}))
		}
		// stall starts a verb that waits for an upload until the site's uploads resume.
		var resume chan struct{}
		stall := func(verb func() error) error {
			wait := resume
			s.link.beforePut(func(string) error { <-wait; return nil })
			s.write("v", 'a')
			go verb()
			time.Sleep(time.Second) // requests to the bucket take simulated time
			return nil
		}
		remove := func() error { return s.DeleteVolume(ctx, id, api.DeleteVolume{}) }
		trash := func() error { return s.DeleteVolume(ctx, id, api.DeleteVolume{PurgeAfterSeconds: new(3600.0)}) }
		rollBack := func() error { return errorOf(s.RollbackVolume(ctx, id, api.RollbackVolume{Snapshot: "s"})) }
		protect := func() error { return errorOf(s.ProtectVolume(ctx, id)) }
		create := api.CreateVolume{Name: "v", SizeBytes: 1 << 20, BlockSize: 4096}
		states := []step{
			{"deleting", func() error { return stall(remove) }},
			{"importing", func() error { return edit(func(v *catalog.Volume) { v.Importer = uuid.New() }) }},
			{"rolling-back", func() error { return stall(rollBack) }},
			{"trashed", trash},
			{"protected", protect},
		}
		actions := []step{
			{"create-again", func() error {
				again := create
				again.Name = s.volume(uuid.MustParse(id)).Name()
				return errorOf(s.CreateVolume(api.Idempotent(ctx), again))
			}},
			{"show", func() error { return errorOf(s.Volume(ctx, id)) }},
			{"set", func() error { return errorOf(s.ChangeVolume(ctx, id, api.ChangeVolume{MaxIOPS: new(int64(100))})) }},
			{"resize", func() error {
				return errorOf(s.ChangeVolume(ctx, id, api.ChangeVolume{SizeBytes: new(int64(2 << 20))}))
			}},
			{"label", func() error { return errorOf(s.ChangeLabels(ctx, id, api.ChangeLabels{Set: api.Labels{"a": "b"}})) }},
			{"rename", func() error { return errorOf(s.RenameVolume(ctx, id, api.RenameVolume{Name: "w"})) }},
			{"export", func() error { return s.ExportImage(ctx, id, func(diskimage.Source) error { return nil }) }},
			{"snapshot", func() error { return errorOf(s.CreateSnapshot(ctx, id, api.CreateSnapshot{Name: "t"})) }},
			{"clone", func() error { return errorOf(s.CloneVolume(ctx, id, api.CloneVolume{Snapshot: "s", Name: "c"})) }},
			{"rollback", rollBack},
			{"map", func() error {
				defer s.UnmapLUN(ctx, iqn, 0)
				return errorOf(s.MapLUN(ctx, iqn, api.MapLUN{Volume: id}))
			}},
			{"map-snapshot", func() error {
				defer s.UnmapLUN(ctx, iqn, 0)
				return errorOf(s.MapLUN(ctx, iqn, api.MapLUN{Volume: id + "@s"}))
			}},
			{"attach", func() error {
				defer s.DetachAll(ctx, id)
				return errorOf(s.AttachVolume(ctx, id, iqn, api.AttachVolume{}))
			}},
			{"trash", trash},
			{"protect", func() error {
				if !s.volume(uuid.MustParse(id)).Entry().Protected {
					defer s.UnprotectVolume(ctx, id)
				}
				return protect()
			}},
			{"delete", remove},
		}
		for _, state := range states {
			s, ctx, resume = newSimSite(t, objectstore.NewMem()), t.Context(), make(chan struct{})
			id = createVolume(t, s.Node, create).ID.String()
			noError(t, errorOf(s.CreateTarget(ctx, api.CreateTarget{Name: iqn})))
			noError(t, errorOf(s.CreateSnapshot(ctx, id, api.CreateSnapshot{Name: "s"})))
			noError(t, s.Drain(ctx))
			noError(t, state.run())
			for _, action := range actions {
				if state.name == "rolling-back" && slices.Contains([]string{"resize", "snapshot", "clone", "rollback"}, action.name) {
					continue // the engine answers these, depending on how far the rollback is
				}
				brief, cancel := context.WithTimeout(t.Context(), time.Second)
				ctx = brief
				outcome := "allowed" // it may wait for the stalled upload
				if err := action.run(); err != nil && brief.Err() == nil {
					outcome = fmt.Sprint(api.CodeOf(err), " ", api.ReasonOf(err))
				}
				cancel()
				fmt.Fprintf(&record, "%-13s %-13s %s\n", state.name, action.name, strings.TrimSpace(outcome))
			}
			close(resume)
			synctest.Wait()
		}
		wantRecord(t, "refusals.txt", record.String())
	})
}

func TestExportIsAsRecorded(t *testing.T) {
	simulated(t, func(t *testing.T) {
		s, ctx := newSimSite(t, objectstore.NewMem()), t.Context()
		for _, name := range []string{"full", "plain", "trashed"} {
			createVolume(t, s.Node, api.CreateVolume{Name: name, SizeBytes: 1 << 20})
		}
		noError(t, errorOf(s.ChangeVolume(ctx, "full", api.ChangeVolume{
			Ack: new("memory"), Flush: new("object"), OnUnmet: new("error"), RecoveryPointSeconds: new(2.0), DirtyBudgetBytes: new(int64(16 << 20)),
			Cache: new(api.CachePinned), MaxIOPS: new(int64(100)), MaxBytesPerSecond: new(int64(1 << 20)), BurstSeconds: new(3.0),
		})))
		noError(t, errorOf(s.ProtectVolume(ctx, "full")))
		noError(t, errorOf(s.ChangeLabels(ctx, "full", api.ChangeLabels{Set: api.Labels{"a": "b"}})))
		noError(t, errorOf(s.CreateSnapshot(ctx, "full", api.CreateSnapshot{Name: "s", Retain: true})))
		noError(t, errorOf(s.CreateSchedule(ctx, api.CreateSchedule{ScheduleSpec: api.ScheduleSpec{Name: "auto", Volumes: []string{"full"}, EverySeconds: 3600, Keep: 2}})))
		noError(t, errorOf(s.CreateTarget(ctx, api.CreateTarget{Name: iqn})))
		noError(t, errorOf(s.MapLUN(ctx, iqn, api.MapLUN{Volume: "full", ReadOnly: true})))
		noError(t, errorOf(s.AddACL(ctx, iqn, api.AddACL{Initiator: iqn, CHAPUser: "user", CHAPSecret: []byte("twelve bytes")})))
		noError(t, s.DeleteVolume(ctx, "trashed", api.DeleteVolume{PurgeAfterSeconds: new(3600.0)}))
		export, err := s.ExportConfig(ctx, api.ExportConfig{})
		noError(t, err)
		text, err := json.MarshalIndent(export, "", "  ")
		noError(t, err)
		random := regexp.MustCompile(`[0-9a-f-]{36}|deleted-[0-9a-f]{8}|2000-[^"]*`)
		wantRecord(t, "export.json", random.ReplaceAllString(string(text), "*")+"\n")
	})
}
