package api

import (
	"context"
	"net/http"
	"net/url"
	"time"
)

// MirrorService is implemented by a Service that keeps further buckets current.
type MirrorService interface {
	Mirrors(ctx context.Context) ([]Mirror, error)
	// AddMirror checks the bucket and returns before anything is copied.
	AddMirror(ctx context.Context, r AddMirror) (Mirror, error)
	ChangeMirror(ctx context.Context, name string, r ChangeMirror) (Mirror, error)
	// RemoveMirror stops updating a mirror, and leaves its objects.
	RemoveMirror(ctx context.Context, name string) error
	// WaitMirror returns when the mirror has every write that was acknowledged before the call.
	WaitMirror(ctx context.Context, name string, r WaitMirror) (Mirror, error)
	// WaitMirrorHere is WaitMirror for volumes of this node. Nodes call it on each other.
	WaitMirrorHere(ctx context.Context, name string, r WaitMirror) (MirrorVerified, error)
	// SwitchToMirror makes the mirror the bucket of its source's volumes, and of new ones. After an
	// error it may be repeated.
	SwitchToMirror(ctx context.Context, name string, r SwitchToMirror) (Repointed, error)
}

// DefaultMirrorDelay is the default of AddMirror.DeleteAfterSeconds.
const DefaultMirrorDelay = 7 * 24 * time.Hour

// The states of a mirror, and of a volume in it, from the best to the worst.
const (
	MirrorCurrent    = "current"    // each upload is repeated as it happens
	MirrorSyncing    = "syncing"    // the first copy, or a comparison with the source
	MirrorUnknown    = "unknown"    // no owner has opened the volume in the source
	MirrorFailing    = "failing"    // it is retried
	MirrorUnmirrored = "unmirrored" // the volume lives in the mirror's bucket, and has no other copy
	MirrorDiverged   = "diverged"   // the volume was restored or purged there, and is left alone
	MirrorSwitched   = "switched"   // of a mirror only: it has replaced its source
	MirrorInactive   = "inactive"   // of a mirror only: this site is a standby, or has had no quorum yet
)

// Mirror describes a mirror. State, LagSeconds and Error are those of the volume that is worst off.
type Mirror struct {
	Name               string    `json:"name"`
	URL                string    `json:"url"`
	Source             string    `json:"source"`
	DeleteAfterSeconds float64   `json:"delete_after_seconds"`
	OwnCredentials     bool      `json:"own_credentials"`
	Created            time.Time `json:"created"`
	State              string    `json:"state"`
	Volumes            int       `json:"volumes"`
	VolumesCurrent     int       `json:"volumes_current"`
	Trashed            int       `json:"trashed,omitempty"`         // how many of Volumes are in the trash
	TrashedCurrent     int       `json:"trashed_current,omitempty"` // and of VolumesCurrent
	LagSeconds         float64   `json:"lag_seconds"`
	Error              string    `json:"error,omitempty"`
	SSE                string    `json:"sse,omitempty"`
	KMSKeyID           string    `json:"sse_kms_key_id,omitempty"`
	StorageClass       string    `json:"storage_class,omitempty"`
	// MaxBytesPerSecond limits each node's uploads to the mirror. It is left out if there is no limit.
	MaxBytesPerSecond int64 `json:"max_bytes_per_second,omitempty"`
	// Verified is only in the answer to a WaitMirror with Verify.
	Verified *MirrorVerified `json:"verified,omitempty"`
}

// MirrorHealth is what a node knows to be wrong with a mirror as a whole.
type MirrorHealth struct {
	Name string `json:"name"`
	// UnsafeRule describes a lifecycle rule that expires or archives the mirror's objects.
	UnsafeRule string `json:"unsafe_rule,omitempty"`
	// WithheldPurges has a line for each purged volume that the mirror keeps beyond the delay.
	WithheldPurges []string `json:"withheld_purges,omitempty"`
	// OnlyCopy means that the mirror has replaced its source, and has no mirror of its own.
	OnlyCopy bool `json:"only_copy,omitempty"`
	// Unreachable says why the node cannot reach the mirror, if it owns no volume that shows this.
	Unreachable string `json:"unreachable,omitempty"`
}

// MirrorVerified counts what a verification has checked and repaired.
type MirrorVerified struct {
	Volumes  int   `json:"volumes"`
	Objects  int64 `json:"objects"`  // read in the mirror
	Replaced int64 `json:"replaced"` // corrupt objects
	Copied   int64 `json:"copied"`   // objects that the mirror lacked, including uploads during the comparison
}

