# Prometheus alert rules for FlareDB. They expect the job name "flaredb" of prometheus.yml, and one cluster in that job.
# The thresholds for statements, conflicts and deadlocks suit short transactions: adapt them to your load.
groups:
  - name: flaredb
    rules:
      - alert: FlareDBNodeDown
        expr: up{job="flaredb"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer."
          description: Look at its log. Exit code 74 means that its disk failed, and 70 that a vital task did.

      - alert: FlareDBNodeNotReady
        expr: flaredb_up == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} runs but does not serve."
          description: Its /readyz gives the reason, such as being cut off from the other nodes.

      - alert: FlareDBTaskFailing
        expr: max_over_time(flaredb_task_failing[15m]) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The task {{ $labels.task }} has failed on {{ $labels.instance }}."
          description: It restarts by itself. flaredb.tasks and the log have the reason.

      - alert: FlareDBLinkFailed
        expr: flaredb_link_relayed > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The link from {{ $labels.instance }} to store {{ $labels.store }} is down or slow."
          description: Another node relays its traffic. Look at the network between the two.

      - alert: FlareDBClockFarOff
        expr: abs(flaredb_clock_skew_seconds) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} is far from the cluster's time."
          description: The node serves by the cluster's time. Repair its time service.

      - alert: FlareDBClockJumpUnconfirmed
        expr: max by (job) (flaredb_clock_unconfirmed_jump_seconds) > 60
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The clocks have jumped ahead, and rows expire by the earlier time."
          description: If the clocks are right, run flaredb ctl cluster confirm-time.

      - alert: FlareDBNoPlacementDriver
        expr: count by (job) (up{job="flaredb"}) unless count by (job) (flaredb_pd_regions)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No node reports that it is PD."
          description: Without PD no transaction starts. Bring back a majority of the nodes.

      - alert: FlareDBRegionsWithoutLeader
        expr: max by (job) (flaredb_pd_regions_without_leader) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Some regions have no leader."
          description: Their rows cannot be read or written. Run flaredb ctl cluster status.

      - alert: FlareDBRegionsUnderReplicated
        expr: max by (job) (flaredb_pd_regions_under_replicated) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Some regions have too few replicas."
          description: Bring back the missing node or add one. Run flaredb ctl operator list to see the repairs.

      - alert: FlareDBStoreUnreachable
        expr: max by (job) (sum by (job, instance) (flaredb_pd_stores{state=~"disconnected|down"})) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "PD does not hear from a store."
          description: Run flaredb ctl store list. Remove a store that is lost for good.

      - alert: FlareDBStoreRebuilding
        expr: max by (job) (flaredb_pd_stores_replaced) > 0
        labels: {severity: warning}
        annotations:
          summary: "A node has lost its data directory, and its replicas are not rebuilt yet."
          description: Stop no other node until flaredb ctl cluster wait-ready returns. Check that its disk is mounted.

      - alert: FlareDBEncryptionMixed
        expr: min by (job) (flaredb_pd_stores_by_encryption) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Some stores are encrypted, and others hold rows in plain text."
          description: Run flaredb ctl encryption status, and replace the stores that differ.

      - alert: FlareDBReplicasDiffer
        expr: flaredb_verify_regions_total{outcome="differs"} > 0
        labels: {severity: critical}
        annotations:
          summary: "PD on {{ $labels.instance }} has found replicas that differ."
          description: Nothing is repaired automatically. Its log names the region. The alert lasts until PD moves or restarts.

      - alert: FlareDBStoreDamaged
        expr: flaredb_store_damaged > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has a damaged file."
          description: It heals by itself if the other nodes are up and its disk has room. Its log names the file.

      - alert: FlareDBDiskReadErrors
        expr: increase(flaredb_disk_read_errors_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} fails reads."
          description: They are tried again for five minutes before a file counts as damaged. Its log names the file.

      - alert: FlareDBStoreReplaced
        expr: flaredb_store_replaced_timestamp_seconds > 0 and time() - flaredb_store_replaced_timestamp_seconds < 86400
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has replaced a damaged store within the last day."
          description: Check its disk and memory. The folder damaged in its data directory has the reason.

      - alert: FlareDBDiskFilling
        expr: flaredb_disk_available_bytes / flaredb_disk_capacity_bytes < 0.15
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Less than 15 % of the disk of {{ $labels.instance }} is free."
          description: Enlarge the disk or add a node.

      - alert: FlareDBDiskFull
        expr: flaredb_store_disk_room > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full."
          description: The store leads no region until it has space again. Free some, or enlarge the disk.

      - alert: FlareDBDiskSlow
        expr: flaredb_store_slow_score >= 50
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The Raft log or the state of {{ $labels.instance }} is written slowly."
          description: PD moves leaders away from it. Look at the disk and at what else uses it.

      - alert: FlareDBFlushBehind
        expr: flaredb_store_flush_debt >= 50 or flaredb_store_apply_debt >= 50
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Writes on {{ $labels.instance }} wait for its state engine."
          description: Large writes are delayed or refused. Look at the disk, or write less.

      - alert: FlareDBCompactionBehind
        expr: flaredb_store_compaction_debt >= 50
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Compaction on {{ $labels.instance }} does not keep up."
          description: Writes are delayed. Write less, or add nodes or faster disks.

      - alert: FlareDBMemoryHigh
        expr: flaredb_memory_resident_bytes / flaredb_memory_limit_bytes > 0.85
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is near its memory limit."
          description: From 7/8 of the limit on, large statements fail with 53200. Raise --memory.

      - alert: FlareDBSessionsNearLimit
        expr: flaredb_sql_sessions / flaredb_sql_sessions_limit > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has over 90 % of its sessions in use."
          description: Look for idle sessions in pg_stat_activity, or raise --max-connections.

      - alert: FlareDBConnectionsRefused
        expr: rate(flaredb_sql_connections_refused_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps refusing logins."
          description: Look for wrong passwords in its log, and at its number of sessions.

      - alert: FlareDBStatementsSlow
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(flaredb_sql_statement_seconds_bucket[5m]))) > 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "More than 1 % of the statements on {{ $labels.instance }} take over a second."
          description: Look at the top statements and the lock waits in the console.

      - alert: FlareDBConflictsFrequent
        expr: rate(flaredb_sql_conflicts_total[5m]) > 1 and rate(flaredb_sql_conflicts_total[5m]) > 0.05 * rate(flaredb_sql_statements_total[5m])
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "More than 5 % of the statements on {{ $labels.instance }} meet a conflict."
          description: Transactions compete for the same rows. Make them shorter, or spread their writes.

      - alert: FlareDBDeadlocksFrequent
        expr: increase(flaredb_lock_waits_total{outcome="deadlock"}[5m]) > 5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps finding deadlocks."
          description: Make transactions lock rows in the same order.

      - alert: FlareDBReplicationSlotLost
        expr: max by (job) (flaredb_replication_slots{state="lost"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "A replication slot is lost."
          description: Find it in pg_replication_slots. Its consumer needs a new slot and a new copy of the tables.

      - alert: FlareDBReplicationSlotBehind
        expr: max by (job, slot) (flaredb_replication_slot_lag_seconds) > 3600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A replication slot is over an hour behind."
          description: It holds garbage collection back. Start its consumer, or drop the slot.

      - alert: FlareDBSubscriptionFailing
        expr: max by (job) (flaredb_subscriptions{state="failing"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A subscription is stopped by an error."
          description: The page Replication of the console shows the error.

      - alert: FlareDBSubscriptionNotRunning
        expr: max by (job) (flaredb_subscriptions{state="starting"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "No node runs an enabled subscription."
          description: The page Replication of the console names it. Run flaredb ctl check, and look at the nodes' logs.

      - alert: FlareDBCronJobFailing
        expr: sum by (job) (increase(flaredb_cron_failed_runs_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "A cron job has failed within the last hour."
          description: Its return_message in cron.job_run_details has the error.

      - alert: FlareDBRowExpiryFailing
        expr: sum by (job) (increase(flaredb_ttl_failed_rows_total[1h]) + increase(flaredb_ttl_failed_jobs_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Row-level TTL has left expired rows within the last hour."
          description: The view flaredb.jobs has the table and its last_error.

      - alert: FlareDBBackupsFailing
        expr: max by (job) (flaredb_backup_failing) > 0 or max by (job) (flaredb_backup_lag_seconds) > 900
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Scheduled backups fail or are behind."
          description: Recent changes cannot be restored. The page Replication of the console shows the error.

      - alert: FlareDBStandbyBehind
        expr: max by (job) (flaredb_standby_stopped) > 0 or max by (job) (flaredb_standby_lag_seconds) > 300
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "A standby has stopped or is behind."
          description: Check flaredb restore --follow and the source's backups. The view flaredb.standby shows the error.

      - alert: FlareDBCertificateExpiring
        expr: flaredb_certificate_expiry_warning > 0 and flaredb_certificate_expiry_timestamp_seconds >= time()
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires soon."
          description: Its log has the date, the file and how to renew it. The node needs no restart.

      # An expired certificate fails the scrapes too, so this rule looks back, for the targets that still exist.
      - alert: FlareDBCertificateExpired
        expr: last_over_time(flaredb_certificate_expiry_timestamp_seconds[1d]) < time() and on (job, instance) up
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} has expired."
          description: New connections fail. Renew it before any node restarts.

      - alert: FlareDBReleasesMixed
        expr: count by (job) (count by (job, release) (flaredb_build_info)) > 1
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "The nodes have run different releases for six hours."
          description: Finish the upgrade or undo it.

      - alert: FlareDBUpgradeNotFinalized
        expr: min by (job) (flaredb_build_cluster_version) > max by (job) (flaredb_cluster_version)
        for: 24h
        labels: {severity: warning}
        annotations:
          summary: "All nodes have run a newer release for a day, and the upgrade is not finalized."
          description: Run flaredb ctl cluster finalize-upgrade. After that, the upgrade cannot be undone.
