package volumes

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
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/objectstore"
)

var updateRecords = flag.Bool("update-records", false, "rewrite the records in testdata")

func wantRecord(t *testing.T, name, got string) {
	t.Helper()
	path := filepath.Join("testdata", name)
	if *updateRecords {
		NoError(t, os.WriteFile(path, []byte(got), 0o644))
	}
	want, err := os.ReadFile(path)
	NoError(t, err)
	if string(want) != got {
		changed := slices.DeleteFunc(slices.Collect(strings.Lines(got)), func(line string) bool { return strings.Contains(string(want), line) })
		t.Errorf("%s differs; use -update-records only for additions. New lines: %q", path, changed)
	}
}

// Clients choose between retrying and giving up by an error's code and reason.
func TestRefusalsAreAsRecorded(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		var (
			s      *SimSite
			ctx    context.Context
			id     string
			record strings.Builder
		)
		type step struct {
			name string
			run  func() error
		}
		edit := func(change func(*catalog.Volume)) error {
			return ErrorOf(s.Parts.Volumes.Load().Update(func(state *catalog.State) error {
				change(state.VolumeByID(uuid.MustParse(id)))
				return nil
			}))
		}
		// stall starts a verb that waits for an upload until the site's uploads resume.
		var resume chan struct{}
		stall := func(verb func() error) error {
			wait := resume
			s.Link.BeforePut(func(string) error { <-wait; return nil })
			s.Write("v", 'a')
			go verb()
			time.Sleep(time.Second) // requests to the bucket take simulated time
			return nil
		}
		remove := func() error { return s.DeleteVolume(ctx, id, api.DeleteVolume{}) }
		trash := func() error { return s.DeleteVolume(ctx, id, api.DeleteVolume{PurgeAfterSeconds: new(3600.0)}) }
		rollBack := func() error { return ErrorOf(s.RollbackVolume(ctx, id, api.RollbackVolume{Snapshot: "s"})) }
		protect := func() error { return ErrorOf(s.ProtectVolume(ctx, id)) }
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
				again.Name = s.VolumeByID(uuid.MustParse(id)).Name()
				return ErrorOf(s.CreateVolume(api.Idempotent(ctx), again))
			}},
			{"show", func() error { return ErrorOf(s.Volume(ctx, id)) }},
			{"set", func() error { return ErrorOf(s.ChangeVolume(ctx, id, api.ChangeVolume{MaxIOPS: new(int64(100))})) }},
			{"resize", func() error {
				return ErrorOf(s.ChangeVolume(ctx, id, api.ChangeVolume{SizeBytes: new(int64(2 << 20))}))
			}},
			{"label", func() error { return ErrorOf(s.ChangeLabels(ctx, id, api.ChangeLabels{Set: api.Labels{"a": "b"}})) }},
			{"rename", func() error { return ErrorOf(s.RenameVolume(ctx, id, api.RenameVolume{Name: "w"})) }},
			{"export", func() error { return s.ExportImage(ctx, id, func(diskimage.Source) error { return nil }) }},
			{"snapshot", func() error { return ErrorOf(s.CreateSnapshot(ctx, id, api.CreateSnapshot{Name: "t"})) }},
			{"clone", func() error { return ErrorOf(s.CloneVolume(ctx, id, api.CloneVolume{Snapshot: "s", Name: "c"})) }},
			{"rollback", rollBack},
			{"map", func() error {
				defer s.UnmapLUN(ctx, IQN, 0)
				return ErrorOf(s.MapLUN(ctx, IQN, api.MapLUN{Volume: id}))
			}},
			{"map-snapshot", func() error {
				defer s.UnmapLUN(ctx, IQN, 0)
				return ErrorOf(s.MapLUN(ctx, IQN, api.MapLUN{Volume: id + "@s"}))
			}},
			{"attach", func() error {
				defer s.DetachAll(ctx, id)
				return ErrorOf(s.AttachVolume(ctx, id, IQN, api.AttachVolume{}))
			}},
			{"trash", trash},
			{"protect", func() error {
				if !s.VolumeByID(uuid.MustParse(id)).Entry().Protected {
					defer s.UnprotectVolume(ctx, id)
				}
				return protect()
			}},
			{"delete", remove},
		}
		for _, state := range states {
			s, ctx, resume = NewSimSite(t, objectstore.NewMem()), t.Context(), make(chan struct{})
			id = CreateVolume(t, s.Node, create).ID.String()
			NoError(t, ErrorOf(s.CreateTarget(ctx, api.CreateTarget{Name: IQN})))
			NoError(t, ErrorOf(s.CreateSnapshot(ctx, id, api.CreateSnapshot{Name: "s"})))
			NoError(t, s.Drain(ctx))
			NoError(t, state.run())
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
	Simulated(t, func(t *testing.T) {
		s, ctx := NewSimSite(t, objectstore.NewMem()), t.Context()
		for _, name := range []string{"full", "plain", "trashed"} {
			CreateVolume(t, s.Node, api.CreateVolume{Name: name, SizeBytes: 1 << 20})
		}
		NoError(t, ErrorOf(s.ChangeVolume(ctx, "full", api.ChangeVolume{
			Ack: new("memory"), Flush: new("object"), OnUnmet: new("error"), RecoveryPointSeconds: new(2.0), DirtyBudgetBytes: new(int64(16 << 20)),
			Cache: new(api.CachePinned), MaxIOPS: new(int64(100)), MaxBytesPerSecond: new(int64(1 << 20)), BurstSeconds: new(3.0),
		})))
		NoError(t, ErrorOf(s.ProtectVolume(ctx, "full")))
		NoError(t, ErrorOf(s.ChangeLabels(ctx, "full", api.ChangeLabels{Set: api.Labels{"a": "b"}})))
		NoError(t, ErrorOf(s.CreateSnapshot(ctx, "full", api.CreateSnapshot{Name: "s", Retain: true})))
		NoError(t, ErrorOf(s.CreateSchedule(ctx, api.CreateSchedule{ScheduleSpec: api.ScheduleSpec{Name: "auto", Volumes: []string{"full"}, EverySeconds: 3600, Keep: 2}})))
		NoError(t, ErrorOf(s.CreateTarget(ctx, api.CreateTarget{Name: IQN})))
		NoError(t, ErrorOf(s.MapLUN(ctx, IQN, api.MapLUN{Volume: "full", ReadOnly: true})))
		NoError(t, ErrorOf(s.AddACL(ctx, IQN, api.AddACL{Initiator: IQN, CHAPUser: "user", CHAPSecret: []byte("twelve bytes")})))
		NoError(t, s.DeleteVolume(ctx, "trashed", api.DeleteVolume{PurgeAfterSeconds: new(3600.0)}))
		export, err := s.ExportConfig(ctx, api.ExportConfig{})
		NoError(t, err)
		text, err := json.MarshalIndent(export, "", "  ")
		NoError(t, err)
		random := regexp.MustCompile(`[0-9a-f-]{36}|deleted-[0-9a-f]{8}|2000-[^"]*`)
		wantRecord(t, "export.json", random.ReplaceAllString(string(text), "*")+"\n")
	})
}