// VolumeMirror is the state of a volume in one mirror. Only the owner reports it.
type VolumeMirror struct {
	Name  string `json:"name"`
	State string `json:"state"`
	// Watermark is the write that a restore from the mirror reaches at least. It is zero until the
	// owner has compared the buckets.
	Watermark Watermark `json:"watermark"`
	// LagSeconds is the age of the oldest upload that the mirror may lack.
	LagSeconds float64 `json:"lag_seconds"`
	Error      string  `json:"error,omitempty"`
}

// MirrorCredentials are the S3 keys of a mirror. No route returns them.
type MirrorCredentials struct {
	AccessKeyID     string `json:"access_key_id" required:"false"`
	SecretAccessKey string `json:"secret_access_key" required:"false"`
}

// AddMirror asks for a mirror.
type AddMirror struct {
	Name   string `json:"name"`
	URL    string `json:"url"`
	Source string `json:"source,omitempty"` // default: the bucket of new volumes
	Force  bool   `json:"force,omitempty"`  // even if another running site mirrors to that bucket
	ChangeMirror
}

// ChangeMirror has the settings of a mirror. A nil field keeps its value, or gets the default.
type ChangeMirror struct {
	// DeleteAfterSeconds is how long the mirror keeps what the gateway has deleted from the source.
	DeleteAfterSeconds *float64 `json:"delete_after_seconds,omitempty"`
	// Credentials with empty keys select those of each node, which is the default.
	Credentials *MirrorCredentials `json:"credentials,omitempty"`
	// The options of later uploads, like the configuration keys of these names. An empty string
	// selects the bucket's default.
	SSE          *string `json:"sse,omitempty"`
	KMSKeyID     *string `json:"sse_kms_key_id,omitempty"`
	StorageClass *string `json:"storage_class,omitempty"`
	// MaxBytesPerSecond limits each node's uploads to the mirror: the first copy and all later ones.
	// It is at least 65536, or 0 for no limit, which is the default.
	MaxBytesPerSecond *int64 `json:"max_bytes_per_second,omitempty"`
}

// WaitMirror asks to wait for a mirror.
type WaitMirror struct {
	Volumes        []string `json:"volumes,omitempty"`         // default: all of its source
	Verify         bool     `json:"verify,omitempty"`          // also read and repair all objects in the mirror
	UploadedOnly   bool     `json:"uploaded_only,omitempty"`   // do not wait for dirty data
	TimeoutSeconds float64  `json:"timeout_seconds,omitempty"` // 0: no limit
}

// SwitchToMirror asks to replace a bucket with its mirror.
type SwitchToMirror struct {
	// AllowLoss also switches volumes of which the mirror lacks uploaded data. That data becomes
	// damage: it is repaired from the read cache where possible, and otherwise cannot be read.
	AllowLoss bool `json:"allow_loss,omitempty"`
}

func mirrorPath(name string) string { return "/v1/mirrors/" + url.PathEscape(name) }

// Mirrors implements MirrorService.
func (c *Client) Mirrors(ctx context.Context) ([]Mirror, error) {
	return call[[]Mirror](ctx, c, http.MethodGet, "/v1/mirrors", nil)
}

// AddMirror implements MirrorService.
func (c *Client) AddMirror(ctx context.Context, r AddMirror) (Mirror, error) {
	return call[Mirror](ctx, c, http.MethodPost, "/v1/mirrors", r)
}

// ChangeMirror implements MirrorService.
func (c *Client) ChangeMirror(ctx context.Context, name string, r ChangeMirror) (Mirror, error) {
	return call[Mirror](ctx, c, http.MethodPatch, mirrorPath(name), r)
}

// RemoveMirror implements MirrorService.
func (c *Client) RemoveMirror(ctx context.Context, name string) error {
	return only(call[none](ctx, c, http.MethodDelete, mirrorPath(name), nil))
}

// WaitMirror implements MirrorService.
func (c *Client) WaitMirror(ctx context.Context, name string, r WaitMirror) (Mirror, error) {
	return call[Mirror](ctx, c, http.MethodPost, mirrorPath(name)+"/wait", r)
}

// WaitMirrorHere implements MirrorService.
func (c *Client) WaitMirrorHere(ctx context.Context, name string, r WaitMirror) (MirrorVerified, error) {
	return call[MirrorVerified](ctx, c, http.MethodPost, mirrorPath(name)+"/wait-here", r)
}

// SwitchToMirror implements MirrorService.
func (c *Client) SwitchToMirror(ctx context.Context, name string, r SwitchToMirror) (Repointed, error) {
	return call[Repointed](ctx, c, http.MethodPost, mirrorPath(name)+"/switch", r)
}
