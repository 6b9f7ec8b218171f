package api

import (
	"context"
	"net/http"
	"regexp"
)

// SettingsService is the optional part of a Service that keeps the site's settings. They override
// the configuration files of all nodes.
type SettingsService interface {
	// Settings returns the configuration of all nodes, without secrets.
	Settings(ctx context.Context) (Settings, error)
	// ChangeSettings has each node that is online check a change, and commits all of it or nothing.
	// It returns the settings that the request names.
	ChangeSettings(ctx context.Context, r ChangeSettings) (Settings, error)
	// NodeSettings returns this node's values by key.
	NodeSettings(ctx context.Context) (map[string]SettingValue, error)
	// CheckSettings finds out whether this node could run with a change.
	CheckSettings(ctx context.Context, r ChangeSettings) (SettingsCheck, error)
}

// SettingAccess says how a setting can be changed.
type SettingAccess string

// The kinds of access.
const (
	SetByAdmin  SettingAccess = "admin"  // with an admin token, or through a node's socket
	SetBySocket SettingAccess = "socket" // only through a node's socket
	SetInFile   SettingAccess = "file"   // only in each node's configuration file
)

// Settings is the configuration of a site, or a part of it.
type Settings struct {
	Items []Setting `json:"items"`
	// Unreachable names the nodes whose values are missing. They apply a change when they return.
	Unreachable []string `json:"unreachable"`
	// Changed is false if the site already had the settings of a ChangeSettings.
	Changed  bool     `json:"changed,omitempty"`
	Warnings []string `json:"warnings,omitempty"`
}

// Setting is one configuration key.
type Setting struct {
	Key          string        `json:"key"`
	Summary      string        `json:"summary,omitempty"`
	Access       SettingAccess `json:"access"`
	NeedsRestart bool          `json:"needs_restart"` // after a change for the site
	// Values has one entry if all nodes agree.
	Values []SettingOnNodes `json:"values"`
}

// SettingOnNodes is a value, and the names of the nodes that have it.
type SettingOnNodes struct {
	SettingValue
	Nodes []string `json:"nodes"`
}

// SettingValue is a node's value of a setting.
type SettingValue struct {
	Value  string `json:"value"` // in the syntax of the configuration file, unless it is a secret
	Words  string `json:"words"`
	Source string `json:"source"` // flag, site, file or default
	// UntilRestart, if present, is the value in words that is still in force.
	UntilRestart string `json:"until_restart,omitempty"`
}

// ChangeSettings sets and removes settings of the site.
type ChangeSettings struct {
	// Set has values by key, in the syntax of the configuration file.
	Set map[string]string `json:"set,omitempty"`
	// Unset lists the keys for which each node's own value applies again. The S3 key is "s3_key".
	Unset []string `json:"unset,omitempty"`
	// S3Key applies to every bucket except the mirrors that have their own.
	S3Key *MirrorCredentials `json:"s3_key,omitempty"`
	// Force accepts values that are valid, but probably mistakes.
	Force  bool `json:"force,omitempty"`
	DryRun bool `json:"dry_run,omitempty"`
}

// SettingsCheck is one node's verdict on a change.
type SettingsCheck struct {
	Refusals []string                `json:"refusals,omitempty"`
	Doubts   []string                `json:"doubts,omitempty"` // Force overrides these
	Warnings []string                `json:"warnings,omitempty"`
	Values   map[string]SettingValue `json:"values,omitempty"` // after the change
}

// secretSetting is generous, because a refused request may have a mistyped key.
var secretSetting = regexp.MustCompile(`(?i)url|://|secret|pass|token|key`)

// settingName matches what can be a key, unlike a URL or a token that was given in place of one.
var settingName = regexp.MustCompile(`^(s3_key|[a-z_.]{1,40})$`)

// forAudit returns the request without the keys and values that may be secrets.
func (r ChangeSettings) forAudit() ChangeSettings {
	const redacted = "[redacted]"
	out := r
	out.Set, out.Unset, out.S3Key = map[string]string{}, nil, nil
	for key, value := range r.Set {
		if !settingName.MatchString(key) {
			key, value = redacted, redacted
		} else if secretSetting.MatchString(key + value) {
			value = redacted
		}
		out.Set[key] = value
	}
	for _, key := range r.Unset {
		if !settingName.MatchString(key) {
			key = redacted
		}
		out.Unset = append(out.Unset, key)
	}
	if r.S3Key != nil {
		out.Set["s3_key"] = redacted
	}
	return out
}

// Settings implements SettingsService.
func (c *Client) Settings(ctx context.Context) (Settings, error) {
	return call[Settings](ctx, c, http.MethodGet, "/v1/settings", nil)
}

// ChangeSettings implements SettingsService.
func (c *Client) ChangeSettings(ctx context.Context, r ChangeSettings) (Settings, error) {
	return call[Settings](ctx, c, http.MethodPatch, "/v1/settings", r)
}

// NodeSettings implements SettingsService.
func (c *Client) NodeSettings(ctx context.Context) (map[string]SettingValue, error) {
	return call[map[string]SettingValue](ctx, c, http.MethodGet, "/v1/node/settings", nil)
}

// CheckSettings implements SettingsService.
func (c *Client) CheckSettings(ctx context.Context, r ChangeSettings) (SettingsCheck, error) {
	return call[SettingsCheck](ctx, c, http.MethodPost, "/v1/node/settings/check", r)
}
