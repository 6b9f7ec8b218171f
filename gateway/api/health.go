package api

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/isergate/isergate/gateway/units"
)

// HealthService is implemented by a Service that lists the problems of its whole cluster.
type HealthService interface {
	// Health succeeds without quorum and with nodes down.
	Health(ctx context.Context) (Health, error)
	// AcknowledgeProblem closes a problem whose Action is ActionAcknowledge.
	AcknowledgeProblem(ctx context.Context, id string, r AcknowledgeProblem) error
	// DismissProblem marks a notice as dismissed for the volumes or hosts that it names now.
	DismissProblem(ctx context.Context, id string) error
	// RestoreProblem undoes DismissProblem.
	RestoreProblem(ctx context.Context, id string) error
	// RefusedLogins lists the recent refusals of all nodes, oldest first.
	RefusedLogins(ctx context.Context) (Gathered[RefusedLogin], error)
}

// Severity ranks a problem.
type Severity string

// The severities. SeverityOK is a verdict only.
const (
	SeverityCritical Severity = "critical" // data or availability is at risk
	SeverityWarning  Severity = "warning"  // protection is reduced
	SeverityNotice   Severity = "notice"   // a weak but chosen set-up; it does not change the verdict
	SeverityOK       Severity = "ok"
)

// ProblemCode is the stable name of a kind of problem. docs/runbook.md has an entry for each.
type ProblemCode string

// The problem codes.
const (
	ProblemWritesLost          ProblemCode = "writes_lost"
	ProblemNoQuorum            ProblemCode = "no_quorum"
	ProblemVolumeNotServed     ProblemCode = "volume_not_served"
	ProblemBucketDamaged       ProblemCode = "bucket_damaged"
	ProblemKeyMissing          ProblemCode = "key_missing"
	ProblemBucketUnreachable   ProblemCode = "bucket_unreachable"
	ProblemBucketFull          ProblemCode = "bucket_full"
	ProblemBucketThrottled     ProblemCode = "bucket_throttled"
	ProblemContractUnmet       ProblemCode = "contract_unmet"
	ProblemMirrorDiverged      ProblemCode = "mirror_diverged"
	ProblemRecoveryFailed      ProblemCode = "recovery_failed"
	ProblemMirrorBehind        ProblemCode = "mirror_behind"
	ProblemNodeDown            ProblemCode = "node_down"
	ProblemNodeSlow            ProblemCode = "node_slow"
	ProblemTooFewCopies        ProblemCode = "too_few_copies"
	ProblemJournalFilling      ProblemCode = "journal_filling"
	ProblemUploadsBehind       ProblemCode = "uploads_behind"
	ProblemRecoveryPointMissed ProblemCode = "recovery_point_missed"
	ProblemScheduleFailing     ProblemCode = "schedule_failing"
	ProblemBucketsDiffer       ProblemCode = "buckets_differ"
	ProblemSettingsDiffer      ProblemCode = "settings_differ"
	ProblemRestartPending      ProblemCode = "restart_pending"
	ProblemPinFailed           ProblemCode = "pin_failed"
	ProblemSiteTakenOver       ProblemCode = "site_taken_over"
	ProblemStandbyBehind       ProblemCode = "standby_behind"
	ProblemStandbyNotReady     ProblemCode = "standby_not_ready"
	ProblemPurgeSuspended      ProblemCode = "purge_suspended"
	ProblemOverBudget          ProblemCode = "over_budget"
	ProblemGuardLifted         ProblemCode = "guard_lifted"
	ProblemLimitNear           ProblemCode = "limit_near"
	ProblemWebhookFailing      ProblemCode = "webhook_failing"
	ProblemBucketUnsafe        ProblemCode = "bucket_unsafe"
	ProblemCollectionFailing   ProblemCode = "collection_failing"
	ProblemJobFailing          ProblemCode = "job_failing"
	ProblemNodeImpaired        ProblemCode = "node_impaired"
	ProblemCredentialExpiring  ProblemCode = "credential_expiring"
	ProblemSinglePath          ProblemCode = "single_path"
	ProblemPathMissing         ProblemCode = "path_missing"
	ProblemWrongTransport      ProblemCode = "wrong_transport"
	ProblemHostDisconnected    ProblemCode = "host_disconnected"
	ProblemHostCutOff          ProblemCode = "host_cut_off"
	ProblemVolumeStalled       ProblemCode = "volume_stalled"
	ProblemLocalBucket         ProblemCode = "local_bucket"
	ProblemWeakPolicy          ProblemCode = "weak_policy"
	ProblemUpgradePending      ProblemCode = "upgrade_pending"
	ProblemPurgeWithheld       ProblemCode = "purge_withheld"
	ProblemImportInterrupted   ProblemCode = "import_interrupted"
)

