# For promtool test rules. Each fault begins at 10m and ends by 40m.
rule_files: [../../../../../deploy/prometheus/alerts.yaml]
tests:
  - name: WritesLost
    interval: 1m
    input_series:
      - series: isergate_events_total{job="isergate",instance="a",type="writes_lost"}
        values: 0x9 1x120
    alert_rule_test:
      - {alertname: IsergateWritesLost, eval_time: 9m, exp_alerts: []}
      - alertname: IsergateWritesLost
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: isergate, instance: a}
            exp_annotations:
              summary: Acknowledged writes were lost on a
              runbook: /usr/share/doc/isergate/runbook.md#isergatewriteslost
      - {alertname: IsergateWritesLost, eval_time: 71m, exp_alerts: []}

  - name: BucketDamaged
    interval: 1m
    input_series:
      - series: isergate_volume_bucket_damaged{job="isergate",instance="a",volume="db"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - {alertname: IsergateBucketDamaged, eval_time: 9m, exp_alerts: []}
      - alertname: IsergateBucketDamaged
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: isergate, volume: db}
            exp_annotations:
              summary: An object of volume db is missing or corrupt
              runbook: /usr/share/doc/isergate/runbook.md#isergatebucketdamaged
      - {alertname: IsergateBucketDamaged, eval_time: 40m, exp_alerts: []}

  - name: ContractUnmet
    interval: 1m
    input_series:
      - series: isergate_volume_contract_met{job="isergate",instance="a",volume="db"}
        values: 1x9 0x29 1x90
    alert_rule_test:
      - {alertname: IsergateContractUnmet, eval_time: 10m, exp_alerts: []}
      - alertname: IsergateContractUnmet
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: isergate, volume: db}
            exp_annotations:
              summary: Volume db does not meet its persistence policy
              runbook: /usr/share/doc/isergate/runbook.md#isergatecontractunmet
      - {alertname: IsergateContractUnmet, eval_time: 40m, exp_alerts: []}

  - name: VolumeNotServed
    interval: 1m
    input_series:
      - series: isergate_volume_state{job="isergate",instance="a",volume="db",state="available"}
        values: 1x9 0x29 1x90
      - series: isergate_volume_state{job="isergate",instance="b",volume="db",state="available"}
        values: 0x9 0x29 0x90
      - series: isergate_volume_state{job="isergate",instance="b",volume="db",state="standby"}
        values: 1x9 1x29 1x90
    alert_rule_test:
      - {alertname: IsergateVolumeNotServed, eval_time: 11m, exp_alerts: []}
      - alertname: IsergateVolumeNotServed
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical, job: isergate, volume: db}
            exp_annotations:
              summary: No node serves volume db
              runbook: /usr/share/doc/isergate/runbook.md#isergatevolumenotserved
      - {alertname: IsergateVolumeNotServed, eval_time: 40m, exp_alerts: []}

  - name: ObjectStoreDown
    interval: 1m
    input_series:
      - series: isergate_object_store_up{job="isergate",instance="a"}
        values: 1x9 0x29 1x90
    alert_rule_test:
      - {alertname: IsergateObjectStoreDown, eval_time: 11m, exp_alerts: []}
      - alertname: IsergateObjectStoreDown
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical, job: isergate, instance: a}
            exp_annotations:
              summary: Bucket unreachable or uploads stalled on a
              runbook: /usr/share/doc/isergate/runbook.md#isergateobjectstoredown
      - {alertname: IsergateObjectStoreDown, eval_time: 40m, exp_alerts: []}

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
      - series: isergate_cluster_has_leader{job="isergate",instance="a"}
        values: 1x9 0x29 1x90
    alert_rule_test:
      - {alertname: IsergateNoQuorum, eval_time: 10m, exp_alerts: []}
      - alertname: IsergateNoQuorum
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: isergate, instance: a}
            exp_annotations:
              summary: Node a has no quorum
              runbook: /usr/share/doc/isergate/runbook.md#isergatenoquorum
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
              runbook: /usr/share/doc/isergate/runbook.md#isergatenodedown
      - {alertname: IsergateNodeDown, eval_time: 40m, exp_alerts: []}

  - name: ReplicasOutOfSync
    interval: 1m
    input_series:
      - series: isergate_volume_copies_wanted{job="isergate",instance="a",volume="db"}
        values: 3x9 3x29 3x90
      - series: isergate_volume_copies_in_sync{job="isergate",instance="a",volume="db"}
        values: 3x9 2x29 3x90
    alert_rule_test:
      - {alertname: IsergateReplicasOutOfSync, eval_time: 14m, exp_alerts: []}
      - alertname: IsergateReplicasOutOfSync
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: isergate, volume: db}
            exp_annotations:
              summary: Volume db has too few replicas in sync
              runbook: /usr/share/doc/isergate/runbook.md#isergatereplicasoutofsync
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
              runbook: /usr/share/doc/isergate/runbook.md#isergatedirtybudgetfilling
      - {alertname: IsergateDirtyBudgetFilling, eval_time: 40m, exp_alerts: []}

  - name: DirtyBudgetNearlyFull
    interval: 1m
    input_series:
      - series: isergate_volume_writers_slowed{job="isergate",instance="a",volume="db"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - {alertname: IsergateDirtyBudgetNearlyFull, eval_time: 14m, exp_alerts: []}
      - alertname: IsergateDirtyBudgetNearlyFull
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: isergate, volume: db}
            exp_annotations:
              summary: Writes to volume db are throttled
              runbook: /usr/share/doc/isergate/runbook.md#isergatedirtybudgetnearlyfull
      - {alertname: IsergateDirtyBudgetNearlyFull, eval_time: 40m, exp_alerts: []}

  - name: RecoveryPointOld
    interval: 1m
    input_series:
      - series: isergate_object_watermark_age_seconds{job="isergate",instance="a",volume="db"}
        values: 800x9 1000x29 800x90
      - series: isergate_volume_contract_met{job="isergate",instance="a",volume="db"}
        values: 1x9 1x29 1x90
      - series: isergate_object_watermark_age_seconds{job="isergate",instance="b",volume="db"}
        values: 1000x9 1000x29 1000x90
    alert_rule_test:
      - {alertname: IsergateRecoveryPointOld, eval_time: 14m, exp_alerts: []}
      - alertname: IsergateRecoveryPointOld
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: isergate, volume: db}
            exp_annotations:
              summary: The bucket is over 15 minutes behind volume db
              runbook: /usr/share/doc/isergate/runbook.md#isergaterecoverypointold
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
              runbook: /usr/share/doc/isergate/runbook.md#isergatevolumenotpinned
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

  - name: loss before the first scrape
    interval: 1m
    input_series:
      - series: isergate_events_total{job="isergate",instance="a",type="writes_lost"}
        values: _x10 1x120
      - series: process_start_time_seconds{job="isergate",instance="a"}
        values: _x10 590x120
    alert_rule_test:
      - {alertname: IsergateWritesLost, eval_time: 9m, exp_alerts: []}
      - alertname: IsergateWritesLost
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: isergate, instance: a}
            exp_annotations:
              summary: Acknowledged writes were lost on a
              runbook: /usr/share/doc/isergate/runbook.md#isergatewriteslost
      - {alertname: IsergateWritesLost, eval_time: 71m, exp_alerts: []}

  - name: contract stays unmet across a failover
    interval: 1m
    input_series:
      - series: isergate_volume_contract_met{job="isergate",instance="a",volume="db"}
        values: 1x9 0 stale
      - series: isergate_volume_contract_met{job="isergate",instance="b",volume="db"}
        values: _x11 0x28 1x9
    alert_rule_test:
      - {alertname: IsergateContractUnmet, eval_time: 10m, exp_alerts: []}
      - alertname: IsergateContractUnmet
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: isergate, volume: db}
            exp_annotations:
              summary: Volume db does not meet its persistence policy
              runbook: /usr/share/doc/isergate/runbook.md#isergatecontractunmet
      - {alertname: IsergateContractUnmet, eval_time: 40m, exp_alerts: []}

  - name: leader known but no contact
    interval: 1m
    input_series:
      - series: isergate_cluster_has_leader{job="isergate",instance="a"}
        values: 1x9 1x29 1x90
      - series: isergate_cluster_last_contact_seconds{job="isergate",instance="a"}
        values: 1x9 9x29 1x90
    alert_rule_test:
      - {alertname: IsergateNoQuorum, eval_time: 10m, exp_alerts: []}
      - alertname: IsergateNoQuorum
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: isergate, instance: a}
            exp_annotations:
              summary: Node a has no quorum
              runbook: /usr/share/doc/isergate/runbook.md#isergatenoquorum
      - {alertname: IsergateNoQuorum, eval_time: 40m, exp_alerts: []}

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
              runbook: /usr/share/doc/isergate/runbook.md#isergatenodedown
      - {alertname: IsergateNodeDown, eval_time: 40m, exp_alerts: []}

  - name: IsergateMasterKeyMissing
    interval: 1m
    input_series:
      - series: isergate_volume_key_missing{job="isergate",instance="a",volume="v"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - {alertname: IsergateMasterKeyMissing, eval_time: 14m, exp_alerts: []}
      - alertname: IsergateMasterKeyMissing
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical, job: isergate, instance: a, volume: v}
            exp_annotations:
              summary: Node a lacks the master key of volume v
              runbook: /usr/share/doc/isergate/runbook.md#isergatemasterkeymissing
      - {alertname: IsergateMasterKeyMissing, eval_time: 40m, exp_alerts: []}

  - name: IsergateScheduleFailing
    interval: 1m
    input_series:
      - series: isergate_snapshot_schedule_failing{job="isergate",instance="a",schedule="s"}
        values: 0x9 1x29 0x90
    alert_rule_test:
      - {alertname: IsergateScheduleFailing, eval_time: 19m, exp_alerts: []}
      - alertname: IsergateScheduleFailing
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: isergate, schedule: s}
            exp_annotations:
              summary: Snapshot schedule s is failing
              runbook: /usr/share/doc/isergate/runbook.md#isergateschedulefailing
      - {alertname: IsergateScheduleFailing, eval_time: 40m, exp_alerts: []}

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
