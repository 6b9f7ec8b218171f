package api

import (
	"net/http"
	"strconv"
)

// table is the whole API. It drives the handlers, the role checks, the audit log, the routing to a
// volume's owner, the OpenAPI document and the manual's list. A route is served if the Service has its
// interface. It is closed to scoped tokens unless its row says scoped or scopedBody. Before you open
// one, check that its reply and its errors name nothing outside the scope: see redact.
func table() []endpoint {
	return []endpoint{
		route("GET /v1/openapi.json", "getOpenAPI", RoleViewer, "Get this document", raw("application/json", serveOpenAPI), scoped),
		route("GET /v1/whoami", "whoAmI", RoleViewer, "Get the caller's name and role", bind(whoAmI), scoped),

		route("GET /v1/status", "getStatus", RoleViewer, "Get this node's status", plain(Service.Status)),
		route("GET /v1/capacity", "getCapacity", RoleViewer, "Get limits and this node's space", plain(OverviewService.Capacity), scoped),
		route("GET /v1/sessions", "listSessions", RoleViewer, "List this node's sessions", plain(Service.Sessions)),
		route("GET /v1/events?volume", "listEvents", RoleViewer, "List this node's events", named(Service.Events)),
		route("POST /v1/drain", "drain", RoleOperator, "Upload this node's dirty data", do(Service.Drain)),

		route("GET /v1/problems", "listProblems", RoleViewer, "List the problems of the cluster", plain(HealthService.Health)),
		route("POST /v1/problems/{problem}/acknowledge", "acknowledgeProblem", RoleOperator, "Acknowledge lost writes or a host that is cut off, or resume suspended purges", doNamedBody(HealthService.AcknowledgeProblem), propagate),
		route("POST /v1/problems/{problem}/dismiss", "dismissProblem", RoleOperator, "Dismiss a notice", doNamed(HealthService.DismissProblem), propagate),
		route("DELETE /v1/problems/{problem}/dismiss", "restoreProblem", RoleOperator, "Show a dismissed notice again", doNamed(HealthService.RestoreProblem), propagate),
		route("GET /v1/silences", "listSilences", RoleViewer, "List the silences in force", plain(SilenceService.Silences)),
		route("PUT /v1/silences/{problem}", "silenceProblem", RoleOperator, "Keep a problem, a code or all from the webhook for a time", namedBody(SilenceService.SilenceProblem), propagate, requires("duration_seconds")),
		route("DELETE /v1/silences/{problem}", "endSilence", RoleOperator, "End a silence early", doNamed(SilenceService.EndSilence), propagate),
		route("GET /v1/refused-logins", "listRefusedLogins", RoleViewer, "List the recently refused logins of all nodes", plain(HealthService.RefusedLogins)),
		route("POST /v1/webhook/test", "testWebhook", RoleOperator, "Send a test message to this node's webhook", do(SupportService.TestWebhook)),
		route("GET /v1/node/config", "getNodeConfig", RoleAdmin, "Get this node's configuration, without secrets", plain(SupportService.NodeConfig)),
		route("POST /v1/node/bucket-probe", "probeBucket", RoleAdmin, "Probe the bucket of new volumes with this node's keys", plain(ProbeService.ProbeBucket)),
		route("GET /v1/support-bundle", "getSupportBundle", RoleAdmin, "Download status, events, configuration and profiles, without secrets", raw(octetStream, serveSupportBundle)),

		route("GET /v1/overview", "getOverview", RoleViewer, "Get the state of all nodes and volumes", plain(OverviewService.Overview)),
		route("GET /v1/overview/stream", "streamOverview", RoleViewer, "Follow the overview as server-sent events", raw("text/event-stream", streamOverview)),
		route("GET /v1/report", "getReport", RoleViewer, "Get this node's part of the overview", plain(OverviewService.Report), betweenNodes),
		route("GET /v1/refresh", "refresh", RoleViewer, "Wait until this node has applied all committed changes", do(Refresher.Refresh), betweenNodes),
		route("GET /v1/charts?volume&seconds&end", "getCharts", RoleViewer, "Get load, latency and space for the seconds (default a day, at most 30 days) before the Unix time end (default now)", bind(getCharts), strictQuery),
		route("GET /v1/charts/recent?volume", "getRecentCharts", RoleViewer, "Get the load and latency that hosts have seen in the last five minutes", bind(getRecentCharts), strictQuery),
		route("GET /v1/timings?after", "getTimings", RoleViewer, "Get the times of the commands that have arrived at this node", bind(getTimings), betweenNodes),
		route("GET /v1/charts/files", "listChartFiles", RoleViewer, "List this node's chart files", plain(ChartService.ChartFiles), betweenNodes),
		route("GET /v1/charts/files/{file}?offset", "getChartFile", RoleViewer, "Get a part of a chart file", bind(getChartFile), betweenNodes),
		route("GET /v1/cost", "getCost", RoleViewer, "Estimate the monthly cost of the buckets", plain(CostService.Cost)),
		route("GET /v1/cost/prices?bucket", "getPrices", RoleViewer, "Get the prices of a bucket, by default that of new volumes", named(MeterService.Prices)),
		route("GET /v1/cost/meter", "getMeter", RoleViewer, "Get this node's counts by bucket and job", plain(MeterService.Meter), betweenNodes),
		route("GET /v1/cost/traffic", "getBucketTraffic", RoleViewer, "Get this node's traffic by volume", plain(CostService.BucketTraffic), betweenNodes),
		route("GET /v1/operations", "listOperations", RoleViewer, "List long-running work", plain(OverviewService.Operations)),
		route("GET /v1/jobs", "listJobs", RoleViewer, "List the background jobs of all nodes", plain(JobService.Jobs)),
		route("GET /v1/node/jobs", "listNodeJobs", RoleViewer, "List this node's background jobs", plain(JobService.NodeJobs), betweenNodes),
		route("GET /v1/hardware?omit", "listHardware", RoleViewer, "Get the CPU time and RDMA adapters of all nodes; omit may be adapters", named(HardwareService.Hardware)),
		route("GET /v1/node/hardware?omit", "getNodeHardware", RoleViewer, "Get this node's CPU time and RDMA adapters", named(HardwareService.NodeHardware), betweenNodes),

		route("GET /v1/volumes?label&deleted&after&limit", "listVolumes", RoleViewer, "List volumes", bind(listVolumes), current, atRouter, scoped),
		route("POST /v1/volumes", "createVolume", RoleOperator, "Create a volume", body(Service.CreateVolume), repeatable, propagate,
			requires("name size_bytes"), scopedBody(policyFields+"name block_size labels compress encrypt limits", newName)),
		route("GET /v1/volumes/{name}", "getVolume", RoleViewer, "Get a volume", named(Service.Volume), atOwner, orHere, scoped),
		route("GET /v1/volumes/{name}/history", "getVolumeHistory", RoleViewer, "Get the last hour of load and latency", named(HistoryService.VolumeHistory), atOwner),
		route("PATCH /v1/volumes/{name}", "changeVolume", RoleOperator, "Resize a volume or change its settings", namedBody(Service.ChangeVolume), atOwner,
			scopedBody(policyFields+"compress max_iops max_bytes_per_second burst_seconds")),
		route("DELETE /v1/volumes/{name}", "deleteVolume", RoleOperator, "Delete a volume", doNamedBody(Service.DeleteVolume), atOwner, orHereIfOrphaned, refresh, repeatable,
			scopedBody("purge purge_after_seconds", keepListed)),
		route("POST /v1/volumes/{name}/undelete", "undeleteVolume", RoleOperator, "Bring back a volume that waits for its purge", namedBody(TrashService.UndeleteVolume), current, repeatable, propagate, scopedBody("as"), byFormerName),
		route("GET /v1/unpurged-volumes", "listUnpurgedVolumes", RoleViewer, "List the volumes that were deleted without a purge, from the bucket", plain(UnpurgedService.UnpurgedVolumes), current),
		route("PATCH /v1/volumes/{name}/labels", "changeLabels", RoleOperator, "Set and remove labels", namedBody(Labeler.ChangeLabels), scopedBody("set remove")),
		route("PUT /v1/volumes/{name}/protection", "protectVolume", RoleOperator, "Refuse deletion, purge and rollback of a volume", named(Protector.ProtectVolume), current, propagate),
		route("DELETE /v1/volumes/{name}/protection", "unprotectVolume", RoleOperator, "Remove a volume's protection", named(Protector.UnprotectVolume), current, propagate),
		route("POST /v1/volumes/{name}/rename", "renameVolume", RoleOperator, "Rename a volume", namedBody(Renamer.RenameVolume), atOwner, refresh,
			requires("name"), scopedBody("name", newName)),
		route("PUT /v1/volumes/{name}/owner", "moveVolume", RoleOperator, "Move a volume to a node, and keep it there", doNamedBody(PlacementService.MoveVolume), current, propagate, requires("node")),
		route("DELETE /v1/volumes/{name}/owner", "releaseVolume", RoleOperator, "Let the cluster choose a volume's owner", doNamed(PlacementService.ReleaseVolume), current, propagate),
		route("POST /v1/volumes/{name}/wait", "waitVolume", RoleOperator, "Wait for a persistence level", namedBody(Service.WaitVolume), atOwner,
			requires("level"), scopedBody("level timeout_seconds")),
		route("POST /v1/volumes/{name}/upload", "uploadVolume", RoleAdmin, "Upload dirty data for a replica", doNamed(Uploader.UploadVolume), betweenNodes),
		route("DELETE /v1/volumes/{name}/reservations", "clearReservations", RoleOperator, "Clear persistent reservations", named(Service.ClearReservations), atOwner),
		route("POST /v1/volumes/{name}/prefetch", "startPrefetch", RoleOperator, "Load a volume into the read cache", named(CacheService.StartPrefetch), atOwner),
		route("DELETE /v1/volumes/{name}/prefetch", "cancelPrefetch", RoleOperator, "Cancel a prefetch", named(CacheService.CancelPrefetch), atOwner),
		route("POST /v1/volumes/{name}/check-pin", "checkPin", RoleOperator, "Check for room to pin a volume", doNamedBody(CacheService.CheckPin), betweenNodes),
		route("POST /v1/volumes/{name}/gc", "collectVolume", RoleOperator, "Collect a volume's garbage now", namedBody(Collector.CollectVolume), atOwner),
		route("POST /v1/volumes/{name}/verify", "verifyVolume", RoleOperator, "Check a volume's objects", named(Verifier.VerifyVolume), atOwner),
		route("POST /v1/volumes/{name}/check-recovery", "checkRecovery", RoleOperator, "Prove a volume restorable", named(RecoveryService.CheckRecovery), atOwner),
		route("GET /v1/recovery", "listRecoveryChecks", RoleViewer, "List the last recovery checks", plain(RecoveryService.Recovery), current),
		route("POST /v1/volumes/{name}/repair", "repairVolume", RoleOperator, "Repair known damage from the read cache", named(Collector.RepairVolume), atOwner),
		route("POST /v1/volumes/{name}/accept-loss", "acceptLoss", RoleOperator, "Stop reporting known damage", named(Verifier.AcceptLoss), atOwner),

		route("PUT /v1/volumes/{name}/image?"+importQuery(), "importImage", RoleOperator, "Create a volume from a disk image", bind(importImage), binaryBody, strictQuery, propagate),
		route("GET /v1/volumes/{name}/image?format&since", "exportImage", RoleOperator, "Download a volume as a disk image", raw(octetStream, exportImage), strictQuery),
		route("GET /v1/volumes/{name}/past?at", "holdPast", RoleOperator, "Describe a temporary snapshot of a past time in one line of JSON, and keep it until the caller disconnects", raw(octetStream, holdPast), strictQuery),
		route("POST /v1/volumes/{name}/import", "beginImport", RoleOperator, "Begin a pass that creates a volume, resumes its import or updates it", namedBody(ImportPassService.BeginImport), current, propagate, requires("source")),
		route("GET /v1/volumes/{name}/import/digests?pass&offset", "getImportDigests", RoleOperator, "Get the digests of a volume's blocks during a pass", bind(importDigests), atOwner, strictQuery),
		route("DELETE /v1/volumes/{name}/import", "cancelImport", RoleOperator, "Return a volume to the last finished pass of its import", named(ImportPassService.CancelImport), atOwner, refresh, propagate),
		route("POST /v1/volumes/{name}/import/start", "startPass", RoleAdmin, "Perform the owner's part of beginImport", namedBody(ImportStepService.StartPass), betweenNodes),
		route("PUT /v1/volumes/{name}/import/delta?pass&records", "applyDelta", RoleAdmin, "Write a part of a pass", raw("application/json", applyDelta), binaryBody, betweenNodes),
		route("PUT /v1/volumes/{name}/chunk", "writeChunk", RoleAdmin, "Write a part of an import", raw("application/json", writeChunk), binaryBody, betweenNodes),
		route("GET /v1/volumes/{name}/chunk?offset", "readChunk", RoleAdmin, "Read a part of an export", raw(octetStream, readChunk), betweenNodes),

		route("GET /v1/snapshots?volume&name&label&after&limit", "listAllSnapshots", RoleViewer, "List the snapshots of all volumes", bind(listAllSnapshots), current, strictQuery, scoped),
		route("GET /v1/volumes/{name}/snapshots", "listSnapshots", RoleViewer, "List a volume's snapshots", named(SnapshotService.Snapshots), atOwner, scoped),
		route("POST /v1/volumes/{name}/snapshots", "createSnapshot", RoleOperator, "Take a snapshot", namedBody(SnapshotService.CreateSnapshot), atOwner, repeatable,
			requires("name"), scopedBody("name labels retain"), snapshotterRule(takesFrozen)),
		route("GET /v1/volumes/{name}/snapshots/{snapshot}", "getSnapshot", RoleViewer, "Get a snapshot", named2(SnapshotService.Snapshot), atOwner, scoped),
		route("PATCH /v1/volumes/{name}/snapshots/{snapshot}", "changeSnapshot", RoleOperator, "Label or retain a snapshot", bind(changeSnapshot), atOwner,
			scopedBody("set remove retain")),
		route("DELETE /v1/volumes/{name}/snapshots/{snapshot}", "deleteSnapshot", RoleOperator, "Delete a snapshot", bind(deleteSnapshot), atOwner, repeatable, scoped,
			snapshotterRule(deletesFrozen)),
		route("POST /v1/volumes/{name}/snapshots/{snapshot}/wait", "waitSnapshot", RoleOperator, "Wait until a snapshot is in the bucket", named2(SnapshotService.WaitSnapshot), atOwner, scoped),
		route("GET /v1/volumes/{name}/snapshots/{snapshot}/diff?from&offset", "diffSnapshots", RoleViewer, "List the ranges changed since another snapshot", bind(diffSnapshots), atOwner, strictQuery, scoped),
		route("POST /v1/group-snapshots", "createGroupSnapshot", RoleOperator, "Take consistent snapshots of several volumes", body(SnapshotService.CreateGroupSnapshot), current, repeatable,
			requires("volumes name"), scopedBody("volumes name labels retain", ownGroup), snapshotterRule(takesFrozen)),
		route("POST /v1/volumes/{name}/snapshot-step", "snapshotStep", RoleAdmin, "Perform one step of a group snapshot", namedBody(SnapshotService.SnapshotStep), betweenNodes),
		route("GET /v1/volumes/{name}/timeline", "getVolumeTimeline", RoleViewer, "Get the window, cost and write rate of a volume's history", named(TimelineService.VolumeTimeline), atOwner),
		route("POST /v1/volumes/{name}/clone", "cloneVolume", RoleOperator, "Create a volume from a snapshot, a past time or a live volume", namedBody(SnapshotService.CloneVolume), atOwner, refresh, repeatable, propagate,
			requires("name"), scopedBody(policyFields+"snapshot name labels compress limits", newName)),
		route("POST /v1/volumes/{name}/rollback", "rollbackVolume", RoleOperator, "Return an unmapped volume to a snapshot or a past time", namedBody(SnapshotService.RollbackVolume), atOwner, refresh, scopedBody("snapshot")),
		route("POST /v1/volumes/{name}/revert", "revertVolume", RoleOperator, "Return a volume that no host uses to a past time or a snapshot, with an undo", namedBody(Reverter.RevertVolume), atOwner, refresh),
		route("POST /v1/volumes/{name}/flatten", "flattenVolume", RoleOperator, "Make a clone independent of its origin", named(SnapshotService.FlattenVolume), atOwner, scoped),
		route("GET /v1/schedules", "listSchedules", RoleViewer, "List snapshot schedules", plain(ScheduleService.Schedules), current),
		route("POST /v1/schedules", "createSchedule", RoleOperator, "Create or replace a snapshot schedule", body(ScheduleService.CreateSchedule), repeatable, requires("name")),
		route("DELETE /v1/schedules/{schedule}", "deleteSchedule", RoleOperator, "Delete a snapshot schedule", doNamed(ScheduleService.DeleteSchedule), repeatable),

		route("GET /v1/hosts", "listHosts", RoleViewer, "List hosts and their volumes", plain(HostService.Hosts), current),
		route("PUT /v1/hosts/{host}", "addHost", RoleOperator, "Give an initiator a name", namedBody(HostService.AddHost), current, propagate, requires("initiator")),
		route("PATCH /v1/hosts/{host}", "changeHost", RoleOperator, "Set a host's transport or kind; an empty one stays as it is", namedBody(HostChanger.ChangeHost), current, propagate, requires("transport")),
		route("DELETE /v1/hosts/{host}", "removeHost", RoleOperator, "Forget a host's name", doNamed(HostService.RemoveHost), repeatable, propagate),
		route("POST /v1/hosts/{host}/connect", "connectHost", RoleOperator, "Get the script that connects a host to its disks, with its CHAP secret", namedBody(HostService.ConnectHost), current),
		route("GET /v1/volumes/{name}/steps?change&host", "getHostSteps", RoleViewer, "Get what hosts must do after a create, clone, attach, resize, revert or detach, or to release a disk", bind(getHostSteps), current, strictQuery),
		route("GET /v1/attachments?volume&host", "listAttachments", RoleViewer, "List attachments", named2(AttachService.Attachments), current, strictQuery, scoped),
		route("PUT /v1/volumes/{name}/attachments/{host}", "attachVolume", RoleOperator, "Give a host access to a volume or snapshot", bind(attachVolume), current, repeatable,
			scopedBody("exclusive read_only transport")),
		route("DELETE /v1/volumes/{name}/attachments/{host}", "detachVolume", RoleOperator, "End a host's access and its commands in flight", named2(AttachService.DetachVolume), current, repeatable, scoped),
		route("POST /v1/volumes/{name}/detach-all", "detachAll", RoleOperator, "Detach a volume from all hosts", named(AttachService.DetachAll), current, repeatable, scoped),
		route("POST /v1/volumes/{name}/fence", "fenceVolume", RoleOperator, "Perform one node's part of a detach", doNamed(AttachService.FenceVolume), betweenNodes),

		route("GET /v1/targets", "listTargets", RoleViewer, "List targets", plain(Service.Targets), current),
		route("POST /v1/targets", "createTarget", RoleOperator, "Create a target", body(Service.CreateTarget), repeatable, propagate, requires("name")),
		route("GET /v1/targets/{target}", "getTarget", RoleViewer, "Get a target", named(LookupService.Target), current),
		route("DELETE /v1/targets/{target}", "deleteTarget", RoleOperator, "Delete a target", doNamed(Service.DeleteTarget), repeatable, propagate),
		route("GET /v1/targets/{target}/initiators", "listInitiators", RoleViewer, "List the initiators logged in on any node", named(InitiatorService.Initiators)),
		route("GET /v1/targets/{target}/connect?for&initiator", "getConnectCommands", RoleViewer, "Get the commands that attach a target to a host", bind(connect)),
		route("POST /v1/targets/{target}/luns", "mapLUN", RoleOperator, "Map a volume or snapshot; as admin, another site's snapshot", bind(mapLUN), repeatable, propagate, requires("volume")),
		route("DELETE /v1/targets/{target}/luns/{lun}?volume", "unmapLUN", RoleOperator, "Unmap a LUN; with volume, only if it maps that one", bind(unmapLUN), repeatable, propagate),
		route("POST /v1/targets/{target}/acls", "addACL", RoleOperator, "Add or replace an ACL entry", namedBody(Service.AddACL), repeatable, propagate, requires("initiator")),
		route("DELETE /v1/targets/{target}/acls/{initiator}", "removeACL", RoleOperator, "Remove an ACL entry", bind(removeACL), repeatable, propagate),
		route("POST /v1/targets/{target}/acls/{initiator}/rotation", "rotateCHAP", RoleOperator, "Start a CHAP rotation", bind(rotateCHAP), propagate, requires("chap_secret")),
		route("DELETE /v1/targets/{target}/acls/{initiator}/rotation", "finishCHAPRotation", RoleOperator, "Finish a CHAP rotation", named2(CHAPRotationService.FinishCHAPRotation), propagate),

		// These make the node open a URL of the caller's choice, or handle every secret.
		route("GET /v1/restore?from", "listRestorable", RoleAdmin, "List a bucket's volumes that this site lacks", named(SiteService.Restorable)),
		route("POST /v1/restore", "restoreVolume", RoleAdmin, "Restore a volume from a bucket", body(Service.RestoreVolume), requires("from volume"), socketIfDelayed),
		route("POST /v1/buckets/repoint", "repointBucket", RoleAdmin, "Switch volumes to a copy of their bucket", body(BucketService.RepointBucket), requires("from to"), socketIfDelayed),
		route("POST /v1/volumes/{name}/repoint", "repointStep", RoleAdmin, "Perform one step of a switch", namedBody(BucketService.RepointStep), betweenNodes),
		route("GET /v1/mirrors", "listMirrors", RoleViewer, "List the mirrors and their lag", plain(MirrorService.Mirrors), current),
		route("POST /v1/mirrors", "addMirror", RoleAdmin, "Keep a second bucket current", body(MirrorService.AddMirror), current, repeatable, propagate),
		route("PATCH /v1/mirrors/{mirror}", "changeMirror", RoleAdmin, "Change a mirror's credentials or delay", namedBody(MirrorService.ChangeMirror), current, propagate),
		route("DELETE /v1/mirrors/{mirror}", "removeMirror", RoleAdmin, "Stop updating a mirror", doNamed(MirrorService.RemoveMirror), repeatable, propagate),
		route("POST /v1/mirrors/{mirror}/wait", "waitMirror", RoleOperator, "Wait until a mirror has all writes", namedBody(MirrorService.WaitMirror), current),
		route("POST /v1/mirrors/{mirror}/wait-here", "waitMirrorHere", RoleOperator, "Perform one node's part of a wait", namedBody(MirrorService.WaitMirrorHere), betweenNodes),
		route("POST /v1/mirrors/{mirror}/switch", "switchToMirror", RoleAdmin, "Replace a bucket with its mirror", namedBody(MirrorService.SwitchToMirror), current, propagate, socketIfDelayed),
		route("GET /v1/settings", "getSettings", RoleAdmin, "Get the settings of all nodes with their sources, without secrets", plain(SettingsService.Settings)),
		route("PATCH /v1/settings", "changeSettings", RoleAdmin, "Change settings for the whole site; most need a node's socket", body(SettingsService.ChangeSettings), current, propagate),
		route("GET /v1/node/settings", "getNodeSettings", RoleAdmin, "Get this node's settings", plain(SettingsService.NodeSettings), betweenNodes),
		route("POST /v1/node/settings/check", "checkSettings", RoleAdmin, "Check a change of settings on this node", body(SettingsService.CheckSettings), betweenNodes),
		route("POST /v1/config/export", "exportConfig", RoleAdmin, "Export targets, ACLs and settings", body(SiteService.ExportConfig)),
		route("POST /v1/config/import", "importConfig", RoleAdmin, "Import an export", body(SiteService.ImportConfig), largeBody, propagate, requires("export"), socketIfDelayed),

		route("GET /v1/standby", "getStandby", RoleViewer, "Get the site's role, and what a promotion would lose", plain(StandbyService.Standby), current),
		route("POST /v1/standby/publish", "publishSite", RoleAdmin, "Publish the configuration and progress for a standby site", body(StandbyService.PublishSite), current),
		route("POST /v1/standby/follow", "followSite", RoleAdmin, "Become the standby of the site that publishes in a bucket", body(StandbyService.FollowSite), current, socketIfDelayed),
		route("POST /v1/standby/promote", "promoteSite", RoleAdmin, "Take over the followed site's volumes and targets", body(StandbyService.PromoteSite), current, propagate, socketIfDelayed),
		route("POST /v1/standby/handover", "handOverSite", RoleAdmin, "Give all volumes and targets up to the standby site", body(StandbyService.HandOverSite), current, socketIfDelayed),
		route("DELETE /v1/standby", "stopStandby", RoleAdmin, "Stop publishing or following", do(StandbyService.StopStandby), current, propagate, socketIfDelayed),
		route("GET /v1/standby/node", "getNodeStandby", RoleViewer, "Get this node's part of the standby's status", plain(StandbyService.NodeStandby), betweenNodes),
		route("POST /v1/standby/step", "standbyStep", RoleAdmin, "Perform one step of a promotion or a handover", body(StandbyService.StandbyStep), betweenNodes),

		route("GET /v1/cluster", "getCluster", RoleViewer, "List the members", plain(Service.Cluster)),
		route("GET /v1/cluster/sessions", "listClusterSessions", RoleViewer, "List the sessions of all nodes", plain(OverviewService.ClusterSessions)),
		route("GET /v1/cluster/events?volume", "listClusterEvents", RoleViewer, "List the events of all nodes", named(OverviewService.ClusterEvents)),
		route("POST /v1/cluster/init", "initCluster", RoleAdmin, "Create a cluster", do(Service.InitCluster), socketIfDelayed),
		route("POST /v1/cluster/join", "joinCluster", RoleAdmin, "Join a cluster", bind(joinCluster), requires("token"), socketIfDelayed),
		route("POST /v1/cluster/tokens", "createJoinToken", RoleAdmin, "Create a join token", body(Service.NewToken), socketIfDelayed),
		route("POST /v1/cluster/authority/rotate", "rotateAuthority", RoleAdmin, "Replace the certificate authority", do(AuthorityService.RotateAuthority)),
		route("PATCH /v1/cluster/nodes/{node}", "changeNode", RoleOperator, "Drain or undrain a node; as admin, remove it", bind(changeNode), requires("state")),
		route("PUT /v1/cluster/nodes/{node}/maintenance", "startMaintenance", RoleOperator, "Start or extend a node's maintenance", doNamedBody(PlacementService.StartMaintenance), requires("duration_seconds")),
		route("DELETE /v1/cluster/nodes/{node}/maintenance", "endMaintenance", RoleOperator, "End a node's maintenance", doNamed(PlacementService.EndMaintenance)),
		route("POST /v1/cluster/nodes/{node}/lead", "transferLeadership", RoleOperator, "Make a node the leader", doNamed(Service.TransferLeadership)),

		route("GET /v1/upgrade", "getUpgrade", RoleViewer, "Get the format level and what each node supports", plain(UpgradeService.Upgrade), current),
		route("POST /v1/upgrade/finalize", "finalizeUpgrade", RoleAdmin, "Raise the format level; this cannot be undone", plain(UpgradeService.FinalizeUpgrade)),

		route("GET /v1/keys", "getKeys", RoleViewer, "List the master key IDs of nodes and volumes", plain(KeyService.Keys), current),
		route("POST /v1/keys/rotate", "rotateKeys", RoleAdmin, "Wrap all data keys with the first master key", plain(KeyService.RotateKeys)),
		route("GET /v1/keys/node", "getNodeKeys", RoleViewer, "List this node's master key IDs", plain(KeyService.NodeKeys), betweenNodes),
		route("POST /v1/keys/node", "reloadNodeKeys", RoleAdmin, "Read this node's master keys again", plain(KeyService.ReloadNodeKeys), betweenNodes),
		route("POST /v1/volumes/{name}/rewrap", "rewrapVolume", RoleAdmin, "Perform one step of a rotation", doNamed(KeyService.RewrapVolume), betweenNodes),

		route("GET /v1/tokens", "listTokens", RoleAdmin, "List API tokens", plain(AccessService.AccessTokens)),
		route("POST /v1/tokens", "createToken", RoleAdmin, "Create an API token", body(AccessService.CreateAccessToken), requires("name role")),
		route("DELETE /v1/tokens/{token}", "revokeToken", RoleAdmin, "Revoke an API token", doNamed(AccessService.RevokeAccessToken), repeatable),
		route("GET /v1/audit", "listAudit", RoleAdmin, "Read this node's audit log", plain(AccessService.Audit)),
		route("GET /v1/cluster/audit", "listClusterAudit", RoleAdmin, "Read the audit logs of all nodes", plain(AccessService.ClusterAudit)),
	}
}

