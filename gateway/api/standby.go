package api

import (
	"context"
	"net/http"
	"time"
)

// StandbyService is implemented by a Service whose site can have a standby site, or be one.
// Every change can be repeated, also after a crash.
type StandbyService interface {
	// Standby describes the site's role, and what a promotion would lose.
	Standby(ctx context.Context) (Standby, error)
	// PublishSite has an active site publish its configuration and progress in its buckets.
	PublishSite(ctx context.Context, r PublishSite) (Standby, error)
	// FollowSite makes the site a standby. It gives up the volumes that the followed site has taken over.
	FollowSite(ctx context.Context, r FollowSite) (Standby, error)
	// PromoteSite takes over the volumes and targets of the followed site.
	PromoteSite(ctx context.Context, r PromoteSite) (Promoted, error)
	// HandOverSite uploads all writes, gives up all volumes and targets, and becomes a standby.
	HandOverSite(ctx context.Context, r HandOverSite) (Standby, error)
	// StopStandby ends publishing or following.
	StopStandby(ctx context.Context) error

	// The steps of these, on one node.
	NodeStandby(ctx context.Context) (Standby, error)
	StandbyStep(ctx context.Context, r StandbyStep) (StandbyStepResult, error)
}

// PublishSite asks to publish for a standby.
type PublishSite struct {
	Force bool `json:"force"` // replace another site as the publisher
}

// FollowSite asks to follow the site that publishes in a bucket.
type FollowSite struct {
	URL string `json:"url"`
	// SetAside gives up volumes whose history has diverged, too. Their writes stay in their bucket,
	// or are saved in the data directory.
	SetAside bool `json:"set_aside"`
}

// PromoteSite asks for a promotion.
type PromoteSite struct {
	Force bool `json:"force"` // although another site may go on writing, or the bucket lacks writes that were handed over
	// DryRun only lists the obstacles. A server that does not know the field refuses the request.
	DryRun bool `json:"dry_run,omitempty"`
	// Rebuild takes over a lost site from the record in its bucket, without having followed it. It needs format level 6.
	Rebuild *RebuildSite `json:"rebuild,omitempty"`
}

// RebuildSite names the site to rebuild.
type RebuildSite struct {
	From string `json:"from,omitempty"` // the URL of its bucket or of a mirror; empty: this site's bucket
	Site string `json:"site,omitempty"` // the start of its ID, if the bucket has several
	// Standalone lets a node that is in no cluster rebuild a cluster's volumes. Otherwise that fails with ReasonNotMember.
	Standalone bool `json:"standalone,omitempty"`
}

// HandOverSite asks for a planned switch-over.
type HandOverSite struct {
	To             string  `json:"to"`              // name of the mirror that the standby follows; empty: the volumes' bucket
	Force          bool    `json:"force"`           // end the sessions of initiators
	TimeoutSeconds float64 `json:"timeout_seconds"` // for the uploads; 0: ten minutes
}

// Standby describes a site's role.
type Standby struct {
	Role string `json:"role"` // none, publishing, handing_over, following or promoting
	// Buckets are those that the site publishes in, or the one that it follows.
	Buckets []string `json:"buckets"`
	StandbyHealth
	Warnings []string `json:"warnings"`

	// The rest describes the followed site.

	MirrorOf string `json:"mirror_of,omitempty"` // the bucket is a mirror of this one
	// Unfenced says why a promotion could not stop another site from writing, or is empty.
	Unfenced string `json:"unfenced,omitempty"`
	// HandedOver means that the bucket holds all of its writes, and that it takes no more.
	HandedOver bool `json:"handed_over"`
	// ReportAgeSeconds is the time since its last report; null if there is none.
	ReportAgeSeconds *float64        `json:"report_age_seconds"`
	Targets          int             `json:"targets"`
	Volumes          []StandbyVolume `json:"volumes"`
	// TotalVolumes also counts the volumes of nodes that do not answer, which Volumes lacks.
	TotalVolumes int `json:"total_volumes"`
	// TrashedVolumes is how many of TotalVolumes are in the trash.
	TrashedVolumes int `json:"trashed_volumes,omitempty"`
}

// StandbyHealth is what is wrong with publishing or following.
type StandbyHealth struct {
	Behind      string     `json:"behind,omitempty"` // why the standby is not kept current
	BehindSince *time.Time `json:"behind_since,omitempty"`
	TakenOverIn string     `json:"taken_over_in,omitempty"` // the bucket in which another site was promoted
	// Unfinished is "promote", "rebuild" or "handover" in a node's status, from the start of that command until
	// it has succeeded. Running means that this node is executing it.
	Unfinished string `json:"unfinished,omitempty"`
	Running    bool   `json:"running,omitempty"`
	NotReady   string `json:"not_ready,omitempty"`  // the first obstacles to a promotion
	Unpromoted bool   `json:"unpromoted,omitempty"` // a handover has waited a minute for its promotion
	Unmirrored string `json:"unmirrored,omitempty"` // the bucket that a promotion has left without a mirror
}

