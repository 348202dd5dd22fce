# Run with: make test-long PARTS=alerts
rule_files:
  - pgstead.rules.yml
evaluation_interval: 10s
tests:
  - name: the age of a sample does not count as a lag of the backups
    interval: 2m
    input_series:
      - series: 'pgstead_backup_restorable_until_timestamp_seconds{cluster="current", repository="r"}'
        values: "-3+120x10"
      - series: 'pgstead_backup_restorable_until_timestamp_seconds{cluster="behind", repository="r"}'
        values: "0x10"
    promql_expr_test:
      # The last scrape was 110 s ago. Not even a pending alert may exist for "current".
      - expr: count by (cluster) (ALERTS{alertname="PgsteadBackupsBehind"})
        eval_time: 11m50s
        exp_samples:
          - labels: '{cluster="behind"}'
            value: 1

  - name: a cluster that takes no writes raises one critical alert
    interval: 10s
    input_series:
      - series: 'pgstead_raft_leader{instance="a"}'
        values: "1x12"
      - series: 'pgstead_cluster_confirmed{instance="a", cluster="waits"}'
        values: "1x12"
      - series: 'pgstead_cluster_writable{instance="a", cluster="waits"}'
        values: "0x12"
      - series: 'pgstead_cluster_confirmed{instance="a", cluster="elects"}'
        values: "0x12"
      - series: 'pgstead_cluster_writable{instance="a", cluster="elects"}'
        values: "0x12"
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing", severity="critical"})
        eval_time: 1m
        exp_samples:
          - labels: '{alertname="PgsteadClusterNotWritable", cluster="waits"}'
            value: 1
          - labels: '{alertname="PgsteadClusterWithoutLeader", cluster="elects"}'
            value: 1

  - name: findings about the deployment and a failing journal raise alerts
    interval: 1m
    input_series:
      - series: 'pgstead_node_finding{instance="a", code="webhook_failing", severity="warning"}'
        values: "1x10"
      - series: 'pgstead_node_finding{instance="a", node_name="n1", code="guard_of_older_build", severity="info"}'
        values: "1x10"
      - series: 'pgstead_journal_failing{instance="a"}'
        values: "1x10"
    promql_expr_test:
      - expr: count by (alertname, code) (ALERTS{alertstate="firing", alertname=~"PgsteadNodeFinding|PgsteadJournalFailing"})
        eval_time: 6m
        exp_samples:
          - labels: '{alertname="PgsteadNodeFinding", code="webhook_failing"}'
            value: 1
          - labels: '{alertname="PgsteadJournalFailing"}'
            value: 1

  - name: alerts about a node have its name, or else its id
    interval: 1m
    input_series:
      - series: 'pgstead_node_info{instance="a", node="id1", node_name="n1"}'
        values: "1x10"
      - series: 'pgstead_node_info{instance="b", node="id1", node_name="n1"}'
        values: "1x10"
      - series: 'pgstead_node_silent_seconds{instance="a", node="id1"}'
        values: "90x10"
      - series: 'pgstead_node_silent_seconds{instance="a", node="id2"}'
        values: "90x10"
      - series: 'pgstead_pool_full{instance="a", node="id1", pool="fast"}'
        values: "1x10"
      - series: 'pgstead_pool_full{instance="a", node="id1", pool="slow"}'
        values: "0x10"
    alert_rule_test:
      - alertname: PgsteadNodeSilent
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, node: id1, node_name: n1 }
            exp_annotations:
              summary: "The controller has heard nothing from node n1 for over a minute."
              description: &silent "Its members are replaced after 10 minutes by default. `pgstead node list` shows the nodes."
          - exp_labels: { severity: warning, node: id2 }
            exp_annotations:
              summary: "The controller has heard nothing from node id2 for over a minute."
              description: *silent
      - alertname: PgsteadPoolFull
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, node: id1, node_name: n1, pool: fast }
            exp_annotations:
              summary: "Pool fast of node n1 takes no new volumes."
              description: "Add disks or remove snapshots before it is full: then its leaders hand over. `pgstead status` has the reason."

  - name: each limit of Postgres raises its own alert
    interval: 1m
    input_series:
      - series: 'pgstead_finding{cluster="near", code="xid_age_high", severity="error"}'
        values: "1x70"
      - series: 'pgstead_finding{cluster="late", code="multixact_age_high", severity="warning"}'
        values: "1x70"
      - series: 'pgstead_finding{cluster="keys", code="sequence_near_end", severity="warning"}'
        values: "1x70"
      - series: 'pgstead_finding{cluster="index", code="invalid_indexes", severity="warning"}'
        values: "1x70"
      - series: 'pgstead_finding{cluster="pages", code="huge_pages_missing", severity="warning"}'
        values: "1x70"
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing", alertname!="PgsteadErrorFinding"})
        eval_time: 65m
        exp_samples:
          - labels: '{alertname="PgsteadWraparoundNear", cluster="near"}'
            value: 1
          - labels: '{alertname="PgsteadVacuumBehind", cluster="late"}'
            value: 1
          - labels: '{alertname="PgsteadSequenceNearEnd", cluster="keys"}'
            value: 1
          - labels: '{alertname="PgsteadInvalidIndexes", cluster="index"}'
            value: 1
          - labels: '{alertname="PgsteadHugePagesMissing", cluster="pages"}'
            value: 1
