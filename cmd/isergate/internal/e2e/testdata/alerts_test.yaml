# For promtool test rules. Each fault begins at 10m and ends by 40m.
rule_files: [../../../../../deploy/prometheus/alerts.yaml]
tests:
  - name: WritesLost
    interval: 1m
    input_series:
      - series: isergate_problems{job="isergate",instance="a",code="writes_lost",severity="critical"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - {alertname: IsergateWritesLost, eval_time: 9m, exp_alerts: []}
      - alertname: IsergateWritesLost
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: isergate, code: writes_lost}
            exp_annotations:
              summary: Acknowledged writes may have been lost in isergate
              runbook: /usr/share/doc/isergate/runbook.md#writes_lost
      - {alertname: IsergateWritesLost, eval_time: 40m, exp_alerts: []}

  - name: BucketDamaged
    interval: 1m
    input_series:
      - series: isergate_problems{job="isergate",instance="a",code="bucket_damaged",severity="critical"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - {alertname: IsergateBucketDamaged, eval_time: 9m, exp_alerts: []}
      - alertname: IsergateBucketDamaged
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: isergate, code: bucket_damaged}
            exp_annotations:
              summary: Objects are missing or corrupt in the bucket of isergate
              runbook: /usr/share/doc/isergate/runbook.md#bucket_damaged
      - {alertname: IsergateBucketDamaged, eval_time: 40m, exp_alerts: []}

  - name: ContractUnmet
    interval: 1m
    input_series:
      - series: isergate_problems{job="isergate",instance="a",code="contract_unmet",severity="critical"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - {alertname: IsergateContractUnmet, eval_time: 10m, exp_alerts: []}
      - alertname: IsergateContractUnmet
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: isergate, code: contract_unmet}
            exp_annotations:
              summary: Volumes do not meet their durability in isergate
              runbook: /usr/share/doc/isergate/runbook.md#contract_unmet
      - {alertname: IsergateContractUnmet, eval_time: 40m, exp_alerts: []}

  - name: VolumeStalled
    interval: 5s
    input_series:
      - series: isergate_problems{job="isergate",instance="a",code="volume_stalled",severity="critical"}
        values: 0x11 1x23 0x60
    alert_rule_test:
      - {alertname: IsergateVolumeStalled, eval_time: 0m, exp_alerts: []}
      - alertname: IsergateVolumeStalled
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, job: isergate, code: volume_stalled}
            exp_annotations:
              summary: Hosts have been waiting for volumes of isergate for 20 seconds
              runbook: /usr/share/doc/isergate/runbook.md#volume_stalled
      - {alertname: IsergateVolumeStalled, eval_time: 4m, exp_alerts: []}

  - name: HostCutOff
    interval: 5s
    input_series:
      - series: isergate_problems{job="isergate",instance="a",code="host_cut_off",severity="critical"}
        values: 0x11 1x23 0x60
    alert_rule_test:
      - {alertname: IsergateHostCutOff, eval_time: 1m, exp_alerts: []}
      - alertname: IsergateHostCutOff
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, job: isergate, code: host_cut_off}
            exp_annotations:
              summary: A failure has cut hosts off from their disks in isergate
              runbook: /usr/share/doc/isergate/runbook.md#host_cut_off
      - {alertname: IsergateHostCutOff, eval_time: 4m, exp_alerts: []}

  - name: VolumeNotServed
    interval: 1m
    input_series:
      - series: isergate_problems{job="isergate",instance="a",code="volume_not_served",severity="critical"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - {alertname: IsergateVolumeNotServed, eval_time: 11m, exp_alerts: []}
      - alertname: IsergateVolumeNotServed
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical, job: isergate, code: volume_not_served}
            exp_annotations:
              summary: Volumes are not served in isergate
              runbook: /usr/share/doc/isergate/runbook.md#volume_not_served
      - {alertname: IsergateVolumeNotServed, eval_time: 40m, exp_alerts: []}

  - name: ObjectStoreDown
    interval: 1m
    input_series:
      - series: isergate_problems{job="isergate",instance="a",code="bucket_unreachable",severity="critical"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - {alertname: IsergateObjectStoreDown, eval_time: 11m, exp_alerts: []}
      - alertname: IsergateObjectStoreDown
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical, job: isergate, code: bucket_unreachable}
            exp_annotations:
              summary: A bucket is unreachable or full in isergate
              runbook: /usr/share/doc/isergate/runbook.md#bucket_unreachable
      - {alertname: IsergateObjectStoreDown, eval_time: 40m, exp_alerts: []}

  - name: BucketThrottled
    interval: 1m
    input_series:
      - series: isergate_problems{job="isergate",instance="a",code="bucket_throttled",severity="warning"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - {alertname: IsergateBucketThrottled, eval_time: 14m, exp_alerts: []}
      - alertname: IsergateBucketThrottled
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: isergate, code: bucket_throttled}
            exp_annotations:
              summary: An object store is throttling requests in isergate
              runbook: /usr/share/doc/isergate/runbook.md#bucket_throttled
      - {alertname: IsergateBucketThrottled, eval_time: 40m, exp_alerts: []}

  - name: JournalFailed
    interval: 1m
    input_series:
      - series: isergate_journal_failed{job="isergate",instance="a"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - {alertname: IsergateJournalFailed, eval_time: 9m, exp_alerts: []}
      - alertname: IsergateJournalFailed
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: isergate, instance: a}
            exp_annotations:
              summary: The journal disk of a has failed
              runbook: /usr/share/doc/isergate/runbook.md#isergatejournalfailed
      - {alertname: IsergateJournalFailed, eval_time: 40m, exp_alerts: []}

  - name: JournalStalled
    interval: 1m
    input_series:
      - series: isergate_journal_stalled_seconds{job="isergate",instance="a"}
        values: 1x9 30x29 1x90
    alert_rule_test:
      - {alertname: IsergateJournalStalled, eval_time: 10m, exp_alerts: []}
      - alertname: IsergateJournalStalled
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: isergate, instance: a}
            exp_annotations:
              summary: The journal disk of a is unresponsive
              runbook: /usr/share/doc/isergate/runbook.md#isergatejournalstalled
      - {alertname: IsergateJournalStalled, eval_time: 40m, exp_alerts: []}

  - name: NoQuorum
    interval: 1m
    input_series:
      - series: isergate_problems{job="isergate",instance="a",code="no_quorum",severity="critical"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - {alertname: IsergateNoQuorum, eval_time: 10m, exp_alerts: []}
      - alertname: IsergateNoQuorum
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: isergate, code: no_quorum}
            exp_annotations:
              summary: A node has no quorum in isergate
              runbook: /usr/share/doc/isergate/runbook.md#no_quorum
      - {alertname: IsergateNoQuorum, eval_time: 40m, exp_alerts: []}

  - name: NodeDown
    interval: 1m
    input_series:
      - series: up{job="isergate",instance="a"}
        values: 1x9 0x29 1x90
      - series: up{job="other",instance="a"}
        values: 0x130
    alert_rule_test:
      - {alertname: IsergateNodeDown, eval_time: 11m, exp_alerts: []}
      - alertname: IsergateNodeDown
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical, job: isergate, instance: a}
            exp_annotations:
              summary: Node a is unreachable or not serving
              runbook: /usr/share/doc/isergate/runbook.md#node_down
      - {alertname: IsergateNodeDown, eval_time: 40m, exp_alerts: []}

  - name: ReplicasOutOfSync
    interval: 1m
    input_series:
      - series: isergate_problems{job="isergate",instance="a",code="too_few_copies",severity="warning"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - {alertname: IsergateReplicasOutOfSync, eval_time: 14m, exp_alerts: []}
      - alertname: IsergateReplicasOutOfSync
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: isergate, code: too_few_copies}
            exp_annotations:
              summary: Volumes have too few copies in isergate
              runbook: /usr/share/doc/isergate/runbook.md#too_few_copies
      - {alertname: IsergateReplicasOutOfSync, eval_time: 40m, exp_alerts: []}

  - name: DirtyBudgetFilling
    interval: 1m
    input_series:
      - series: isergate_volume_budget_full_seconds{job="isergate",instance="a",volume="db"}
        values: 3700x9 3500x29 3700x90
    alert_rule_test:
      - {alertname: IsergateDirtyBudgetFilling, eval_time: 14m, exp_alerts: []}
      - alertname: IsergateDirtyBudgetFilling
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: isergate, volume: db}
            exp_annotations:
              summary: The dirty budget of volume db will fill within an hour
              runbook: /usr/share/doc/isergate/runbook.md#uploads_behind
      - {alertname: IsergateDirtyBudgetFilling, eval_time: 40m, exp_alerts: []}

  - name: DirtyBudgetNearlyFull
    interval: 1m
    input_series:
      - series: isergate_problems{job="isergate",instance="a",code="uploads_behind",severity="warning"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - {alertname: IsergateDirtyBudgetNearlyFull, eval_time: 14m, exp_alerts: []}
      - alertname: IsergateDirtyBudgetNearlyFull
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: isergate, code: uploads_behind}
            exp_annotations:
              summary: Uploads are behind, or the journal is filling, in isergate
              runbook: /usr/share/doc/isergate/runbook.md#uploads_behind
      - {alertname: IsergateDirtyBudgetNearlyFull, eval_time: 40m, exp_alerts: []}

  - name: RecoveryPointOld
    interval: 1m
    input_series:
      - series: isergate_problems{job="isergate",instance="a",code="recovery_point_missed",severity="warning"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - {alertname: IsergateRecoveryPointOld, eval_time: 14m, exp_alerts: []}
      - alertname: IsergateRecoveryPointOld
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: isergate, code: recovery_point_missed}
            exp_annotations:
              summary: Volumes miss their recovery point in isergate
              runbook: /usr/share/doc/isergate/runbook.md#recovery_point_missed
      - {alertname: IsergateRecoveryPointOld, eval_time: 40m, exp_alerts: []}

  - name: VolumeErrors
    interval: 1m
    input_series:
      - series: isergate_volume_operations_total{job="isergate",instance="a",volume="db",result="error"}
        values: 0x9 1x120
      - series: isergate_volume_operations_total{job="isergate",instance="a",volume="db",result="ok"}
        values: 0+9x130
    alert_rule_test:
      - {alertname: IsergateVolumeErrors, eval_time: 9m, exp_alerts: []}
      - alertname: IsergateVolumeErrors
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: isergate, volume: db}
            exp_annotations:
              summary: Commands on volume db are failing
              runbook: /usr/share/doc/isergate/runbook.md#isergatevolumeerrors
      - {alertname: IsergateVolumeErrors, eval_time: 40m, exp_alerts: []}

  - name: SiteTakenOver
    interval: 1m
    input_series:
      - series: isergate_problems{job="isergate",instance="a",code="site_taken_over",severity="critical"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - {alertname: IsergateSiteTakenOver, eval_time: 9m, exp_alerts: []}
      - alertname: IsergateSiteTakenOver
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: isergate, code: site_taken_over}
            exp_annotations:
              summary: Another site has taken over from isergate
              runbook: /usr/share/doc/isergate/runbook.md#site_taken_over
      - {alertname: IsergateSiteTakenOver, eval_time: 40m, exp_alerts: []}

  - name: StandbyBehind
    interval: 1m
    input_series:
      - series: isergate_problems{job="isergate",instance="a",code="standby_behind",severity="warning"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - {alertname: IsergateStandbyBehind, eval_time: 14m, exp_alerts: []}
      - alertname: IsergateStandbyBehind
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: isergate, code: standby_behind}
            exp_annotations:
              summary: The standby site is behind in isergate
              runbook: /usr/share/doc/isergate/runbook.md#standby_behind
      - {alertname: IsergateStandbyBehind, eval_time: 40m, exp_alerts: []}

  - name: StandbyNotReady
    interval: 1m
    input_series:
      - series: isergate_problems{job="isergate",instance="a",code="standby_not_ready",severity="warning"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - {alertname: IsergateStandbyNotReady, eval_time: 14m, exp_alerts: []}
      - alertname: IsergateStandbyNotReady
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: isergate, code: standby_not_ready}
            exp_annotations:
              summary: The standby site cannot take over in isergate
              runbook: /usr/share/doc/isergate/runbook.md#standby_not_ready
      - {alertname: IsergateStandbyNotReady, eval_time: 40m, exp_alerts: []}

  - name: GuardLifted
    interval: 1m
    input_series:
      - series: isergate_problems{job="isergate",instance="a",code="guard_lifted",severity="warning"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - {alertname: IsergateGuardLifted, eval_time: 14m, exp_alerts: []}
      - alertname: IsergateGuardLifted
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: isergate, code: guard_lifted}
            exp_annotations:
              summary: A token has deleted data or weakened its protection in isergate
              runbook: /usr/share/doc/isergate/runbook.md#guard_lifted
      - {alertname: IsergateGuardLifted, eval_time: 40m, exp_alerts: []}

  - name: ImportForgotten
    interval: 1m
    input_series:
      - series: isergate_problems{job="isergate",instance="a",code="import_interrupted",severity="notice"}
        values: 1x129
      - series: isergate_problems{job="isergate",instance="a",code="import_interrupted",severity="warning"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - {alertname: IsergateImportForgotten, eval_time: 14m, exp_alerts: []}
      - alertname: IsergateImportForgotten
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: isergate, code: import_interrupted}
            exp_annotations:
              summary: An interrupted import has kept its data for a week in isergate
              runbook: /usr/share/doc/isergate/runbook.md#import_interrupted
      - {alertname: IsergateImportForgotten, eval_time: 40m, exp_alerts: []}

  - name: PurgeSuspended
    interval: 1m
    input_series:
      - series: isergate_problems{job="isergate",instance="a",code="purge_suspended",severity="warning"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - {alertname: IsergatePurgeSuspended, eval_time: 14m, exp_alerts: []}
      - alertname: IsergatePurgeSuspended
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: isergate, code: purge_suspended}
            exp_annotations:
              summary: Purges of deleted volumes wait for an operator in isergate
              runbook: /usr/share/doc/isergate/runbook.md#purge_suspended
      - {alertname: IsergatePurgeSuspended, eval_time: 40m, exp_alerts: []}

  - name: BucketUnsafe
    interval: 1m
    input_series:
      - series: isergate_problems{job="isergate",instance="a",code="bucket_unsafe",severity="critical"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - {alertname: IsergateBucketUnsafe, eval_time: 14m, exp_alerts: []}
      - alertname: IsergateBucketUnsafe
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical, job: isergate, code: bucket_unsafe}
            exp_annotations:
              summary: A bucket deletes or archives live data, or cannot fence, in isergate
              runbook: /usr/share/doc/isergate/runbook.md#bucket_unsafe
      - {alertname: IsergateBucketUnsafe, eval_time: 40m, exp_alerts: []}

  - name: NodeImpaired
    interval: 1m
    input_series:
      - series: isergate_problems{job="isergate",instance="a",code="node_impaired",severity="warning"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - {alertname: IsergateNodeImpaired, eval_time: 14m, exp_alerts: []}
      - alertname: IsergateNodeImpaired
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: isergate, code: node_impaired}
            exp_annotations:
              summary: A node is impaired in isergate
              runbook: /usr/share/doc/isergate/runbook.md#node_impaired
      - {alertname: IsergateNodeImpaired, eval_time: 40m, exp_alerts: []}

  - name: NodeImpairedByFault
    interval: 1m
    input_series:
      - series: isergate_problems{job="isergate",instance="a",code="node_impaired",severity="warning"}
        values: 1x9 2x29
      - series: isergate_impairments{job="isergate",instance="a",fault="clock_wrong"}
        values: 1x39
      - series: isergate_impairments{job="isergate",instance="a",fault="log_failing"}
        values: 0x9 1x29
    alert_rule_test:
      - alertname: IsergateNodeImpaired
        eval_time: 14m
        exp_alerts:
          - exp_labels: {severity: warning, job: isergate, code: node_impaired, fault: clock_wrong}
            exp_annotations:
              summary: A node is impaired in isergate (clock_wrong)
              runbook: /usr/share/doc/isergate/runbook.md#node_impaired
      - alertname: IsergateNodeImpaired
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: isergate, code: node_impaired, fault: clock_wrong}
            exp_annotations:
              summary: A node is impaired in isergate (clock_wrong)
              runbook: /usr/share/doc/isergate/runbook.md#node_impaired
          - exp_labels: {severity: warning, job: isergate, code: node_impaired, fault: log_failing}
            exp_annotations:
              summary: A node is impaired in isergate (log_failing)
              runbook: /usr/share/doc/isergate/runbook.md#node_impaired

  - name: CredentialExpiring
    interval: 1m
    input_series:
      - series: isergate_problems{job="isergate",instance="a",code="credential_expiring",severity="warning"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - {alertname: IsergateCredentialExpiring, eval_time: 14m, exp_alerts: []}
      - alertname: IsergateCredentialExpiring
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: isergate, code: credential_expiring}
            exp_annotations:
              summary: A certificate or token is expiring in isergate
              runbook: /usr/share/doc/isergate/runbook.md#credential_expiring
      - {alertname: IsergateCredentialExpiring, eval_time: 40m, exp_alerts: []}

  - name: CollectionFailing
    interval: 1m
    input_series:
      - series: isergate_problems{job="isergate",instance="a",code="collection_failing",severity="warning"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - {alertname: IsergateCollectionFailing, eval_time: 14m, exp_alerts: []}
      - alertname: IsergateCollectionFailing
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: isergate, code: collection_failing}
            exp_annotations:
              summary: Garbage collection is failing in isergate
              runbook: /usr/share/doc/isergate/runbook.md#collection_failing
      - {alertname: IsergateCollectionFailing, eval_time: 40m, exp_alerts: []}

  - name: JobFailing
    interval: 1m
    input_series:
      - series: isergate_problems{job="isergate",instance="a",code="job_failing",severity="warning"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - {alertname: IsergateJobFailing, eval_time: 14m, exp_alerts: []}
      - alertname: IsergateJobFailing
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: isergate, code: job_failing}
            exp_annotations:
              summary: A background job keeps failing in isergate
              runbook: /usr/share/doc/isergate/runbook.md#job_failing
      - {alertname: IsergateJobFailing, eval_time: 40m, exp_alerts: []}

  - name: LimitNear
    interval: 1m
    input_series:
      - series: isergate_problems{job="isergate",instance="a",code="limit_near",severity="warning"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - {alertname: IsergateLimitNear, eval_time: 14m, exp_alerts: []}
      - alertname: IsergateLimitNear
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: isergate, code: limit_near}
            exp_annotations:
              summary: A limit is nearly reached in isergate
              runbook: /usr/share/doc/isergate/runbook.md#limit_near
      - {alertname: IsergateLimitNear, eval_time: 40m, exp_alerts: []}

  - name: OverBudget
    interval: 1m
    input_series:
      - series: isergate_problems{job="isergate",instance="a",code="over_budget",severity="warning"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - {alertname: IsergateOverBudget, eval_time: 14m, exp_alerts: []}
      - alertname: IsergateOverBudget
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: isergate, code: over_budget}
            exp_annotations:
              summary: The buckets of isergate cost more than the budget
              runbook: /usr/share/doc/isergate/runbook.md#over_budget
      - {alertname: IsergateOverBudget, eval_time: 40m, exp_alerts: []}

  - name: VolumeNotPinned
    interval: 1m
    input_series:
      - series: isergate_volume_cache_pinned{job="isergate",instance="a",volume="db"}
        values: 1x9 0x29 1x90
    alert_rule_test:
      - {alertname: IsergateVolumeNotPinned, eval_time: 24m, exp_alerts: []}
      - alertname: IsergateVolumeNotPinned
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning, job: isergate, instance: a, volume: db}
            exp_annotations:
              summary: Pinned volume db does not fit on a
              runbook: /usr/share/doc/isergate/runbook.md#pin_failed
      - {alertname: IsergateVolumeNotPinned, eval_time: 40m, exp_alerts: []}

  - name: CertificateExpiring
    interval: 1m
    input_series:
      - series: isergate_cluster_certificate_expiry_timestamp_seconds{job="isergate",instance="a"}
        values: 2592000x9 2332800x29 2592000x90
    alert_rule_test:
      - {alertname: IsergateCertificateExpiring, eval_time: 24m, exp_alerts: []}
      - alertname: IsergateCertificateExpiring
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning, job: isergate, instance: a}
            exp_annotations:
              summary: The cluster certificate of a was not renewed
              runbook: /usr/share/doc/isergate/runbook.md#isergatecertificateexpiring
      - {alertname: IsergateCertificateExpiring, eval_time: 40m, exp_alerts: []}

  - name: FileDescriptorsLow
    interval: 1m
    input_series:
      - series: process_open_fds{job="isergate",instance="a"}
        values: 89x9 91x29 89x90
      - series: process_max_fds{job="isergate",instance="a"}
        values: 100x9 100x29 100x90
      - series: isergate_build_info{job="isergate",instance="a"}
        values: 1x9 1x29 1x90
    alert_rule_test:
      - {alertname: IsergateFileDescriptorsLow, eval_time: 14m, exp_alerts: []}
      - alertname: IsergateFileDescriptorsLow
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: isergate, instance: a}
            exp_annotations:
              summary: Node a is running out of file descriptors
              runbook: /usr/share/doc/isergate/runbook.md#isergatefiledescriptorslow
      - {alertname: IsergateFileDescriptorsLow, eval_time: 40m, exp_alerts: []}

  - name: scraped but not serving
    interval: 1m
    input_series:
      - series: up{job="isergate",instance="a"}
        values: 1x9 1x29 1x90
      - series: isergate_serving{job="isergate",instance="a"}
        values: 1x9 0x29 1x90
    alert_rule_test:
      - {alertname: IsergateNodeDown, eval_time: 11m, exp_alerts: []}
      - alertname: IsergateNodeDown
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical, job: isergate, instance: a}
            exp_annotations:
              summary: Node a is unreachable or not serving
              runbook: /usr/share/doc/isergate/runbook.md#node_down
      - {alertname: IsergateNodeDown, eval_time: 40m, exp_alerts: []}

  - name: MasterKeyMissing
    interval: 1m
    input_series:
      - series: isergate_problems{job="isergate",instance="a",code="key_missing",severity="critical"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - {alertname: IsergateMasterKeyMissing, eval_time: 14m, exp_alerts: []}
      - alertname: IsergateMasterKeyMissing
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical, job: isergate, code: key_missing}
            exp_annotations:
              summary: A node lacks a master key in isergate
              runbook: /usr/share/doc/isergate/runbook.md#key_missing
      - {alertname: IsergateMasterKeyMissing, eval_time: 40m, exp_alerts: []}

  - name: MirrorDiverged
    interval: 1m
    input_series:
      - series: isergate_problems{job="isergate",instance="a",code="mirror_diverged",severity="critical"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - {alertname: IsergateMirrorDiverged, eval_time: 10m, exp_alerts: []}
      - alertname: IsergateMirrorDiverged
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: isergate, code: mirror_diverged}
            exp_annotations:
              summary: A mirror has another history of a volume in isergate
              runbook: /usr/share/doc/isergate/runbook.md#mirror_diverged
      - {alertname: IsergateMirrorDiverged, eval_time: 40m, exp_alerts: []}

  - name: RecoveryFailed
    interval: 1m
    input_series:
      - series: isergate_problems{job="isergate",instance="a",code="recovery_failed",severity="critical"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - {alertname: IsergateRecoveryFailed, eval_time: 10m, exp_alerts: []}
      - alertname: IsergateRecoveryFailed
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: isergate, code: recovery_failed}
            exp_annotations:
              summary: A volume has failed its recovery check in isergate
              runbook: /usr/share/doc/isergate/runbook.md#recovery_failed
      - {alertname: IsergateRecoveryFailed, eval_time: 40m, exp_alerts: []}

  - name: MirrorBehind
    interval: 1m
    input_series:
      - series: isergate_problems{job="isergate",instance="a",code="mirror_behind",severity="warning"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - {alertname: IsergateMirrorBehind, eval_time: 19m, exp_alerts: []}
      - alertname: IsergateMirrorBehind
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: isergate, code: mirror_behind}
            exp_annotations:
              summary: A mirror is failing or behind in isergate
              runbook: /usr/share/doc/isergate/runbook.md#mirror_behind
      - {alertname: IsergateMirrorBehind, eval_time: 40m, exp_alerts: []}

  - name: ScheduleFailing
    interval: 1m
    input_series:
      - series: isergate_problems{job="isergate",instance="a",code="schedule_failing",severity="warning"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - {alertname: IsergateScheduleFailing, eval_time: 19m, exp_alerts: []}
      - alertname: IsergateScheduleFailing
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: isergate, code: schedule_failing}
            exp_annotations:
              summary: A snapshot schedule is failing in isergate
              runbook: /usr/share/doc/isergate/runbook.md#schedule_failing
      - {alertname: IsergateScheduleFailing, eval_time: 40m, exp_alerts: []}

  - name: NodeSlow
    interval: 1m
    input_series:
      - series: isergate_problems{job="isergate",instance="a",code="node_slow",severity="warning"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - {alertname: IsergateNodeSlow, eval_time: 14m, exp_alerts: []}
      - alertname: IsergateNodeSlow
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: isergate, code: node_slow}
            exp_annotations:
              summary: A node of isergate has a slow disk or link
              runbook: /usr/share/doc/isergate/runbook.md#node_slow
      - {alertname: IsergateNodeSlow, eval_time: 40m, exp_alerts: []}

  - name: HostPathMissing
    interval: 1m
    input_series:
      - series: isergate_problems{job="isergate",instance="a",code="path_missing",severity="notice"}
        values: 0x9 1x29 0x90
      - series: isergate_problems{job="isergate",instance="a",code="host_disconnected",severity="notice"}
        values: 1x130
    alert_rule_test:
      - {alertname: IsergateHostPathMissing, eval_time: 24m, exp_alerts: []}
      - alertname: IsergateHostPathMissing
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning, job: isergate, code: path_missing}
            exp_annotations:
              summary: A host lacks a path to isergate
              runbook: /usr/share/doc/isergate/runbook.md#path_missing
      - {alertname: IsergateHostPathMissing, eval_time: 40m, exp_alerts: []}

  - name: HostWrongTransport
    interval: 1m
    input_series:
      - series: isergate_problems{job="isergate",instance="a",code="wrong_transport",severity="notice"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - {alertname: IsergateHostWrongTransport, eval_time: 24m, exp_alerts: []}
      - alertname: IsergateHostWrongTransport
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning, job: isergate, code: wrong_transport}
            exp_annotations:
              summary: A host of isergate has a path on the wrong transport
              runbook: /usr/share/doc/isergate/runbook.md#wrong_transport
      - {alertname: IsergateHostWrongTransport, eval_time: 40m, exp_alerts: []}

  - name: BucketsDiffer
    interval: 1m
    input_series:
      - series: isergate_problems{job="isergate",instance="a",code="buckets_differ",severity="warning"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - {alertname: IsergateBucketsDiffer, eval_time: 19m, exp_alerts: []}
      - alertname: IsergateBucketsDiffer
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: isergate, code: buckets_differ}
            exp_annotations:
              summary: The nodes of isergate use different buckets
              runbook: /usr/share/doc/isergate/runbook.md#buckets_differ
      - {alertname: IsergateBucketsDiffer, eval_time: 40m, exp_alerts: []}

  - name: RestartPending
    interval: 1m
    input_series:
      - series: isergate_problems{job="isergate",instance="a",code="restart_pending",severity="warning"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - {alertname: IsergateRestartPending, eval_time: 19m, exp_alerts: []}
      - alertname: IsergateRestartPending
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: isergate, code: restart_pending}
            exp_annotations:
              summary: Nodes of isergate need a restart to apply a setting
              runbook: /usr/share/doc/isergate/runbook.md#restart_pending
      - {alertname: IsergateRestartPending, eval_time: 40m, exp_alerts: []}

  - name: SettingsDiffer
    interval: 1m
    input_series:
      - series: isergate_problems{job="isergate",instance="a",code="settings_differ",severity="warning"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - {alertname: IsergateSettingsDiffer, eval_time: 19m, exp_alerts: []}
      - alertname: IsergateSettingsDiffer
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: isergate, code: settings_differ}
            exp_annotations:
              summary: The nodes of isergate have different settings or keys
              runbook: /usr/share/doc/isergate/runbook.md#settings_differ
      - {alertname: IsergateSettingsDiffer, eval_time: 40m, exp_alerts: []}

  - name: WebhookFailing
    interval: 1m
    input_series:
      - series: isergate_problems{job="isergate",instance="a",code="webhook_failing",severity="warning"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - {alertname: IsergateWebhookFailing, eval_time: 19m, exp_alerts: []}
      - alertname: IsergateWebhookFailing
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: isergate, code: webhook_failing}
            exp_annotations:
              summary: The webhook receives no messages from isergate
              runbook: /usr/share/doc/isergate/runbook.md#webhook_failing
      - {alertname: IsergateWebhookFailing, eval_time: 40m, exp_alerts: []}

  - name: A node without quorum is not also reported as down
    interval: 1m
    input_series:
      - series: isergate_serving{job="isergate",instance="a"}
        values: 0x30
      - series: isergate_problems{job="isergate",instance="a",code="no_quorum",severity="critical"}
        values: 1x30
    alert_rule_test:
      - {alertname: IsergateNodeDown, eval_time: 20m, exp_alerts: []}

  - name: IsergateCollectionWaiting
    interval: 1m
    input_series:
      - series: isergate_volume_collection_waiting{job="isergate",instance="a",volume="v"}
        values: 0x9 1x1500 0x90
    alert_rule_test:
      - {alertname: IsergateCollectionWaiting, eval_time: 24h, exp_alerts: []}
      - alertname: IsergateCollectionWaiting
        eval_time: 25h
        exp_alerts:
          - exp_labels: {severity: warning, job: isergate, volume: v}
            exp_annotations:
              summary: Garbage of volume v has not been collected for a day
              runbook: /usr/share/doc/isergate/runbook.md#isergatecollectionwaiting
      - {alertname: IsergateCollectionWaiting, eval_time: 26h, exp_alerts: []}

  - name: a dead owner whose volumes no node takes over, seen by two nodes, is one alert
    interval: 1m
    input_series:
      - series: isergate_problems{job="isergate",instance="a",code="node_down",severity="critical"}
        values: 0x9 1x29 0x90
      - series: isergate_problems{job="isergate",instance="b",code="node_down",severity="critical"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - alertname: IsergateVolumeNotServed
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical, job: isergate, code: node_down}
            exp_annotations:
              summary: Volumes are not served in isergate
              runbook: /usr/share/doc/isergate/runbook.md#node_down