func serveOpenAPI(_ Service, _ request, w http.ResponseWriter) error {
	write(w, http.StatusOK, openAPI())
	return nil
}

func whoAmI(_ Service, c request, _ none) (Principal, error) {
	c.principal.DeletionDelaySeconds = CallerOf(c.ctx).DeletionDelay.Seconds()
	return c.principal, nil
}

func mapLUN(s Service, c request, in MapLUN) (LUN, error) {
	if in.From != "" { // the node opens a URL of the caller's choice
		if err := c.principal.require(RoleAdmin); err != nil {
			return LUN{}, err
		}
	}
	return s.MapLUN(c.ctx, c.args[0], in)
}

func unmapLUN(s Service, c request, _ none) (none, error) {
	lun, err := strconv.ParseUint(c.args[1], 10, 16)
	if err != nil {
		return none{}, Errorf(CodeInvalid, "invalid logical unit number %q", c.args[1])
	}
	if c.args[2] == "" {
		return none{}, s.UnmapLUN(c.ctx, c.args[0], uint16(lun))
	}
	if u, ok := s.(Unmapper); ok {
		return none{}, u.UnmapVolume(c.ctx, c.args[0], uint16(lun), c.args[2])
	}
	return none{}, Errorf(CodeInvalid, "this service does not support the volume parameter")
}

func removeACL(s Service, c request, _ none) (none, error) {
	return none{}, s.RemoveACL(c.ctx, c.args[0], c.args[1])
}

func rotateCHAP(s CHAPRotationService, c request, in RotateCHAP) (ACL, error) {
	return s.RotateCHAP(c.ctx, c.args[0], c.args[1], in)
}

func joinCluster(s Service, c request, in JoinCluster) (none, error) {
	return none{}, s.JoinCluster(c.ctx, in)
}

func changeNode(s Service, c request, in ChangeNode) (none, error) {
	if in.State == "gone" {
		if err := c.principal.require(RoleAdmin); err != nil {
			return none{}, err
		}
	}
	return none{}, s.ChangeNode(c.ctx, c.args[0], in)
}
