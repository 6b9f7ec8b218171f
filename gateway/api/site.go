package api

import (
	"context"
	"net/http"
	"net/url"
)

// MaxExportBytes bounds an Export in JSON.
const MaxExportBytes = 16 << 20

// SiteService is implemented by a Service that can rebuild a lost site.
type SiteService interface {
	// ExportConfig returns the targets, LUN maps, ACLs and volume settings.
	ExportConfig(ctx context.Context, r ExportConfig) (Export, error)
	// ImportConfig adds what an export has and the site lacks. It removes nothing, weakens no
	// policy, and can be repeated.
	ImportConfig(ctx context.Context, r ImportConfig) (Imported, error)
	// Restorable returns a restore request for each volume of a bucket that the site lacks, or
	// has lost to a newer owner. The latter fails until the volume is deleted here. The request for
	// an unfinished import fails with ReasonImportUnfinished.
	Restorable(ctx context.Context, bucket string) ([]RestoreVolume, error)
}

// ExportConfig asks for an Export.
type ExportConfig struct {
	Passphrase []byte `json:"passphrase"` // encrypts the CHAP secrets; empty: they are left out
}

// Export is the configuration of a site.
type Export struct {
	Version int              `json:"isergate_export"` // of this format
	Volumes []ExportedVolume `json:"volumes"`
	Targets []ExportedTarget `json:"targets"`
	Secrets []byte           `json:"encrypted_secrets,omitempty"`

	Schedules []ScheduleSpec     `json:"schedules,omitempty"`
	Snapshots []ExportedSnapshot `json:"snapshots,omitempty"` // those with labels or retention
	Hosts     []ExportedHost     `json:"hosts,omitempty"`
}

// ExportedTarget is a target with its LUN map and ACL.
type ExportedTarget struct {
	Name string `json:"name"`
	LUNs []LUN  `json:"luns"`
	ACLs []ACL  `json:"acls"`
	// Host is as in Target. Scope is the prefix of the token that attached the volumes.
	Host  string `json:"host,omitempty"`
	Scope string `json:"scope,omitempty"`
	// Transport is the one that an attachment has stated for Host.
	Transport string `json:"transport,omitempty"`
}

// ImportConfig asks to apply an Export.
type ImportConfig struct {
	Export     Export `json:"export"`
	Passphrase []byte `json:"passphrase"`
	// SkipMissing leaves out absent volumes and ACL entries without their secret, instead of failing.
	SkipMissing bool `json:"skip_missing"`
	DryRun      bool `json:"dry_run"`
}

// Imported says what an import changed, and where the site still differs from the export.
type Imported struct {
	Changes  []string `json:"changes"`
	Warnings []string `json:"warnings"`
}

// ExportConfig implements SiteService.
func (c *Client) ExportConfig(ctx context.Context, r ExportConfig) (Export, error) {
	return call[Export](ctx, c, http.MethodPost, "/v1/config/export", r)
}

// ImportConfig implements SiteService.
func (c *Client) ImportConfig(ctx context.Context, r ImportConfig) (Imported, error) {
	return call[Imported](ctx, c, http.MethodPost, "/v1/config/import", r)
}

// Restorable implements SiteService.
func (c *Client) Restorable(ctx context.Context, bucket string) ([]RestoreVolume, error) {
	return call[[]RestoreVolume](ctx, c, http.MethodGet, "/v1/restore?from="+url.QueryEscape(bucket), nil)
}
