# Prometheus alert rules for isergate. Give each cluster or single gateway its own scrape job, with
# a name that starts with "isergate". See metrics.md and runbook.md in the manual.
# The rules on isergate_problems follow "isergate problem list", which names the volumes and nodes.
groups:
  - name: isergate
    rules:
      - alert: IsergateWritesLost
        expr: max by (job, code) (isergate_problems{code="writes_lost"}) > 0
        labels: {severity: critical}
        annotations:
          summary: Acknowledged writes may have been lost in {{ $labels.job }}
          runbook: /usr/share/doc/isergate/runbook.md#{{ $labels.code }}

      - alert: IsergateBucketDamaged
        expr: max by (job, code) (isergate_problems{code="bucket_damaged"}) > 0
        labels: {severity: critical}
        annotations:
          summary: Objects are missing or corrupt in the bucket of {{ $labels.job }}
          runbook: /usr/share/doc/isergate/runbook.md#{{ $labels.code }}

      - alert: IsergateVolumeStalled
        expr: max by (job, code) (isergate_problems{code="volume_stalled"}) > 0
        labels: {severity: critical}
        annotations:
          summary: Hosts have been waiting for volumes of {{ $labels.job }} for 20 seconds
          runbook: /usr/share/doc/isergate/runbook.md#{{ $labels.code }}

      - alert: IsergateHostCutOff
        expr: max by (job, code) (isergate_problems{code="host_cut_off"}) > 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: A failure has cut hosts off from their disks in {{ $labels.job }}
          runbook: /usr/share/doc/isergate/runbook.md#{{ $labels.code }}

      - alert: IsergateContractUnmet
        expr: max by (job, code) (isergate_problems{code="contract_unmet"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Volumes do not meet their durability in {{ $labels.job }}
          runbook: /usr/share/doc/isergate/runbook.md#{{ $labels.code }}

      - alert: IsergateVolumeNotServed
        expr: |
          max by (job, code) (
            isergate_problems{code="volume_not_served"}
            or isergate_problems{code="node_down",severity="critical"}
          ) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Volumes are not served in {{ $labels.job }}
          runbook: /usr/share/doc/isergate/runbook.md#{{ $labels.code }}

      - alert: IsergateObjectStoreDown
        expr: max by (job, code) (isergate_problems{code=~"bucket_unreachable|bucket_full"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: A bucket is unreachable or full in {{ $labels.job }}
          runbook: /usr/share/doc/isergate/runbook.md#{{ $labels.code }}

      - alert: IsergateJournalFailed
        expr: isergate_journal_failed == 1
        labels: {severity: critical}
        annotations:
          summary: The journal disk of {{ $labels.instance }} has failed
          runbook: /usr/share/doc/isergate/runbook.md#isergatejournalfailed

      - alert: IsergateJournalStalled
        expr: isergate_journal_stalled_seconds > 10
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The journal disk of {{ $labels.instance }} is unresponsive
          runbook: /usr/share/doc/isergate/runbook.md#isergatejournalstalled

      - alert: IsergateNoQuorum
        expr: max by (job, code) (isergate_problems{code="no_quorum"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A node has no quorum in {{ $labels.job }}
          runbook: /usr/share/doc/isergate/runbook.md#{{ $labels.code }}

      - alert: IsergateNodeDown
        expr: up{job=~"isergate.*"} == 0 or (isergate_serving == 0 unless on (job, instance) isergate_problems{code="no_quorum"} > 0)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.instance }} is unreachable or not serving
          runbook: /usr/share/doc/isergate/runbook.md#node_down

      - alert: IsergateNodeSlow
        expr: max by (job, code) (isergate_problems{code="node_slow"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A node of {{ $labels.job }} has a slow disk or link
          runbook: /usr/share/doc/isergate/runbook.md#{{ $labels.code }}

      - alert: IsergateReplicasOutOfSync
        expr: max by (job, code) (isergate_problems{code=~"too_few_copies|node_down",severity!="notice"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Volumes have too few copies in {{ $labels.job }}
          runbook: /usr/share/doc/isergate/runbook.md#{{ $labels.code }}

      - alert: IsergateDirtyBudgetFilling
        expr: min by (job, volume) (isergate_volume_budget_full_seconds) < 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The dirty budget of volume {{ $labels.volume }} will fill within an hour
          runbook: /usr/share/doc/isergate/runbook.md#uploads_behind

      - alert: IsergateDirtyBudgetNearlyFull
        expr: max by (job, code) (isergate_problems{code=~"uploads_behind|journal_filling"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Uploads are behind, or the journal is filling, in {{ $labels.job }}
          runbook: /usr/share/doc/isergate/runbook.md#{{ $labels.code }}

      - alert: IsergateBucketThrottled
        expr: max by (job, code) (isergate_problems{code="bucket_throttled"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: An object store is throttling requests in {{ $labels.job }}
          runbook: /usr/share/doc/isergate/runbook.md#{{ $labels.code }}

      - alert: IsergateRecoveryPointOld
        expr: max by (job, code) (isergate_problems{code="recovery_point_missed"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Volumes miss their recovery point in {{ $labels.job }}
          runbook: /usr/share/doc/isergate/runbook.md#{{ $labels.code }}

      - alert: IsergateSiteTakenOver
        expr: max by (job, code) (isergate_problems{code="site_taken_over"}) > 0
        labels: {severity: critical}
        annotations:
          summary: Another site has taken over from {{ $labels.job }}
          runbook: /usr/share/doc/isergate/runbook.md#{{ $labels.code }}

      - alert: IsergateStandbyBehind
        expr: max by (job, code) (isergate_problems{code="standby_behind"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The standby site is behind in {{ $labels.job }}
          runbook: /usr/share/doc/isergate/runbook.md#{{ $labels.code }}

      - alert: IsergateStandbyNotReady
        expr: max by (job, code) (isergate_problems{code="standby_not_ready"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The standby site cannot take over in {{ $labels.job }}
          runbook: /usr/share/doc/isergate/runbook.md#{{ $labels.code }}

      - alert: IsergateGuardLifted
        expr: max by (job, code) (isergate_problems{code="guard_lifted"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A token has deleted data or weakened its protection in {{ $labels.job }}
          runbook: /usr/share/doc/isergate/runbook.md#{{ $labels.code }}

      - alert: IsergatePurgeSuspended
        expr: max by (job, code) (isergate_problems{code="purge_suspended"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Purges of deleted volumes wait for an operator in {{ $labels.job }}
          runbook: /usr/share/doc/isergate/runbook.md#{{ $labels.code }}

      - alert: IsergateImportForgotten
        expr: max by (job, code) (isergate_problems{code="import_interrupted",severity!="notice"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: An interrupted import has kept its data for a week in {{ $labels.job }}
          runbook: /usr/share/doc/isergate/runbook.md#{{ $labels.code }}

      - alert: IsergateLimitNear
        expr: max by (job, code) (isergate_problems{code="limit_near"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A limit is nearly reached in {{ $labels.job }}
          runbook: /usr/share/doc/isergate/runbook.md#{{ $labels.code }}

      - alert: IsergateOverBudget
        expr: max by (job, code) (isergate_problems{code="over_budget"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The buckets of {{ $labels.job }} cost more than the budget
          runbook: /usr/share/doc/isergate/runbook.md#{{ $labels.code }}

      - alert: IsergateVolumeErrors
        expr: sum by (job, volume) (increase(isergate_volume_operations_total{result="error"}[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: Commands on volume {{ $labels.volume }} are failing
          runbook: /usr/share/doc/isergate/runbook.md#isergatevolumeerrors

      - alert: IsergateVolumeNotPinned
        expr: isergate_volume_cache_pinned == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Pinned volume {{ $labels.volume }} does not fit on {{ $labels.instance }}
          runbook: /usr/share/doc/isergate/runbook.md#pin_failed

      - alert: IsergateCertificateExpiring
        expr: isergate_cluster_certificate_expiry_timestamp_seconds - time() < 28 * 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The cluster certificate of {{ $labels.instance }} was not renewed
          runbook: /usr/share/doc/isergate/runbook.md#isergatecertificateexpiring

      - alert: IsergateFileDescriptorsLow
        expr: process_open_fds / process_max_fds > 0.9 and on (job, instance) isergate_build_info
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} is running out of file descriptors
          runbook: /usr/share/doc/isergate/runbook.md#isergatefiledescriptorslow

      - alert: IsergateMasterKeyMissing
        expr: max by (job, code) (isergate_problems{code="key_missing"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: A node lacks a master key in {{ $labels.job }}
          runbook: /usr/share/doc/isergate/runbook.md#{{ $labels.code }}

      - alert: IsergateMirrorDiverged
        expr: max by (job, code) (isergate_problems{code="mirror_diverged"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A mirror has another history of a volume in {{ $labels.job }}
          runbook: /usr/share/doc/isergate/runbook.md#{{ $labels.code }}

      - alert: IsergateRecoveryFailed
        expr: max by (job, code) (isergate_problems{code="recovery_failed"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A volume has failed its recovery check in {{ $labels.job }}
          runbook: /usr/share/doc/isergate/runbook.md#{{ $labels.code }}

      - alert: IsergateMirrorBehind
        expr: max by (job, code) (isergate_problems{code="mirror_behind"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A mirror is failing or behind in {{ $labels.job }}
          runbook: /usr/share/doc/isergate/runbook.md#{{ $labels.code }}

      - alert: IsergateScheduleFailing
        expr: max by (job, code) (isergate_problems{code="schedule_failing"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A snapshot schedule is failing in {{ $labels.job }}
          runbook: /usr/share/doc/isergate/runbook.md#{{ $labels.code }}

      - alert: IsergateBucketsDiffer
        expr: max by (job, code) (isergate_problems{code="buckets_differ",severity!="notice"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The nodes of {{ $labels.job }} use different buckets
          runbook: /usr/share/doc/isergate/runbook.md#{{ $labels.code }}

      - alert: IsergateRestartPending
        expr: max by (job, code) (isergate_problems{code="restart_pending",severity!="notice"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Nodes of {{ $labels.job }} need a restart to apply a setting
          runbook: /usr/share/doc/isergate/runbook.md#{{ $labels.code }}

      - alert: IsergateSettingsDiffer
        expr: max by (job, code) (isergate_problems{code="settings_differ",severity!="notice"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The nodes of {{ $labels.job }} have different settings or keys
          runbook: /usr/share/doc/isergate/runbook.md#{{ $labels.code }}

      - alert: IsergateBucketUnsafe
        expr: max by (job, code) (isergate_problems{code="bucket_unsafe"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: A bucket deletes or archives live data, or cannot fence, in {{ $labels.job }}
          runbook: /usr/share/doc/isergate/runbook.md#{{ $labels.code }}

      # One alert for each fault. The second line covers releases without isergate_impairments.
      - alert: IsergateNodeImpaired
        expr: >-
          max by (job, fault) (isergate_impairments) > 0
          or on (job) max by (job) (isergate_problems{code="node_impaired"}) > 0
        for: 5m
        labels: {severity: warning, code: node_impaired}
        annotations:
          summary: A node is impaired in {{ $labels.job }}{{ with $labels.fault }} ({{ . }}){{ end }}
          runbook: /usr/share/doc/isergate/runbook.md#node_impaired

      - alert: IsergateCredentialExpiring
        expr: max by (job, code) (isergate_problems{code="credential_expiring",severity!="notice"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A certificate or token is expiring in {{ $labels.job }}
          runbook: /usr/share/doc/isergate/runbook.md#{{ $labels.code }}

      - alert: IsergateCollectionFailing
        expr: max by (job, code) (isergate_problems{code="collection_failing"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Garbage collection is failing in {{ $labels.job }}
          runbook: /usr/share/doc/isergate/runbook.md#{{ $labels.code }}

      - alert: IsergateJobFailing
        expr: max by (job, code) (isergate_problems{code="job_failing"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A background job keeps failing in {{ $labels.job }}
          runbook: /usr/share/doc/isergate/runbook.md#{{ $labels.code }}

      # These are notices, because a host may have one path by choice. Dismissing them ends the alert.
      - alert: IsergateHostPathMissing
        expr: max by (job, code) (isergate_problems{code=~"single_path|path_missing"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A host lacks a path to {{ $labels.job }}
          runbook: /usr/share/doc/isergate/runbook.md#{{ $labels.code }}

      - alert: IsergateHostWrongTransport
        expr: max by (job, code) (isergate_problems{code="wrong_transport"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A host of {{ $labels.job }} has a path on the wrong transport
          runbook: /usr/share/doc/isergate/runbook.md#{{ $labels.code }}

      - alert: IsergateWebhookFailing
        expr: max by (job, code) (isergate_problems{code="webhook_failing"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The webhook receives no messages from {{ $labels.job }}
          runbook: /usr/share/doc/isergate/runbook.md#{{ $labels.code }}

      - alert: IsergateCollectionWaiting
        expr: max by (job, volume) (isergate_volume_collection_waiting) == 1
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: Garbage of volume {{ $labels.volume }} has not been collected for a day
          runbook: /usr/share/doc/isergate/runbook.md#isergatecollectionwaiting
