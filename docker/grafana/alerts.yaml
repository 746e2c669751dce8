# Prometheus alert rules for kvd. The scrape job must be called "kvd"; each of its targets is a node's /metrics.
# Several clusters must differ in one of the target labels cluster, namespace and service.
# The annotation `runbook` names each alert's entry in kvd's manual.
# Test them with: promtool test rules alerts_test.yaml
groups:
  - name: kvd
    rules:
      - alert: KvdNodeDown
        expr: up{job="kvd"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          runbook: docs/runbook.md#a-node-is-down
          summary: "kvd node {{ $labels.instance }} is not responding"
          description: Other nodes have taken over its keys. Restart it, or start a replacement.

      - alert: KvdPodsMissing
        # A deleted or Pending pod is not a target, so KvdNodeDown can't see it. Needs kube-state-metrics.
        expr: |
          max by (cluster, namespace, service) (
              label_replace(kube_statefulset_replicas, "service", "$1", "statefulset", "(.+)")
              or label_replace(kube_deployment_spec_replicas, "service", "$1", "deployment", "(.+)"))
            - on (cluster, namespace, service) group_right () (
              count by (job, cluster, namespace, service) (up{job="kvd"})
              or 0 * count by (job, cluster, namespace, service) (last_over_time(up{job="kvd"}[1d])))
            > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook: docs/runbook.md#a-node-is-down
          summary: "{{ $value }} pods of kvd {{ $labels.namespace }}/{{ $labels.service }} are not running"
          description: kubectl describe pod shows why a pod is Pending.

      - alert: KvdNotScraped
        expr: absent(up{job="kvd"})
        for: 10m
        labels: {severity: warning}
        annotations:
          runbook: docs/runbook.md#no-metrics
          summary: Prometheus has no kvd targets
          description: No node is running, or the scrape job is missing or not named kvd.

      - alert: KvdNoQuorum
        expr: kvd_cluster_quorum{job="kvd"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook: docs/runbook.md#most-nodes-are-down
          summary: "kvd node {{ $labels.instance }} is read-only"
          description: It can't reach a majority of its cluster. Check the network, and whether enough nodes are running.

      - alert: KvdPartitionsStalled
        expr: max by (job, cluster, namespace, service) (kvd_cluster_partitions_stalled{job="kvd"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook: docs/runbook.md#most-nodes-are-down
          summary: "{{ $value }} kvd partitions accept no writes"
          description: Too few of their nodes are up. Restart them with their data directories. If their data is gone, run kvd recover.

      - alert: KvdDataLost
        expr: |
          max by (job, cluster, namespace, service) (increase(kvd_cluster_partitions_lost{job="kvd"}[1h])) > 0
            or sum by (job, cluster, namespace, service) (increase(kvd_lost_writes_total{job="kvd"}[1h])) > 0
        labels: {severity: critical}
        annotations:
          runbook: docs/runbook.md#data-was-lost
          summary: kvd has lost data
          description: GET /v1/lost lists the partitions that restarted empty, and the writes that a failover dropped.

      - alert: KvdRestartedEmpty
        # The cluster was founded within the last hour without a snapshot, and an earlier one had keys.
        expr: |
          max by (job, cluster, namespace, service) (kvd_cluster_founded_timestamp_seconds{job="kvd"}) > time() - 3600
              > min by (job, cluster, namespace, service) (
                min_over_time((kvd_cluster_founded_timestamp_seconds{job="kvd"} and kvd_keys{job="kvd"} > 0)[1d:1m]))
            unless max by (job, cluster, namespace, service) (kvd_cluster_restored{job="kvd"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook: docs/runbook.md#data-was-lost
          summary: "All kvd nodes restarted at {{ $value | humanizeTimestamp }}, and all earlier data is lost"
          description: Restore a snapshot. With --data-dir, data survives a stop of all nodes.

      - alert: KvdRestoredOldData
        expr: |
          max by (job, cluster, namespace, service) (kvd_restored_loss_timestamp_seconds{job="kvd"}) > 0
            unless on (job, cluster, namespace, service)
              max by (job, cluster, namespace, service) (kvd_uptime_seconds{job="kvd"}) > 3600
        labels: {severity: critical}
        annotations:
          runbook: docs/runbook.md#all-nodes-crashed
          summary: "kvd restarted with its saved data of {{ $value | humanizeTimestamp }}"
          description: Writes after that time are lost, and deleted keys may be back. See restored in GET /v1/lost.

      - alert: KvdJournalLagging
        expr: kvd_journal_lag_seconds{job="kvd"} > 1 or kvd_journal_failed{job="kvd"} > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          runbook: docs/runbook.md#a-disk-is-full-or-slow
          summary: "The journal of kvd node {{ $labels.instance }} is lagging"
          description: Its disk is slow, full or failing, so a crash could lose more than one second of writes.

      - alert: KvdSnapshotFailed
        expr: kvd_snapshot_failed{job="kvd"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook: docs/runbook.md#a-disk-is-full-or-slow
          summary: "kvd node {{ $labels.instance }} can't save snapshots"
          description: A crash of all nodes would lose more than it should. Its log says why.

      - alert: KvdMissingCopies
        # A node that is meant to be alone has no copies.
        expr: |
          max by (job, cluster, namespace, service) (kvd_cluster_partitions_short{job="kvd"}) > 0
            and count by (job, cluster, namespace, service) (up{job="kvd"}) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook: docs/runbook.md#a-node-stays-unready
          summary: "{{ $value }} kvd partitions have fewer copies than --replicas specifies"
          description: The loss of another node may stop writes. Add a node, or memory, or lower --replicas.

      - alert: KvdZoneCritical
        expr: max by (job, cluster, namespace, service) (kvd_cluster_critical_zones{job="kvd"}) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          runbook: docs/runbook.md#a-node-stays-unready
          summary: The loss of one zone would stop writes to kvd
          description: kvd ls names the zone and the remedy. Surviving such a loss requires nodes in three zones.

      - alert: KvdCopiesStalled
        expr: kvd_stalled_copies{job="kvd"} > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          runbook: docs/runbook.md#a-node-stays-unready
          summary: "{{ $value }} copies on kvd node {{ $labels.instance }} make no progress: {{ $labels.reason }}"
          description: kvd ls names the cause and the remedy. Do not stop other nodes until the copies have caught up.

      - alert: KvdLinksFailed
        expr: kvd_cluster_failed_links{job="kvd"} > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          runbook: docs/runbook.md#links-or-threads-fail
          summary: "kvd node {{ $labels.instance }} has no working link to {{ $value }} other nodes"
          description: kvd ls names them. Check firewalls, routes and the MTU for the peer port.

      - alert: KvdCoreStalled
        expr: kvd_stalled_cores{job="kvd"} > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          runbook: docs/runbook.md#links-or-threads-fail
          summary: "{{ $value }} threads of kvd node {{ $labels.instance }} are stuck"
          description: Restart the node once its /livez fails, which means that other nodes have its data.

      - alert: KvdTwoClusters
        expr: max by (job, cluster, namespace, service) (kvd_cluster_rivals{job="kvd"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook: docs/runbook.md#two-clusters
          summary: Two kvd clusters have the same name
          description: Clients may read and write different data. kvd ls says which nodes to restart.

      - alert: KvdMemoryFull
        expr: max by (job, cluster, namespace, service) (max_over_time(kvd_full_nodes{job="kvd"}[2m])) > 0
        labels: {severity: critical}
        annotations:
          runbook: docs/runbook.md#memory-is-full
          summary: kvd refuses writes because memory is full
          description: Delete keys, raise --memory, add nodes, or start all nodes with --evict lru.

      - alert: KvdMemoryLow
        expr: |
          (kvd_memory_used_bytes{job="kvd"} - kvd_log_dead_bytes{job="kvd"}) / kvd_memory_limit_bytes{job="kvd"} > 0.85
        for: 10m
        labels: {severity: warning}
        annotations:
          runbook: docs/runbook.md#memory-is-full
          summary: "kvd node {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory"
          description: When it is full it refuses writes, or evicts keys. Raise --memory, or add nodes.

      - alert: KvdErrors
        expr: |
          sum by (job, cluster, namespace, service, instance) (
              rate(kvd_requests_total{job="kvd", code="5xx", route!="probe"}[5m]))
            / sum by (job, cluster, namespace, service, instance) (
              rate(kvd_requests_total{job="kvd", route!="probe"}[5m])) > 0.01
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook: docs/runbook.md#errors-or-slow-requests
          summary: "kvd node {{ $labels.instance }} fails {{ $value | humanizePercentage }} of its requests"
          description: The body of each response says why.

      - alert: KvdSlow
        expr: |
          histogram_quantile(0.99, sum by (job, cluster, namespace, service, instance, le) (
            rate(kvd_request_duration_seconds_bucket{job="kvd", route=~"get|put|delete|patch"}[5m]))) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          runbook: docs/runbook.md#errors-or-slow-requests
          summary: "kvd node {{ $labels.instance }} is slow"
          description: >-
            1 % of its requests take longer than {{ $value | humanizeDuration }}. Check its CPU and network.

      - alert: KvdRestarting
        expr: resets(kvd_uptime_seconds{job="kvd"}[30m]) >= 3
        labels: {severity: critical}
        annotations:
          runbook: docs/runbook.md#a-node-is-down
          summary: "kvd node {{ $labels.instance }} keeps restarting"
          description: Each time its data must be copied from other nodes. Its log says why it exits.

      - alert: KvdCertificateExpiring
        expr: kvd_tls_certificate_expiry_timestamp_seconds{job="kvd"} - time() < 7 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          runbook: docs/runbook.md#certificates
          summary: "The {{ $labels.certificate }} certificate of kvd node {{ $labels.instance }} expires within a week"
          description: Replace its file. The node reloads it without a restart.

      - alert: KvdCertificateReloadFailing
        expr: kvd_tls_reload_failing{job="kvd"} == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          runbook: docs/runbook.md#certificates
          summary: "kvd node {{ $labels.instance }} cannot load its changed TLS files"
          description: It still uses the old ones, but may not start again. Its log has the reason.

      - alert: KvdMixedVersions
        expr: |
          count by (job, cluster, namespace, service) (
            count by (job, cluster, namespace, service, version) (kvd_info{job="kvd"})) > 1
        for: 1h
        labels: {severity: info}
        annotations:
          runbook: docs/runbook.md#a-node-stays-unready
          summary: kvd nodes have different versions
          description: An upgrade wasn't finished. New features are available once all nodes have the new version.
