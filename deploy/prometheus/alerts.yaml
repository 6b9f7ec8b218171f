# Prometheus alert rules for isergate. Give each cluster or single gateway its own scrape job, with
# a name that starts with "isergate". See metrics.md and runbook.md in the manual.
groups:
  - name: isergate
    rules:
      - alert: IsergateWritesLost
        expr: |
          sum by (job, instance) (
            increase(isergate_events_total{type="writes_lost"}[1h]) > 0
            # A loss is usually found at startup, before the counter is first scraped.
            or (isergate_events_total{type="writes_lost"} > 0
              and on (job, instance) time() - process_start_time_seconds < 3600)
          )
        labels: {severity: critical}
        annotations:
          summary: Acknowledged writes were lost on {{ $labels.instance }}
          runbook: /usr/share/doc/isergate/runbook.md#isergatewriteslost

      - alert: IsergateBucketDamaged
        expr: max by (job, volume) (isergate_volume_bucket_damaged) == 1
        labels: {severity: critical}
        annotations:
          summary: An object of volume {{ $labels.volume }} is missing or corrupt
          runbook: /usr/share/doc/isergate/runbook.md#isergatebucketdamaged

      - alert: IsergateContractUnmet
        expr: min by (job, volume) (isergate_volume_contract_met) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Volume {{ $labels.volume }} does not meet its persistence policy
          runbook: /usr/share/doc/isergate/runbook.md#isergatecontractunmet

      - alert: IsergateVolumeNotServed
        expr: max by (job, volume) (isergate_volume_state{state=~"available|degraded|deleting|importing"}) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: No node serves volume {{ $labels.volume }}
          runbook: /usr/share/doc/isergate/runbook.md#isergatevolumenotserved

      - alert: IsergateObjectStoreDown
        expr: isergate_object_store_up == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Bucket unreachable or uploads stalled on {{ $labels.instance }}
          runbook: /usr/share/doc/isergate/runbook.md#isergateobjectstoredown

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
        expr: isergate_cluster_has_leader == 0 or isergate_cluster_last_contact_seconds > 4
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.instance }} has no quorum
          runbook: /usr/share/doc/isergate/runbook.md#isergatenoquorum

      - alert: IsergateNodeDown
        expr: up{job=~"isergate.*"} == 0 or isergate_serving == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.instance }} is unreachable or not serving
          runbook: /usr/share/doc/isergate/runbook.md#isergatenodedown

      - alert: IsergateReplicasOutOfSync
        expr: max by (job, volume) (isergate_volume_copies_wanted - isergate_volume_copies_in_sync) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Volume {{ $labels.volume }} has too few replicas in sync
          runbook: /usr/share/doc/isergate/runbook.md#isergatereplicasoutofsync

      - alert: IsergateDirtyBudgetFilling
        expr: min by (job, volume) (isergate_volume_budget_full_seconds) < 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The dirty budget of volume {{ $labels.volume }} will fill within an hour
          runbook: /usr/share/doc/isergate/runbook.md#isergatedirtybudgetfilling

      - alert: IsergateDirtyBudgetNearlyFull
        expr: max by (job, volume) (isergate_volume_writers_slowed) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Writes to volume {{ $labels.volume }} are throttled
          runbook: /usr/share/doc/isergate/runbook.md#isergatedirtybudgetnearlyfull

      - alert: IsergateRecoveryPointOld
        expr: |
          max by (job, volume) (
            isergate_object_watermark_age_seconds
            and isergate_volume_contract_met # reported by the owner only
          ) > 900
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The bucket is over 15 minutes behind volume {{ $labels.volume }}
          runbook: /usr/share/doc/isergate/runbook.md#isergaterecoverypointold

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
          runbook: /usr/share/doc/isergate/runbook.md#isergatevolumenotpinned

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
        expr: isergate_volume_key_missing == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.instance }} lacks the master key of volume {{ $labels.volume }}
          runbook: /usr/share/doc/isergate/runbook.md#isergatemasterkeymissing

      - alert: IsergateScheduleFailing
        expr: max by (job, schedule) (isergate_snapshot_schedule_failing) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Snapshot schedule {{ $labels.schedule }} is failing
          runbook: /usr/share/doc/isergate/runbook.md#isergateschedulefailing

      - alert: IsergateCollectionWaiting
        expr: max by (job, volume) (isergate_volume_collection_waiting) == 1
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: Garbage of volume {{ $labels.volume }} has not been collected for a day
          runbook: /usr/share/doc/isergate/runbook.md#isergatecollectionwaiting
