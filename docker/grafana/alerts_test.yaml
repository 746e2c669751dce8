# What each rule of alerts.yaml does, with invented numbers: promtool test rules alerts_test.yaml
rule_files: [alerts.yaml]
evaluation_interval: 15s

tests:
  - name: A cluster that is well
    interval: 15s
    input_series:
      - {series: 'up{job="kvd", instance="n1"}', values: 1x400}
      - {series: 'kvd_cluster_quorum{job="kvd", instance="n1"}', values: 1x400}
      - {series: 'kvd_cluster_partitions_stalled{job="kvd", instance="n1"}', values: 0x400}
      - {series: 'kvd_cluster_partitions_short{job="kvd", instance="n1"}', values: 1024x400}
      - {series: 'kvd_cluster_partitions_lost{job="kvd", instance="n1"}', values: 2x400}
      - {series: 'kvd_lost_writes_total{job="kvd", instance="n1"}', values: 7x400}
      - {series: 'kvd_cluster_rivals{job="kvd", instance="n1"}', values: 0x400}
      - {series: 'kvd_cluster_critical_zones{job="kvd", instance="n1"}', values: 0x400}
      - {series: 'kvd_stalled_copies{job="kvd", instance="n1", reason="memory"}', values: 0x400}
      - {series: 'kvd_cluster_failed_links{job="kvd", instance="n1"}', values: 0x20 2 0x400}
      - {series: 'kvd_stalled_cores{job="kvd", instance="n1"}', values: 0x400}
      - {series: 'kvd_full_nodes{job="kvd", instance="n1"}', values: 0x400}
      - {series: 'kvd_memory_used_bytes{job="kvd", instance="n1"}', values: 95x400}
      - {series: 'kvd_log_dead_bytes{job="kvd", instance="n1"}', values: 40x400}
      - {series: 'kvd_memory_limit_bytes{job="kvd", instance="n1"}', values: 100x400}
      - {series: 'kvd_requests_total{job="kvd", instance="n1", route="get", code="2xx"}', values: 0+1000x400}
      - {series: 'kvd_requests_total{job="kvd", instance="n1", route="get", code="5xx"}', values: 0+1x400}
      - {series: 'kvd_request_duration_seconds_bucket{job="kvd", instance="n1", route="get", le="0.001"}', values: 0+1000x400}
      - {series: 'kvd_request_duration_seconds_bucket{job="kvd", instance="n1", route="get", le="+Inf"}', values: 0+1000x400}
      - {series: 'kvd_uptime_seconds{job="kvd", instance="n1"}', values: 0+15x400}
      - {series: 'kvd_info{job="kvd", instance="n1", version="1.0"}', values: 1x400}
      - {series: 'kvd_info{job="kvd", instance="n2", version="1.0"}', values: 1x400}
    promql_expr_test:
      - {expr: 'count(ALERTS)', eval_time: 90m, exp_samples: []}

  - name: A cluster where everything is wrong
    interval: 15s
    input_series:
      - {series: 'up{job="kvd", instance="n1"}', values: 1x19 0x400}
      - {series: 'up{job="kvd", instance="n2"}', values: 1x400}
      - {series: 'kvd_cluster_quorum{job="kvd", instance="n2"}', values: 1x19 0x400}
      - {series: 'kvd_cluster_partitions_stalled{job="kvd", instance="n2"}', values: 0x19 341x400}
      - {series: 'kvd_cluster_partitions_short{job="kvd", instance="n2"}', values: 0x19 341x400}
      - {series: 'kvd_cluster_partitions_lost{job="kvd", instance="n2"}', values: 0x300 341x100}
      - {series: 'kvd_cluster_rivals{job="kvd", instance="n2"}', values: 0x19 1x400}
      - {series: 'kvd_cluster_critical_zones{job="kvd", instance="n2"}', values: 0x19 1x400}
      - {series: 'kvd_stalled_copies{job="kvd", instance="n2", reason="memory"}', values: 0x19 12x400}
      - {series: 'kvd_cluster_failed_links{job="kvd", instance="n2"}', values: 0x19 2x400}
      - {series: 'kvd_stalled_cores{job="kvd", instance="n2"}', values: 0x19 1x400}
      - {series: 'kvd_full_nodes{job="kvd", instance="n2"}', values: 0x19 1 0 0 1x400}
      - {series: 'kvd_memory_used_bytes{job="kvd", instance="n2"}', values: 90x400}
      - {series: 'kvd_log_dead_bytes{job="kvd", instance="n2"}', values: 2x400}
      - {series: 'kvd_memory_limit_bytes{job="kvd", instance="n2"}', values: 100x400}
      - {series: 'kvd_requests_total{job="kvd", instance="n2", route="get", code="2xx"}', values: 0+90x400}
      - {series: 'kvd_requests_total{job="kvd", instance="n2", route="get", code="5xx"}', values: 0+10x400}
      - {series: 'kvd_request_duration_seconds_bucket{job="kvd", instance="n2", route="get", le="0.25"}', values: 0+50x400}
      - {series: 'kvd_request_duration_seconds_bucket{job="kvd", instance="n2", route="get", le="0.5"}', values: 0+100x400}
      - {series: 'kvd_request_duration_seconds_bucket{job="kvd", instance="n2", route="get", le="+Inf"}', values: 0+100x400}
      - {series: 'kvd_uptime_seconds{job="kvd", instance="n2"}', values: 10 20 1 10 20 1 10 20 1 10x400}
      - {series: 'kvd_info{job="kvd", instance="n1", version="1.0"}', values: 1x400}
      - {series: 'kvd_info{job="kvd", instance="n2", version="1.1"}', values: 1x400}
    alert_rule_test:
      # The first fault is at 5 min.
      - {alertname: KvdNodeDown, eval_time: 5m30s, exp_alerts: []}
      - alertname: KvdNodeDown
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: warning, job: kvd, instance: n1}
            exp_annotations:
              runbook: docs/runbook.md#a-node-is-down
              summary: "kvd node n1 is not responding"
              description: Other nodes have taken over its keys. Restart it, or start a replacement.
      - alertname: KvdLinksFailed
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: warning, job: kvd, instance: n2}
            exp_annotations:
              runbook: docs/runbook.md#links-or-threads-fail
              summary: "kvd node n2 has no working link to 2 other nodes"
              description: kvd ls names them. Check firewalls, routes and the MTU for the peer port.
      - alertname: KvdCoreStalled
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: warning, job: kvd, instance: n2}
            exp_annotations:
              runbook: docs/runbook.md#links-or-threads-fail
              summary: "1 threads of kvd node n2 are stuck"
              description: Restart the node once its /livez fails, which means that other nodes have its data.
      - alertname: KvdPartitionsStalled
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: critical, job: kvd}
            exp_annotations:
              runbook: docs/runbook.md#most-nodes-are-down
              summary: 341 kvd partitions accept no writes
              description: Too few of their nodes are up. Restart them with their data directories. If their data is gone, run kvd recover.
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="KvdNodeDown"}', value: 1}
          - {labels: '{alertname="KvdNoQuorum"}', value: 1}
          - {labels: '{alertname="KvdPartitionsStalled"}', value: 1}
          - {labels: '{alertname="KvdCopiesStalled"}', value: 1}
          - {labels: '{alertname="KvdLinksFailed"}', value: 1}
          - {labels: '{alertname="KvdCoreStalled"}', value: 1}
          - {labels: '{alertname="KvdTwoClusters"}', value: 1}
          - {labels: '{alertname="KvdMemoryFull"}', value: 1}
          - {labels: '{alertname="KvdErrors"}', value: 1}
          - {labels: '{alertname="KvdRestarting"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="KvdNodeDown"}', value: 1}
          - {labels: '{alertname="KvdNoQuorum"}', value: 1}
          - {labels: '{alertname="KvdPartitionsStalled"}', value: 1}
          - {labels: '{alertname="KvdDataLost"}', value: 1}
          - {labels: '{alertname="KvdMissingCopies"}', value: 1}
          - {labels: '{alertname="KvdZoneCritical"}', value: 1}
          - {labels: '{alertname="KvdCopiesStalled"}', value: 1}
          - {labels: '{alertname="KvdLinksFailed"}', value: 1}
          - {labels: '{alertname="KvdCoreStalled"}', value: 1}
          - {labels: '{alertname="KvdTwoClusters"}', value: 1}
          - {labels: '{alertname="KvdMemoryFull"}', value: 1}
          - {labels: '{alertname="KvdMemoryLow"}', value: 1}
          - {labels: '{alertname="KvdErrors"}', value: 1}
          - {labels: '{alertname="KvdSlow"}', value: 1}
          - {labels: '{alertname="KvdMixedVersions"}', value: 1}

  - name: A cluster that was restored after a crash, and whose disk is full
    interval: 15s
    input_series:
      - {series: 'up{job="kvd", instance="n1"}', values: 1x400}
      - {series: 'kvd_uptime_seconds{job="kvd", instance="n1"}', values: 0+15x400}
      - {series: 'kvd_restored_loss_timestamp_seconds{job="kvd", instance="n1"}', values: 1800000000x400}
      - {series: 'kvd_snapshot_failed{job="kvd", instance="n1"}', values: 0x20 1x400}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing", alertname=~"KvdRestoredOldData|KvdSnapshotFailed"})
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="KvdRestoredOldData"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing", alertname=~"KvdRestoredOldData|KvdSnapshotFailed"})
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="KvdSnapshotFailed"}', value: 1}

  - name: A slow disk, a failed one, and one that stalls briefly
    interval: 15s
    input_series:
      - {series: 'kvd_journal_lag_seconds{job="kvd", instance="n1"}', values: 1.5x10}
      - {series: 'kvd_journal_lag_seconds{job="kvd", instance="n2"}', values: 0x10}
      - {series: 'kvd_journal_failed{job="kvd", instance="n2"}', values: 1x10}
      - {series: 'kvd_journal_lag_seconds{job="kvd", instance="n3"}', values: 0.3x6 2x3}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertstate="firing", alertname="KvdJournalLagging"})
        eval_time: 2m
        exp_samples:
          - {labels: '{instance="n1"}', value: 1}
          - {labels: '{instance="n2"}', value: 1}

  - name: Clusters of one job are judged separately
    interval: 15s
    input_series:
      - {series: 'up{job="kvd", namespace="a", service="kvd", instance="n1"}', values: 1x400}
      - {series: 'up{job="kvd", namespace="b", service="kvd", instance="n2"}', values: 1x400}
      - {series: 'up{job="kvd", namespace="b", service="cache", instance="n3"}', values: 1x400}
      - {series: 'kvd_info{job="kvd", namespace="a", service="kvd", version="1.0"}', values: 1x400}
      - {series: 'kvd_info{job="kvd", namespace="b", service="kvd", version="1.1"}', values: 1x400}
      - {series: 'kvd_cluster_partitions_short{job="kvd", namespace="b", service="kvd"}', values: 1024x400}
      - {series: 'kvd_cluster_partitions_stalled{job="kvd", namespace="b", service="cache"}', values: 5x400}
    promql_expr_test:
      - expr: count by (alertname, namespace, service) (ALERTS)
        eval_time: 90m
        exp_samples:
          - {labels: '{alertname="KvdPartitionsStalled", namespace="b", service="cache"}', value: 1}

  - name: Pods that are deleted and stay Pending
    interval: 15s
    input_series:
      - {series: 'kube_statefulset_replicas{namespace="one", statefulset="kvd"}', values: 2x400}
      - {series: 'up{job="kvd", namespace="one", service="kvd", instance="n1"}', values: 1x400}
      - {series: 'up{job="kvd", namespace="one", service="kvd", instance="n2"}', values: 1x19 stale}
      - {series: 'kube_deployment_spec_replicas{namespace="all", deployment="kvd"}', values: 1x400}
      - {series: 'up{job="kvd", namespace="all", service="kvd", instance="n3"}', values: 1x19 stale}
      - {series: 'kube_statefulset_replicas{namespace="scaled", statefulset="kvd"}', values: 2x19 1x380}
      - {series: 'up{job="kvd", namespace="scaled", service="kvd", instance="n4"}', values: 1x400}
      - {series: 'up{job="kvd", namespace="scaled", service="kvd", instance="n5"}', values: 1x19 stale}
      - {series: 'kube_statefulset_replicas{namespace="one", statefulset="other"}', values: 3x400}
    promql_expr_test:
      - expr: count by (alertname, namespace) (ALERTS{alertstate="firing"})
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="KvdPodsMissing", namespace="one"}', value: 1}
          - {labels: '{alertname="KvdPodsMissing", namespace="all"}', value: 1}

  - name: No targets
    interval: 15s
    input_series:
      - {series: 'up{job="other", instance="n1"}', values: 1x100}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="KvdNotScraped"}', value: 1}

  - name: Only a restart of all nodes that had keys, without a snapshot, has lost all data
    interval: 1m
    input_series:
      # New pods at 10 min, which clients fill again at once.
      - {series: 'kvd_cluster_founded_timestamp_seconds{job="kvd", cluster="lost", instance="old"}', values: 0x9 stale}
      - {series: 'kvd_keys{job="kvd", cluster="lost", instance="old"}', values: 1000x9 stale}
      - {series: 'kvd_cluster_founded_timestamp_seconds{job="kvd", cluster="lost", instance="new"}', values: _x10 600x80}
      - {series: 'kvd_keys{job="kvd", cluster="lost", instance="new"}', values: _x10 2000x80}
      - {series: 'kvd_cluster_restored{job="kvd", cluster="lost", instance="new"}', values: _x10 0x80}
      # Down for two hours.
      - {series: 'kvd_cluster_founded_timestamp_seconds{job="kvd", cluster="late"}', values: 1x9 _x120 7800x80}
      - {series: 'kvd_keys{job="kvd", cluster="late"}', values: 1000x9 _x120 0x80}
      - {series: 'kvd_cluster_founded_timestamp_seconds{job="kvd", cluster="restored"}', values: 1x9 600x80}
      - {series: 'kvd_keys{job="kvd", cluster="restored"}', values: 1000x9 0+5x80}
      - {series: 'kvd_cluster_restored{job="kvd", cluster="restored"}', values: 0x9 1x80}
      - {series: 'kvd_cluster_founded_timestamp_seconds{job="kvd", cluster="unused"}', values: 1x9 600x80}
      - {series: 'kvd_keys{job="kvd", cluster="unused"}', values: 0x9 50x80}
      # A rolling update that empties the caches.
      - {series: 'kvd_cluster_founded_timestamp_seconds{job="kvd", cluster="updated"}', values: 1x90}
      - {series: 'kvd_keys{job="kvd", cluster="updated"}', values: 1000x9 0x80}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertstate="firing", alertname="KvdRestartedEmpty"})
        eval_time: 13m
        exp_samples:
          - {labels: '{cluster="lost"}', value: 1}
      - {expr: 'ALERTS{alertname="KvdRestartedEmpty"}', eval_time: 75m, exp_samples: []}
      - expr: count by (cluster) (ALERTS{alertstate="firing", alertname="KvdRestartedEmpty"})
        eval_time: 135m
        exp_samples:
          - {labels: '{cluster="late"}', value: 1}

  - name: Certificates with 6 and 8 days left, and reloads that fail for long and briefly
    interval: 1m
    input_series:
      - {series: 'kvd_tls_certificate_expiry_timestamp_seconds{job="kvd", instance="n1"}', values: 518400x30}
      - {series: 'kvd_tls_certificate_expiry_timestamp_seconds{job="kvd", instance="n2"}', values: 691200x30}
      - {series: 'kvd_tls_reload_failing{job="kvd", instance="n1"}', values: 0x17 1x12}
      - {series: 'kvd_tls_reload_failing{job="kvd", instance="n2"}', values: 1x30}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing", alertname=~"KvdCertificate.*"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="KvdCertificateExpiring", instance="n1"}', value: 1}
          - {labels: '{alertname="KvdCertificateReloadFailing", instance="n2"}', value: 1}