// What an operator can do with a problem, besides removing its cause.
const (
	ActionAcknowledge = "acknowledge"
	ActionDismiss     = "dismiss"
)

// Health is the state of a cluster, as one node sees it.
type Health struct {
	Verdict  Severity  `json:"verdict"`  // the worst severity, notices aside: ok, warning or critical
	Problems []Problem `json:"problems"` // most severe first, with dismissed notices last
	Silences []Silence `json:"silences,omitempty"`
	// Reach says how far back each versioned bucket and mirror can be restored.
	Reach []BucketReach `json:"reach,omitempty"`
	// Readiness is absent in the answer of an older release.
	Readiness *Readiness `json:"readiness,omitempty"`
}

// Readiness says whether the restart or replacement of a node is complete, so that the next node may
// follow. It depends only on the quorum, the volumes' copies and the hosts' paths.
type Readiness struct {
	Ready   bool     `json:"ready"`
	Pending []string `json:"pending,omitempty"` // what is still missing
}

// Problem is one cause, however many objects it affects.
type Problem struct {
	ID       string      `json:"id"` // the code, or CODE:SUBJECT; constant while the problem is open
	Code     ProblemCode `json:"code"`
	Severity Severity    `json:"severity"`
	Since    time.Time   `json:"since"`
	Title    string      `json:"title"`             // a few words, the same for every problem of the code
	Summary  string      `json:"summary"`           // one sentence
	Detail   string      `json:"detail,omitempty"`  // the underlying error, to be shown on request
	Next     string      `json:"next"`              // what to do
	Command  string      `json:"command,omitempty"` // a command line that helps with it

	Nodes    []string `json:"nodes,omitempty"`   // IDs
	Volumes  []string `json:"volumes,omitempty"` // names, sorted
	Hosts    []string `json:"hosts,omitempty"`   // names, or else initiator names; sorted
	Bucket   string   `json:"bucket,omitempty"`  // URL
	Schedule string   `json:"schedule,omitempty"`

	// Trashed has those of Volumes that are in the trash.
	Trashed []string `json:"trashed,omitempty"`

	LastLoss time.Time `json:"last_loss,omitzero"` // of writes_lost; for guard_lifted, the time of its newest entry

	Action    string `json:"action,omitempty"` // ActionAcknowledge or ActionDismiss
	Dismissed bool   `json:"dismissed,omitempty"`
	// SilencedUntil is the end of the last Silence that covers the problem.
	SilencedUntil time.Time `json:"silenced_until,omitzero"`
}

// LiveVolumes returns Volumes without Trashed.
func (p Problem) LiveVolumes() []string {
	return slices.DeleteFunc(slices.Clone(p.Volumes), func(name string) bool {
		_, trashed := slices.BinarySearch(p.Trashed, name)
		return trashed
	})
}

// DescribeVolumes returns a phrase that names the affected volumes, and counts the entries of the trash.
func (p Problem) DescribeVolumes() string {
	live := p.LiveVolumes()
	if len(live) == 0 && len(p.Trashed) > 0 {
		return TrashEntries(len(p.Trashed)) + " in the trash"
	}
	return AndTrash(units.Names("volume", live), len(p.Trashed))
}

