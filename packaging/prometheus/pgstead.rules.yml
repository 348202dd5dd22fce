# Alerts for pgstead. docs/reference/metrics.md describes the metrics.
# Every node reports clusters from its own copy of the record, and a node that is cut off has an old copy. So rules about clusters take
# only what the controller reports: the instance on which pgstead_raft_leader is 1.
groups:
  - name: pgstead
    rules:
      - alert: PgsteadNodeDown
        expr: up{job="pgstead"} == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The pgstead daemon on {{ $labels.instance }} does not answer."
          description: "Check the host and `journalctl -u pgstead`. A leader on this host stops when its lease runs out."

      - alert: PgsteadNoQuorum
        expr: pgstead_raft_quorum == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} reaches too few nodes for any decision."
          description: "If every node reports this, no failover is possible. `pgstead status` names the missing nodes."

      - alert: PgsteadNoController
        expr: sum by (job) (pgstead_raft_leader) == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "No reachable node is the controller, so nothing decides about failovers."

      - alert: PgsteadClusterPausedLong
        expr: max by (cluster) (pgstead_cluster_paused and on (instance) pgstead_raft_leader == 1) == 1
        for: 4h
        labels:
          severity: warning
        annotations:
          summary: "Cluster {{ $labels.cluster }} has been paused for 4 hours, and would not fail over."

      - alert: PgsteadClusterWithoutLeader
        expr: max by (cluster) (pgstead_cluster_confirmed and on (instance) pgstead_raft_leader == 1) == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "Cluster {{ $labels.cluster }} has no leader and takes no writes."
          description: "`pgstead cluster show {{ $labels.cluster }}` gives the reason."

      - alert: PgsteadClusterNotWritable
        # PgsteadClusterWithoutLeader covers an election that does not end.
        expr: >-
          max by (cluster) (pgstead_cluster_writable) == 0
          unless on (cluster) (pgstead_cluster_confirmed == 0 and on (instance) pgstead_raft_leader == 1)
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "Cluster {{ $labels.cluster }} acknowledges no commits, or its clients cannot log in."
          description: "`pgstead cluster show {{ $labels.cluster }}` gives the reason."

      - alert: PgsteadClusterDegraded
        expr: max by (cluster) (pgstead_cluster_degraded and on (instance) pgstead_raft_leader == 1) == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Commits of cluster {{ $labels.cluster }} wait for fewer standbys than asked for."
          description: "If the leader's disk is lost now, acknowledged commits may be lost with it."

      - alert: PgsteadPoolFull
        # The last line keeps the alert if the controller is too old to report the names.
        expr: |
          (max by (node, pool) (pgstead_pool_full) == 1)
            * on (node) group_left (node_name) topk by (node) (1, pgstead_node_info)
          or on (node) (max by (node, pool) (pgstead_pool_full) == 1)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Pool {{ $labels.pool }} of node {{ or $labels.node_name $labels.node }} takes no new volumes."
          description: "Add disks or remove snapshots before it is full: then its leaders hand over. `pgstead status` has the reason."

      - alert: PgsteadNodeSilent
        expr: |
          (max by (node) (pgstead_node_silent_seconds) > 60)
            * on (node) group_left (node_name) topk by (node) (1, pgstead_node_info)
          or on (node) (max by (node) (pgstead_node_silent_seconds) > 60)
        labels:
          severity: warning
        annotations:
          summary: "The controller has heard nothing from node {{ or $labels.node_name $labels.node }} for over a minute."
          description: "Its members are replaced after 10 minutes by default. `pgstead node list` shows the nodes."

      - alert: PgsteadStandbyNotStreaming
        expr: max by (cluster, member) (pgstead_member_streaming) == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Standby {{ $labels.member }} of cluster {{ $labels.cluster }} does not stream."

      - alert: PgsteadStandbyLag
        expr: max by (cluster, member) (pgstead_member_lag_bytes) > 1e9
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Standby {{ $labels.member }} of cluster {{ $labels.cluster }} is {{ $value | humanize1024 }}B of WAL behind."

      - alert: PgsteadStandbyReplayLag
        expr: max by (cluster, member) (pgstead_member_replay_lag_bytes) > 1e9
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Standby {{ $labels.member }} of cluster {{ $labels.cluster }} has {{ $value | humanize1024 }}B of WAL to replay."
          description: "Its clients read old data, and a failover to it would take longer."

      - alert: PgsteadStandbyReplayStalled
        expr: max by (cluster) (pgstead_finding{code="replay_stalled"}) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "A standby of cluster {{ $labels.cluster }} has stopped replaying WAL."
          description: "Its clients read old data. `pgstead cluster show {{ $labels.cluster }}` names it."

      - alert: PgsteadWraparoundNear
        expr: max by (cluster) (pgstead_finding{code=~"xid_age_high|multixact_age_high", severity="error"}) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Postgres will soon refuse writes in cluster {{ $labels.cluster }}, to prevent a wraparound."
          description: "`pgstead findings --cluster {{ $labels.cluster }}` has the details and the command to run."

      - alert: PgsteadVacuumBehind
        expr: max by (cluster) (pgstead_finding{code=~"xid_age_high|multixact_age_high|vacuum_held_back|slot_keeps_rows", severity="warning"}) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Vacuum is late or held back in cluster {{ $labels.cluster }}."
          description: "`pgstead findings --cluster {{ $labels.cluster }}` has the details and the command to run."

      - alert: PgsteadSequenceNearEnd
        expr: max by (cluster) (pgstead_finding{code="sequence_near_end"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A sequence or an integer key of cluster {{ $labels.cluster }} is near its end."
          description: "`pgstead findings --cluster {{ $labels.cluster }}` has the details and the command to run."

      - alert: PgsteadInvalidIndexes
        expr: max by (cluster) (pgstead_finding{code="invalid_indexes"}) > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "Cluster {{ $labels.cluster }} has invalid indexes."
          description: "`pgstead findings --cluster {{ $labels.cluster }}` has the details and the command to run."

      - alert: PgsteadHugePagesMissing
        expr: max by (cluster) (pgstead_finding{code="huge_pages_missing"}) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "A member of cluster {{ $labels.cluster }} lacks its huge pages."
          description: "`pgstead findings --cluster {{ $labels.cluster }}` has the details and the command to run."

      - alert: PgsteadErrorFinding
        expr: max by (cluster, code) (pgstead_finding{severity="error"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Cluster {{ $labels.cluster }} has the error {{ $labels.code }}."
          description: "`pgstead cluster show {{ $labels.cluster }}` has the message."

      - alert: PgsteadNodeFinding
        # This includes a token that expires and a webhook that fails.
        expr: max by (node_name, code) (pgstead_node_finding{severity=~"warning|error"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ or $labels.node_name \"The deployment\" }} has the finding {{ $labels.code }}."
          description: "`pgstead status` has the message."

      - alert: PgsteadJournalFailing
        expr: pgstead_journal_failing > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot write its journal, so its audit has a gap."
          description: "The daemon's log has the reason. A file system with less than 128 MB free is the usual one."

      - alert: PgsteadFindings
        expr: max by (cluster) (pgstead_cluster_findings) > 0
        for: 15m
        labels:
          severity: info
        annotations:
          summary: "There are findings about cluster {{ $labels.cluster }}."
          description: "`pgstead cluster show {{ $labels.cluster }}` lists them. Some only inform."

      - alert: PgsteadBackupsBehind
        # Measured at the scrape: time() would add the age of the sample, which is up to one scrape interval.
        expr: >-
          min by (cluster, repository) (
            timestamp(pgstead_backup_restorable_until_timestamp_seconds) - pgstead_backup_restorable_until_timestamp_seconds
          ) > 60
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Repository {{ $labels.repository }} cannot restore the last minutes of cluster {{ $labels.cluster }}."

      - alert: PgsteadRestoreDrillFailed
        expr: max by (cluster, repository) (pgstead_backup_drill_failed) == 1
        labels:
          severity: critical
        annotations:
          summary: "The last restore drill of cluster {{ $labels.cluster }} from repository {{ $labels.repository }} has failed."