// StandbyVolume is a followed volume.
type StandbyVolume struct {
	UUID    string `json:"uuid"`
	Name    string `json:"name"`
	Node    string `json:"node"`  // that follows it
	State   string `json:"state"` // current, warming, catching_up or failing
	Error   string `json:"error,omitempty"`
	Trashed bool   `json:"trashed,omitempty"` // see Volume.Trash
	// LSN and LastWrite are of the newest write in the standby's map. A promotion also reads what
	// the bucket holds beyond it.
	LSN       uint64     `json:"lsn"`
	LastWrite *time.Time `json:"last_write"`
	// At its owner's last report, the bucket lacked the writes of the last LossSeconds. LossBytes of
	// them were dirty; it does not count those that only a mirror lacked.
	LossSeconds float64 `json:"loss_seconds"`
	LossBytes   int64   `json:"loss_bytes"`
	// ReportAgeSeconds is the age of that report; null if the loss is unknown.
	ReportAgeSeconds *float64 `json:"report_age_seconds"`
	HotBytes         int64    `json:"hot_bytes"` // at its owner
	CachedBytes      int64    `json:"cached_bytes"`
}

// Promoted is the result of a promotion. It is unfinished, and can be repeated, if any volume failed.
type Promoted struct {
	Volumes    []PromotedVolume `json:"volumes"`
	Targets    int              `json:"targets"`
	Failed     int              `json:"failed"`
	Lossless   bool             `json:"lossless"` // every volume matches the receipt of its handover, and none reports lost writes
	Warnings   []string         `json:"warnings"`
	HandedOver bool             `json:"handed_over,omitempty"` // by the other site
	// DryRun means that nothing was changed. Obstacles are what would fail or be left out.
	DryRun    bool     `json:"dry_run,omitempty"`
	Obstacles []string `json:"obstacles,omitempty"`
}

// PromotedVolume is a volume that a promotion has taken over, or failed to.
type PromotedVolume struct {
	UUID      string     `json:"uuid"`
	Name      string     `json:"name"`
	LastWrite *time.Time `json:"last_write"` // null if it has none, or an earlier attempt took it over
	Error     string     `json:"error,omitempty"`
	Trashed   bool       `json:"trashed,omitempty"` // see Volume.Trash
}

// StandbyStep asks a node for one step on one volume.
type StandbyStep struct {
	Step   string `json:"step"`
	Volume string `json:"volume"` // UUID
	URL    string `json:"url"`
	// Entry is the published record of a volume to promote, in JSON.
	Entry    string `json:"entry,omitempty"`
	SetAside bool   `json:"set_aside,omitempty"`
}

// StandbyStepResult is what a step has found.
type StandbyStepResult struct {
	Restored  bool      `json:"restored,omitempty"` // by another site
	Diverged  bool      `json:"diverged,omitempty"`
	Absent    bool      `json:"absent,omitempty"` // from the bucket
	LastWrite time.Time `json:"last_write,omitzero"`
	Warnings  []string  `json:"warnings,omitempty"`
	// LSN and Generation are those of a volume that has just been promoted.
	LSN        uint64 `json:"lsn,omitempty"`
	Generation uint64 `json:"generation,omitempty"`
}

// Standby implements StandbyService.
func (c *Client) Standby(ctx context.Context) (Standby, error) {
	return call[Standby](ctx, c, http.MethodGet, "/v1/standby", nil)
}

// PublishSite implements StandbyService.
func (c *Client) PublishSite(ctx context.Context, r PublishSite) (Standby, error) {
	return call[Standby](ctx, c, http.MethodPost, "/v1/standby/publish", r)
}

// FollowSite implements StandbyService.
func (c *Client) FollowSite(ctx context.Context, r FollowSite) (Standby, error) {
	return call[Standby](ctx, c, http.MethodPost, "/v1/standby/follow", r)
}

// PromoteSite implements StandbyService.
func (c *Client) PromoteSite(ctx context.Context, r PromoteSite) (Promoted, error) {
	return call[Promoted](ctx, c, http.MethodPost, "/v1/standby/promote", r)
}

// HandOverSite implements StandbyService.
func (c *Client) HandOverSite(ctx context.Context, r HandOverSite) (Standby, error) {
	return call[Standby](ctx, c, http.MethodPost, "/v1/standby/handover", r)
}

// StopStandby implements StandbyService.
func (c *Client) StopStandby(ctx context.Context) error {
	return only(call[none](ctx, c, http.MethodDelete, "/v1/standby", nil))
}

// NodeStandby implements StandbyService.
func (c *Client) NodeStandby(ctx context.Context) (Standby, error) {
	return call[Standby](ctx, c, http.MethodGet, "/v1/standby/node", nil)
}

// StandbyStep implements StandbyService.
func (c *Client) StandbyStep(ctx context.Context, r StandbyStep) (StandbyStepResult, error) {
	return call[StandbyStepResult](ctx, c, http.MethodPost, "/v1/standby/step", r)
}