// Advice returns the next step and its command as one text.
func (p Problem) Advice() string {
	if p.Command == "" {
		return p.Next
	}
	return p.Next + " Run: " + p.Command
}

// AcknowledgeProblem selects the losses that an operator has dealt with.
type AcknowledgeProblem struct {
	Volumes []string `json:"volumes"` // empty: all
	// Before keeps later losses open. Pass the time of the list that the operator saw.
	Before *time.Time `json:"before"`
}

// VolumeHealth is the worst problem of a volume, dismissed notices aside.
type VolumeHealth struct {
	Severity Severity    `json:"severity"`
	Title    string      `json:"title"` // of the problem; without one "Healthy", "Importing" or the like
	Code     ProblemCode `json:"code,omitempty"`
}

// Survival is how many more nodes can fail while a volume keeps its flushed writes and is served.
type Survival struct {
	NodeFailures int    `json:"node_failures"`
	AllNodes     bool   `json:"all_nodes,omitempty"` // after the loss of all nodes, a restore has every flushed write
	Text         string `json:"text"`                // such as "none", "1 node failure" or "loss of all nodes"
}

// LostWrites records that a volume lost acknowledged writes, until an operator acknowledges it.
type LostWrites struct {
	First  time.Time `json:"first"`
	Last   time.Time `json:"last"`
	Reason string    `json:"reason"` // of the last loss
}

// The values of ClusterNode.Condition.
const (
	NodeUp       = "up"
	NodeDown     = "down"
	NodeJoining  = "joining"
	NodeDraining = "draining"
	NodeNoQuorum = "no quorum"
	NodeUnknown  = "unknown" // the node that was asked has no quorum
)

// RefusedLogin counts the refusals of one initiator at one target of one node.
type RefusedLogin struct {
	Target    string    `json:"target"`
	Initiator string    `json:"initiator"` // as the initiator sent it: not authenticated
	Address   string    `json:"address"`   // of the last attempt
	Reason    string    `json:"reason"`    // of the last attempt
	Count     int       `json:"count"`
	Last      time.Time `json:"last"`
	Node      string    `json:"node"`
	// Detail explains Reason, and may quote the initiator. A connection that was refused before its
	// login has no Target and no Initiator.
	Detail string `json:"detail,omitempty"`
}

// The values of RefusedLogin.Reason.
const (
	RefusedNoACL          = "no_acl"
	RefusedAuthentication = "authentication_failed"
	RefusedNoTarget       = "no_such_target"
	RefusedNoResources    = "out_of_resources"
	RefusedUnavailable    = "unavailable" // the node is starting, stopping or without quorum
	RefusedProtocol       = "protocol_error"
)

func problemPath(id, verb string) string { return "/v1/problems/" + url.PathEscape(id) + "/" + verb }

// Health implements HealthService.
func (c *Client) Health(ctx context.Context) (Health, error) {
	return call[Health](ctx, c, http.MethodGet, "/v1/problems", nil)
}

// AcknowledgeProblem implements HealthService.
func (c *Client) AcknowledgeProblem(ctx context.Context, id string, r AcknowledgeProblem) error {
	return only(call[none](ctx, c, http.MethodPost, problemPath(id, "acknowledge"), r))
}

// DismissProblem implements HealthService.
func (c *Client) DismissProblem(ctx context.Context, id string) error {
	return only(call[none](ctx, c, http.MethodPost, problemPath(id, "dismiss"), nil))
}

// RestoreProblem implements HealthService.
func (c *Client) RestoreProblem(ctx context.Context, id string) error {
	return only(call[none](ctx, c, http.MethodDelete, problemPath(id, "dismiss"), nil))
}

// RefusedLogins implements HealthService.
func (c *Client) RefusedLogins(ctx context.Context) (Gathered[RefusedLogin], error) {
	return call[Gathered[RefusedLogin]](ctx, c, http.MethodGet, "/v1/refused-logins", nil)
}
