package admin

import (
	"context"

	"github.com/isergate/isergate/gateway/api"
)

var (
	_ api.AccessService    = (*Service)(nil)
	_ api.AuthorityService = (*Service)(nil)
	_ api.ChangeService    = (*Service)(nil)
	_ api.LookupService    = (*Service)(nil)
	_ api.PieceService     = (*Service)(nil)
	_ api.Refresher        = (*Service)(nil)
	_ api.SilenceService   = (*Service)(nil)
	_ api.SiteService      = (*Service)(nil)
	_ api.Unmapper         = (*Service)(nil)
)

// Service embeds these interfaces instead of the parts, whose other methods must not become public.
type (
	volumeVerbs interface {
		api.CacheService
		api.Collector
		api.HistoryService
		api.Labeler
		api.Protector
		api.Renamer
		api.TrashService
		api.UnpurgedService
		api.Uploader
		api.Verifier
		Volumes(context.Context) ([]api.Volume, error)
		Volume(ctx context.Context, name string) (api.Volume, error)
		CreateVolume(ctx context.Context, r api.CreateVolume) (api.Volume, error)
		ChangeVolume(ctx context.Context, name string, r api.ChangeVolume) (api.Volume, error)
		DeleteVolume(ctx context.Context, name string, r api.DeleteVolume) error
		WaitVolume(ctx context.Context, name string, r api.WaitVolume) (api.Volume, error)
		RestoreVolume(ctx context.Context, r api.RestoreVolume) (api.Restored, error)
		Restorable(ctx context.Context, from string) ([]api.RestoreVolume, error)
		ClearReservations(ctx context.Context, name string) (api.Reservations, error)
		Drain(ctx context.Context) error
	}
	hostVerbs interface {
		api.AttachService
		api.CHAPRotationService
		api.ConnectService
		api.HostChanger
		api.HostService
		api.InitiatorService
		api.StepService
		api.Unmapper
		Targets(context.Context) ([]api.Target, error)
		Target(ctx context.Context, name string) (api.Target, error)
		CreateTarget(ctx context.Context, r api.CreateTarget) (api.Target, error)
		DeleteTarget(ctx context.Context, target string) error
		MapLUN(ctx context.Context, target string, r api.MapLUN) (api.LUN, error)
		UnmapLUN(ctx context.Context, target string, number uint16) error
		AddACL(ctx context.Context, target string, r api.AddACL) (api.ACL, error)
		RemoveACL(ctx context.Context, target, initiator string) error
	}
	snapshotVerbs interface {
		api.PastService
		api.Reverter
		api.ScheduleService
		api.SnapshotLabeler
		api.SnapshotService
		api.TimelineService
		ListSnapshots(ctx context.Context, f api.SnapshotFilter) ([]api.Snapshot, error)
	}
	imageVerbs interface {
		api.ChangeService
		api.ChunkService
		api.PieceService
		api.ImageService
		api.ImportPassService
		api.ImportStepService
	}
	configVerbs interface {
		ExportConfig(ctx context.Context, r api.ExportConfig) (api.Export, error)
		ImportConfig(ctx context.Context, r api.ImportConfig) (api.Imported, error)
	}
	storeVerbs interface {
		api.BucketService
		api.KeyService
		api.MirrorService
		api.ProbeService
	}
	settingsVerbs api.SettingsService
	standbyVerbs  api.StandbyService
	recoveryVerbs api.RecoveryService
	reportVerbs   interface {
		api.ChartService
		api.CostService
		api.HardwareService
		api.HealthService
		api.JobService
		api.MeterService
		api.OverviewService
		api.TimingService
		Status(ctx context.Context) (api.Status, error)
		Sessions(context.Context) ([]api.Session, error)
		Events(ctx context.Context, volume string) ([]api.Event, error)
	}
)
