package health

import "github.com/isergate/isergate/gateway/api"

// Kind is what all problems of one code share.
type Kind struct {
	Code     api.ProblemCode
	Severity api.Severity // the usual one
	Title    string
	Action   string
}

// Kinds lists every code. Problems of equal severity are shown in this order.
var Kinds = []Kind{
	{api.ProblemNoQuorum, api.SeverityCritical, "No quorum", ""},
	{api.ProblemWritesLost, api.SeverityCritical, "Writes may be lost", api.ActionAcknowledge},
	{api.ProblemSiteTakenOver, api.SeverityCritical, "Another site was promoted", ""},
	{api.ProblemHostCutOff, api.SeverityCritical, "Host cut off", api.ActionAcknowledge},
	{api.ProblemVolumeNotServed, api.SeverityCritical, "Not served", ""},
	{api.ProblemKeyMissing, api.SeverityCritical, "Master key missing", ""},
	{api.ProblemBucketDamaged, api.SeverityCritical, "Bucket damaged", ""},
	{api.ProblemBucketUnreachable, api.SeverityCritical, "Bucket unreachable", ""},
	{api.ProblemBucketUnsafe, api.SeverityCritical, "Bucket deletes or archives data", ""},
	{api.ProblemBucketFull, api.SeverityCritical, "Bucket full", ""},
	{api.ProblemContractUnmet, api.SeverityCritical, "Durability not met", ""},
	{api.ProblemVolumeStalled, api.SeverityCritical, "I/O stalled", ""},
	{api.ProblemMirrorDiverged, api.SeverityCritical, "Mirror diverged", ""},
	{api.ProblemRecoveryFailed, api.SeverityCritical, "Not restorable", ""},
	{api.ProblemGuardLifted, api.SeverityWarning, "Risky changes by tokens", api.ActionAcknowledge},
	{api.ProblemNodeDown, api.SeverityWarning, "Node down", ""},
	{api.ProblemNodeSlow, api.SeverityWarning, "Node slow", ""},
	{api.ProblemTooFewCopies, api.SeverityWarning, "Too few copies", ""},
	{api.ProblemBucketsDiffer, api.SeverityWarning, "Nodes use different buckets", ""},
	{api.ProblemSettingsDiffer, api.SeverityWarning, "Nodes have different settings", ""},
	{api.ProblemRestartPending, api.SeverityWarning, "Restart needed", ""},
	{api.ProblemJournalFilling, api.SeverityWarning, "Journal filling", ""},
	{api.ProblemBucketThrottled, api.SeverityWarning, "Bucket throttled", ""},
	{api.ProblemUploadsBehind, api.SeverityWarning, "Uploads behind", ""},
	{api.ProblemRecoveryPointMissed, api.SeverityWarning, "Recovery point missed", ""},
	{api.ProblemStandbyBehind, api.SeverityWarning, "Standby behind", ""},
	{api.ProblemStandbyNotReady, api.SeverityWarning, "Standby not ready", ""},
	{api.ProblemMirrorBehind, api.SeverityWarning, "Mirror behind", ""},
	{api.ProblemPurgeSuspended, api.SeverityWarning, "Purges suspended", api.ActionAcknowledge},
	{api.ProblemLimitNear, api.SeverityWarning, "Limit nearly reached", ""},
	{api.ProblemScheduleFailing, api.SeverityWarning, "Snapshot schedule failing", ""},
	{api.ProblemNodeImpaired, api.SeverityWarning, "Node impaired", ""},
	{api.ProblemCredentialExpiring, api.SeverityWarning, "Certificate or token expiring", ""},
	{api.ProblemCollectionFailing, api.SeverityWarning, "Garbage collection failing", ""},
	{api.ProblemJobFailing, api.SeverityWarning, "Background job failing", ""},
	{api.ProblemOverBudget, api.SeverityWarning, "Over budget", ""},
	{api.ProblemPinFailed, api.SeverityWarning, "Pin failed", ""},
	{api.ProblemWebhookFailing, api.SeverityWarning, "Webhook failing", ""},
	{api.ProblemLocalBucket, api.SeverityNotice, "Bucket is on the node", api.ActionDismiss},
	{api.ProblemWeakPolicy, api.SeverityNotice, "Weak durability", api.ActionDismiss},
	{api.ProblemHostDisconnected, api.SeverityNotice, "Host not connected", api.ActionDismiss},
	{api.ProblemSinglePath, api.SeverityNotice, "Host has one path", api.ActionDismiss},
	{api.ProblemPathMissing, api.SeverityNotice, "Host lacks a path", api.ActionDismiss},
	{api.ProblemWrongTransport, api.SeverityNotice, "Host uses the wrong transport", api.ActionDismiss},
	{api.ProblemPurgeWithheld, api.SeverityNotice, "Mirror keeps a purged volume", api.ActionDismiss},
	{api.ProblemImportInterrupted, api.SeverityNotice, "Import interrupted", api.ActionDismiss},
	{api.ProblemUpgradePending, api.SeverityNotice, "Upgrade not finalized", api.ActionDismiss},
}

// rank orders severities, the worst first.
var rank = map[api.Severity]int{api.SeverityCritical: 0, api.SeverityWarning: 1, api.SeverityNotice: 2, api.SeverityOK: 3}

// Verdict returns the worst severity of sorted problems. Notices do not count.
func Verdict(problems []api.Problem) api.Severity {
	if len(problems) == 0 || problems[0].Severity == api.SeverityNotice {
		return api.SeverityOK
	}
	return problems[0].Severity
}
