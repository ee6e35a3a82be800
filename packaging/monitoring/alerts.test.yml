# Unit tests for `promtool test rules`. Each alert is silent at first and fires later.
# Where a test has two nodes, "a" has the fault and "b" must not raise the alert.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {series: 'up{job="flaredb",instance="a"}', values: 0x60}
      - {series: 'up{job="flaredb",instance="b"}', values: 1x60}
    alert_rule_test:
      - {alertname: FlareDBNodeDown, eval_time: 1m}
      - alertname: FlareDBNodeDown
        eval_time: 12m
        exp_alerts:
          - exp_labels: {job: flaredb, instance: a, severity: critical}
            exp_annotations:
              summary: a does not answer.
              description: Look at its log. Exit code 74 means that its disk failed, and 70 that a vital task did.

  - interval: 1m
    input_series:
      - {series: 'flaredb_task_failing{job="flaredb",instance="a",task="pg_cron"}', values: 0 0 0 1 0x56}
      - {series: 'flaredb_task_failing{job="flaredb",instance="b",task="pg_cron"}', values: 0x60}
    alert_rule_test:
      - {alertname: FlareDBTaskFailing, eval_time: 1m}
      - alertname: FlareDBTaskFailing
        eval_time: 12m
        exp_alerts:
          - exp_labels: {job: flaredb, instance: a, task: pg_cron, severity: warning}
            exp_annotations:
              summary: The task pg_cron has failed on a.
              description: It restarts by itself. flaredb.tasks and the log have the reason.
      - {alertname: FlareDBTaskFailing, eval_time: 30m}

  - interval: 1m
    input_series:
      - {series: 'flaredb_up{job="flaredb",instance="a"}', values: 0x60}
      - {series: 'flaredb_up{job="flaredb",instance="b"}', values: 1x60}
    alert_rule_test:
      - {alertname: FlareDBNodeNotReady, eval_time: 1m}
      - alertname: FlareDBNodeNotReady
        eval_time: 12m
        exp_alerts:
          - exp_labels: {job: flaredb, instance: a, severity: critical}
            exp_annotations:
              summary: a runs but does not serve.
              description: Its /readyz gives the reason, such as being cut off from the other nodes.

  - interval: 1m
    input_series:
      - {series: 'flaredb_link_relayed{job="flaredb",instance="a",store="3"}', values: 1x60}
      - {series: 'flaredb_link_relayed{job="flaredb",instance="b",store="3"}', values: 0x60}
    alert_rule_test:
      - {alertname: FlareDBLinkFailed, eval_time: 1m}
      - alertname: FlareDBLinkFailed
        eval_time: 12m
        exp_alerts:
          - exp_labels: {job: flaredb, instance: a, store: "3", severity: warning}
            exp_annotations:
              summary: The link from a to store 3 is down or slow.
              description: Another node relays its traffic. Look at the network between the two.

  - interval: 1m
    input_series:
      - {series: 'flaredb_clock_skew_seconds{job="flaredb",instance="a"}', values: -3600+0x60}
      - {series: 'flaredb_clock_skew_seconds{job="flaredb",instance="b"}', values: 0x60}
    alert_rule_test:
      - {alertname: FlareDBClockFarOff, eval_time: 1m}
      - alertname: FlareDBClockFarOff
        eval_time: 12m
        exp_alerts:
          - exp_labels: {job: flaredb, instance: a, severity: warning}
            exp_annotations:
              summary: The clock of a is far from the cluster's time.
              description: The node serves by the cluster's time. Repair its time service.

  - interval: 1m
    input_series:
      - {series: 'flaredb_clock_unconfirmed_jump_seconds{job="flaredb",instance="a"}', values: 3600x60}
    alert_rule_test:
      - {alertname: FlareDBClockJumpUnconfirmed, eval_time: 1m}
      - alertname: FlareDBClockJumpUnconfirmed
        eval_time: 12m
        exp_alerts:
          - exp_labels: {job: flaredb, severity: warning}
            exp_annotations:
              summary: The clocks have jumped ahead, and rows expire by the earlier time.
              description: If the clocks are right, run flaredb ctl cluster confirm-time.

  - interval: 1m
    input_series:
      - {series: 'up{job="flaredb",instance="a"}', values: 1x60}
      - {series: 'flaredb_pd_regions{job="flaredb",instance="a"}', values: 4 stale}
    alert_rule_test:
      - {alertname: FlareDBNoPlacementDriver, eval_time: 1m}
      - alertname: FlareDBNoPlacementDriver
        eval_time: 12m
        exp_alerts:
          - exp_labels: {job: flaredb, severity: critical}
            exp_annotations:
              summary: No node reports that it is PD.
              description: Without PD no transaction starts. Bring back a majority of the nodes.

  - interval: 1m
    input_series:
      - {series: 'flaredb_pd_regions_without_leader{job="flaredb",instance="a"}', values: 2x60}
    alert_rule_test:
      - {alertname: FlareDBRegionsWithoutLeader, eval_time: 1m}
      - alertname: FlareDBRegionsWithoutLeader
        eval_time: 12m
        exp_alerts:
          - exp_labels: {job: flaredb, severity: critical}
            exp_annotations:
              summary: Some regions have no leader.
              description: Their rows cannot be read or written. Run flaredb ctl cluster status.

  - interval: 1m
    input_series:
      - {series: 'flaredb_pd_regions_under_replicated{job="flaredb",instance="a"}', values: 2x60}
    alert_rule_test:
      - {alertname: FlareDBRegionsUnderReplicated, eval_time: 14m}
      - alertname: FlareDBRegionsUnderReplicated
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: flaredb, severity: warning}
            exp_annotations:
              summary: Some regions have too few replicas.
              description: Bring back the missing node or add one. Run flaredb ctl operator list to see the repairs.

  - interval: 1m
    input_series:
      - {series: 'flaredb_pd_stores{job="flaredb",instance="a",state="disconnected"}', values: 1x2 0x58}
      - {series: 'flaredb_pd_stores{job="flaredb",instance="a",state="down"}', values: 0x2 1x58}
      - {series: 'flaredb_pd_stores{job="flaredb",instance="a",state="up"}', values: 2x60}
    alert_rule_test:
      - {alertname: FlareDBStoreUnreachable, eval_time: 4m}
      - alertname: FlareDBStoreUnreachable
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: flaredb, severity: warning}
            exp_annotations:
              summary: PD does not hear from a store.
              description: Run flaredb ctl store list. Remove a store that is lost for good.

  - interval: 1m
    input_series:
      - {series: 'flaredb_pd_stores_replaced{job="flaredb",instance="a"}', values: 0 1 0}
    alert_rule_test:
      - {alertname: FlareDBStoreRebuilding, eval_time: 2m}
      - alertname: FlareDBStoreRebuilding
        eval_time: 1m
        exp_alerts:
          - exp_labels: {job: flaredb, severity: warning}
            exp_annotations:
              summary: A node has lost its data directory, and its replicas are not rebuilt yet.
              description: Stop no other node until flaredb ctl cluster wait-ready returns. Check that its disk is mounted.

  - interval: 1m
    input_series:
      - {series: 'flaredb_pd_stores_by_encryption{job="flaredb",instance="a",encryption="on"}', values: 3x20}
      - {series: 'flaredb_pd_stores_by_encryption{job="flaredb",instance="a",encryption="off"}', values: 0x9 1x10}
    alert_rule_test:
      - {alertname: FlareDBEncryptionMixed, eval_time: 9m}
      - alertname: FlareDBEncryptionMixed
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: flaredb, severity: warning}
            exp_annotations:
              summary: Some stores are encrypted, and others hold rows in plain text.
              description: Run flaredb ctl encryption status, and replace the stores that differ.

  - interval: 1m
    input_series:
      - {series: 'flaredb_verify_regions_total{job="flaredb",instance="a",outcome="differs"}', values: 0x4 1x56}
      - {series: 'flaredb_verify_regions_total{job="flaredb",instance="b",outcome="differs"}', values: 0x60}
    alert_rule_test:
      - {alertname: FlareDBReplicasDiffer, eval_time: 0m}
      - alertname: FlareDBReplicasDiffer
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: flaredb, instance: a, outcome: differs, severity: critical}
            exp_annotations:
              summary: PD on a has found replicas that differ.
              description: Nothing is repaired automatically. Its log names the region. The alert lasts until PD moves or restarts.

  - interval: 1m
    input_series:
      - {series: 'flaredb_disk_available_bytes{job="flaredb",instance="a"}', values: 10x60}
      - {series: 'flaredb_disk_available_bytes{job="flaredb",instance="b"}', values: 20x60}
      - {series: 'flaredb_disk_capacity_bytes{job="flaredb",instance="a"}', values: 100x60}
      - {series: 'flaredb_disk_capacity_bytes{job="flaredb",instance="b"}', values: 100x60}
    alert_rule_test:
      - {alertname: FlareDBDiskFilling, eval_time: 9m}
      - alertname: FlareDBDiskFilling
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: flaredb, instance: a, severity: warning}
            exp_annotations:
              summary: Less than 15 % of the disk of a is free.
              description: Enlarge the disk or add a node.

  - interval: 1m
    input_series:
      - {series: 'flaredb_store_disk_room{job="flaredb",instance="a"}', values: 1x60}
      - {series: 'flaredb_store_disk_room{job="flaredb",instance="b"}', values: 0x60}
    alert_rule_test:
      - {alertname: FlareDBDiskFull, eval_time: 0m}
      - alertname: FlareDBDiskFull
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: flaredb, instance: a, severity: critical}
            exp_annotations:
              summary: The disk of a is full.
              description: The store leads no region until it has space again. Free some, or enlarge the disk.

  - interval: 1m
    input_series:
      - {series: 'flaredb_store_slow_score{job="flaredb",instance="a"}', values: 50x60}
      - {series: 'flaredb_store_slow_score{job="flaredb",instance="b"}', values: 49x60}
    alert_rule_test:
      - {alertname: FlareDBDiskSlow, eval_time: 4m}
      - alertname: FlareDBDiskSlow
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: flaredb, instance: a, severity: warning}
            exp_annotations:
              summary: The Raft log or the state of a is written slowly.
              description: PD moves leaders away from it. Look at the disk and at what else uses it.

  - interval: 1m
    input_series:
      - {series: 'flaredb_store_flush_debt{job="flaredb",instance="a"}', values: 50x60}
      - {series: 'flaredb_store_apply_debt{job="flaredb",instance="b"}', values: 49x60}
    alert_rule_test:
      - {alertname: FlareDBFlushBehind, eval_time: 1m}
      - alertname: FlareDBFlushBehind
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: flaredb, instance: a, severity: warning}
            exp_annotations:
              summary: Writes on a wait for its state engine.
              description: Large writes are delayed or refused. Look at the disk, or write less.

  - interval: 1m
    input_series:
      - {series: 'flaredb_store_compaction_debt{job="flaredb",instance="a"}', values: 70x60}
      - {series: 'flaredb_store_compaction_debt{job="flaredb",instance="b"}', values: 10x60}
    alert_rule_test:
      - {alertname: FlareDBCompactionBehind, eval_time: 14m}
      - alertname: FlareDBCompactionBehind
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: flaredb, instance: a, severity: warning}
            exp_annotations:
              summary: Compaction on a does not keep up.
              description: Writes are delayed. Write less, or add nodes or faster disks.

  - interval: 1m
    input_series:
      - {series: 'flaredb_memory_resident_bytes{job="flaredb",instance="a"}', values: 90x60}
      - {series: 'flaredb_memory_resident_bytes{job="flaredb",instance="b"}', values: 80x60}
      - {series: 'flaredb_memory_limit_bytes{job="flaredb",instance="a"}', values: 100x60}
      - {series: 'flaredb_memory_limit_bytes{job="flaredb",instance="b"}', values: 100x60}
    alert_rule_test:
      - {alertname: FlareDBMemoryHigh, eval_time: 9m}
      - alertname: FlareDBMemoryHigh
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: flaredb, instance: a, severity: warning}
            exp_annotations:
              summary: a is near its memory limit.
              description: From 7/8 of the limit on, large statements fail with 53200. Raise --memory.

  - interval: 1m
    input_series:
      - {series: 'flaredb_sql_sessions{job="flaredb",instance="a"}', values: 95x60}
      - {series: 'flaredb_sql_sessions{job="flaredb",instance="b"}', values: 50x60}
      - {series: 'flaredb_sql_sessions_limit{job="flaredb",instance="a"}', values: 100x60}
      - {series: 'flaredb_sql_sessions_limit{job="flaredb",instance="b"}', values: 100x60}
    alert_rule_test:
      - {alertname: FlareDBSessionsNearLimit, eval_time: 4m}
      - alertname: FlareDBSessionsNearLimit
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: flaredb, instance: a, severity: warning}
            exp_annotations:
              summary: a has over 90 % of its sessions in use.
              description: Look for idle sessions in pg_stat_activity, or raise --max-connections.

  - interval: 1m
    input_series:
      - {series: 'flaredb_sql_connections_refused_total{job="flaredb",instance="a"}', values: 0+5x60}
      - {series: 'flaredb_sql_connections_refused_total{job="flaredb",instance="b"}', values: 0 7x59}
    alert_rule_test:
      - {alertname: FlareDBConnectionsRefused, eval_time: 9m}
      - alertname: FlareDBConnectionsRefused
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: flaredb, instance: a, severity: warning}
            exp_annotations:
              summary: a keeps refusing logins.
              description: Look for wrong passwords in its log, and at its number of sessions.

  - interval: 1m
    input_series:
      - {series: 'flaredb_sql_statement_seconds_bucket{job="flaredb",instance="a",le="0.01"}', values: 0x60}
      - {series: 'flaredb_sql_statement_seconds_bucket{job="flaredb",instance="b",le="0.01"}', values: 0+600x60}
      - {series: 'flaredb_sql_statement_seconds_bucket{job="flaredb",instance="a",le="5"}', values: 0+600x60}
      - {series: 'flaredb_sql_statement_seconds_bucket{job="flaredb",instance="b",le="5"}', values: 0+600x60}
      - {series: 'flaredb_sql_statement_seconds_bucket{job="flaredb",instance="a",le="+Inf"}', values: 0+600x60}
      - {series: 'flaredb_sql_statement_seconds_bucket{job="flaredb",instance="b",le="+Inf"}', values: 0+600x60}
    alert_rule_test:
      - {alertname: FlareDBStatementsSlow, eval_time: 14m}
      - alertname: FlareDBStatementsSlow
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: flaredb, instance: a, severity: warning}
            exp_annotations:
              summary: More than 1 % of the statements on a take over a second.
              description: Look at the top statements and the lock waits in the console.

  - interval: 1m
    input_series:
      - {series: 'flaredb_sql_conflicts_total{job="flaredb",instance="a"}', values: 0+120x60}
      - {series: 'flaredb_sql_conflicts_total{job="flaredb",instance="b"}', values: 0+120x60}
      - {series: 'flaredb_sql_statements_total{job="flaredb",instance="a"}', values: 0+600x60}
      - {series: 'flaredb_sql_statements_total{job="flaredb",instance="b"}', values: 0+6000x60}
    alert_rule_test:
      - {alertname: FlareDBConflictsFrequent, eval_time: 14m}
      - alertname: FlareDBConflictsFrequent
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: flaredb, instance: a, severity: warning}
            exp_annotations:
              summary: More than 5 % of the statements on a meet a conflict.
              description: Transactions compete for the same rows. Make them shorter, or spread their writes.

  - interval: 1m
    input_series:
      - {series: 'flaredb_lock_waits_total{job="flaredb",instance="a",outcome="deadlock"}', values: 0+10x60}
      - {series: 'flaredb_lock_waits_total{job="flaredb",instance="b",outcome="deadlock"}', values: 0 1x59}
    alert_rule_test:
      - {alertname: FlareDBDeadlocksFrequent, eval_time: 9m}
      - alertname: FlareDBDeadlocksFrequent
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: flaredb, instance: a, outcome: deadlock, severity: warning}
            exp_annotations:
              summary: a keeps finding deadlocks.
              description: Make transactions lock rows in the same order.

  - interval: 1m
    input_series:
      - {series: 'flaredb_certificate_expiry_timestamp_seconds{job="flaredb",instance="a",certificate="ca"}', values: 1800x60}
      - {series: 'flaredb_certificate_expiry_warning{job="flaredb",instance="a",certificate="ca"}', values: 1x60}
      - {series: 'flaredb_certificate_expiry_timestamp_seconds{job="flaredb",instance="b",certificate="node"}', values: 86400x60}
      - {series: 'flaredb_certificate_expiry_warning{job="flaredb",instance="b",certificate="node"}', values: 0x60}
    alert_rule_test:
      - {alertname: FlareDBCertificateExpiring, eval_time: 9m}
      - alertname: FlareDBCertificateExpiring
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: flaredb, instance: a, certificate: ca, severity: warning}
            exp_annotations:
              summary: The ca certificate of a expires soon.
              description: Its log has the date, the file and how to renew it. The node needs no restart.
      - {alertname: FlareDBCertificateExpiring, eval_time: 35m}

  # The scrapes fail from the certificate's end at 10m until its renewal at 41m.
  - interval: 1m
    input_series:
      - series: 'flaredb_certificate_expiry_timestamp_seconds{job="flaredb",instance="a",certificate="node"}'
        values: 600x10 stale _x29 8640000x20
      - {series: 'up{job="flaredb",instance="a"}', values: 1x10 0x29 1x20}
      - series: 'flaredb_certificate_expiry_timestamp_seconds{job="flaredb",instance="removed",certificate="node"}'
        values: 600x5 stale
      - {series: 'up{job="flaredb",instance="removed"}', values: 1x5 stale}
    alert_rule_test:
      - {alertname: FlareDBCertificateExpired, eval_time: 10m}
      - alertname: FlareDBCertificateExpired
        eval_time: 35m
        exp_alerts:
          - exp_labels: {job: flaredb, instance: a, certificate: node, severity: critical}
            exp_annotations:
              summary: The node certificate of a has expired.
              description: New connections fail. Renew it before any node restarts.
      - {alertname: FlareDBCertificateExpired, eval_time: 45m}

  - interval: 1m
    input_series:
      - {series: 'flaredb_build_info{job="flaredb",instance="a",release="0.1.0"}', values: 1x400}
      - {series: 'flaredb_build_info{job="flaredb",instance="b",release="0.2.0"}', values: 1x400}
    alert_rule_test:
      - {alertname: FlareDBReleasesMixed, eval_time: 359m}
      - alertname: FlareDBReleasesMixed
        eval_time: 370m
        exp_alerts:
          - exp_labels: {job: flaredb, severity: warning}
            exp_annotations:
              summary: The nodes have run different releases for six hours.
              description: Finish the upgrade or undo it.

  # The day begins when the last node runs the new release, an hour after the first.
  - interval: 1m
    input_series:
      - {series: 'flaredb_build_cluster_version{job="flaredb",instance="a"}', values: 2x1600}
      - {series: 'flaredb_build_cluster_version{job="flaredb",instance="b"}', values: 1x59 2x1540}
      - {series: 'flaredb_cluster_version{job="flaredb",instance="a"}', values: 1x1600}
      - {series: 'flaredb_cluster_version{job="flaredb",instance="b"}', values: 1x1600}
    alert_rule_test:
      - {alertname: FlareDBUpgradeNotFinalized, eval_time: 1470m}
      - alertname: FlareDBUpgradeNotFinalized
        eval_time: 1510m
        exp_alerts:
          - exp_labels: {job: flaredb, severity: warning}
            exp_annotations:
              summary: All nodes have run a newer release for a day, and the upgrade is not finalized.
              description: Run flaredb ctl cluster finalize-upgrade. After that, the upgrade cannot be undone.

  - interval: 1m
    input_series:
      - {series: 'flaredb_replication_slots{job="flaredb",instance="a",state="lost"}', values: 1x60}
    alert_rule_test:
      - {alertname: FlareDBReplicationSlotLost, eval_time: 1m}
      - alertname: FlareDBReplicationSlotLost
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: flaredb, severity: warning}
            exp_annotations:
              summary: A replication slot is lost.
              description: Find it in pg_replication_slots. Its consumer needs a new slot and a new copy of the tables.

  - interval: 1m
    input_series:
      - {series: 'flaredb_replication_slot_lag_seconds{job="flaredb",instance="a",slot="s"}', values: 4000x60}
    alert_rule_test:
      - {alertname: FlareDBReplicationSlotBehind, eval_time: 9m}
      - alertname: FlareDBReplicationSlotBehind
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: flaredb, slot: s, severity: warning}
            exp_annotations:
              summary: A replication slot is over an hour behind.
              description: It holds garbage collection back. Start its consumer, or drop the slot.

  - interval: 1m
    input_series:
      - {series: 'flaredb_subscriptions{job="flaredb",instance="a",state="failing"}', values: 1x60}
    alert_rule_test:
      - {alertname: FlareDBSubscriptionFailing, eval_time: 4m}
      - alertname: FlareDBSubscriptionFailing
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: flaredb, severity: warning}
            exp_annotations:
              summary: A subscription is stopped by an error.
              description: The page Replication of the console shows the error.

  - interval: 1m
    input_series:
      - {series: 'flaredb_subscriptions{job="flaredb",instance="a",state="starting"}', values: 1x60}
    alert_rule_test:
      - {alertname: FlareDBSubscriptionNotRunning, eval_time: 4m}
      - alertname: FlareDBSubscriptionNotRunning
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: flaredb, severity: warning}
            exp_annotations:
              summary: No node runs an enabled subscription.
              description: The page Replication of the console names it. Run flaredb ctl check, and look at the nodes' logs.

  - interval: 1m
    input_series:
      - {series: 'flaredb_standby_stopped{job="flaredb",instance="a"}', values: 0x20}
      - {series: 'flaredb_standby_lag_seconds{job="flaredb",instance="a"}', values: 10+60x20}
    alert_rule_test:
      - {alertname: FlareDBStandbyBehind, eval_time: 5m}
      - alertname: FlareDBStandbyBehind
        eval_time: 10m
        exp_alerts:
          - exp_labels: {job: flaredb, severity: warning}
            exp_annotations:
              summary: A standby has stopped or is behind.
              description: Check flaredb restore --follow and the source's backups. The view flaredb.standby shows the error.

  - interval: 1m
    input_series:
      - {series: 'flaredb_backup_failing{job="flaredb",instance="a"}', values: 1x60}
    alert_rule_test:
      - {alertname: FlareDBBackupsFailing, eval_time: 9m}
      - alertname: FlareDBBackupsFailing
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: flaredb, severity: warning}
            exp_annotations:
              summary: Scheduled backups fail or are behind.
              description: Recent changes cannot be restored. The page Replication of the console shows the error.

  - interval: 1m
    input_series:
      - {series: 'flaredb_store_damaged{job="flaredb",instance="a"}', values: 0x4 1x2 0x50}
      - {series: 'flaredb_store_replaced_timestamp_seconds{job="flaredb",instance="a"}', values: 0x5 360x1500}
    alert_rule_test:
      - {alertname: FlareDBStoreDamaged, eval_time: 0m}
      - alertname: FlareDBStoreDamaged
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: flaredb, instance: a, severity: critical}
            exp_annotations:
              summary: a has a damaged file.
              description: It heals by itself if the other nodes are up and its disk has room. Its log names the file.
      - {alertname: FlareDBStoreReplaced, eval_time: 0m}
      - alertname: FlareDBStoreReplaced
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: flaredb, instance: a, severity: warning}
            exp_annotations:
              summary: a has replaced a damaged store within the last day.
              description: Check its disk and memory. The folder damaged in its data directory has the reason.
      - {alertname: FlareDBStoreReplaced, eval_time: 1470m}

  - interval: 1m
    input_series:
      - {series: 'flaredb_disk_read_errors_total{job="flaredb",instance="a"}', values: 0x5 3x60}
    alert_rule_test:
      - {alertname: FlareDBDiskReadErrors, eval_time: 4m}
      - alertname: FlareDBDiskReadErrors
        eval_time: 10m
        exp_alerts:
          - exp_labels: {job: flaredb, instance: a, severity: warning}
            exp_annotations:
              summary: The disk of a fails reads.
              description: They are tried again for five minutes before a file counts as damaged. Its log names the file.
      - {alertname: FlareDBDiskReadErrors, eval_time: 30m}

  - interval: 1m
    input_series:
      - {series: 'flaredb_cron_failed_runs_total{job="flaredb",instance="a"}', values: 0x5 1x90}
    alert_rule_test:
      - {alertname: FlareDBCronJobFailing, eval_time: 4m}
      - alertname: FlareDBCronJobFailing
        eval_time: 10m
        exp_alerts:
          - exp_labels: {job: flaredb, severity: warning}
            exp_annotations:
              summary: A cron job has failed within the last hour.
              description: Its return_message in cron.job_run_details has the error.
      - {alertname: FlareDBCronJobFailing, eval_time: 80m}

  - interval: 1m
    input_series:
      - {series: 'flaredb_ttl_failed_rows_total{job="flaredb",instance="a"}', values: 0x5 3x120}
      - {series: 'flaredb_ttl_failed_jobs_total{job="flaredb",instance="a"}', values: 0x90 1x35}
    alert_rule_test:
      - {alertname: FlareDBRowExpiryFailing, eval_time: 4m}
      - alertname: FlareDBRowExpiryFailing
        eval_time: 10m
        exp_alerts:
          - exp_labels: {job: flaredb, severity: warning}
            exp_annotations:
              summary: Row-level TTL has left expired rows within the last hour.
              description: The view flaredb.jobs has the table and its last_error.
      - {alertname: FlareDBRowExpiryFailing, eval_time: 80m}
      - alertname: FlareDBRowExpiryFailing
        eval_time: 100m
        exp_alerts:
          - exp_labels: {job: flaredb, severity: warning}
            exp_annotations:
              summary: Row-level TTL has left expired rows within the last hour.
              description: The view flaredb.jobs has the table and its last_error.
