# Alert rules in common use. The expressions come from ZooKeeper's monitoring guide, Canonical's ZooKeeper operator,
# Bitnami's chart and a mixin. The last expression and all the names are ours.
groups:
  - name: guide
    rules:
      - {alert: server down, expr: up == 0, for: 1m}
      - {alert: many znodes, expr: znode_count > 1000000, for: 1m}
      - {alert: many connections, expr: num_alive_connections > 50, for: 1m}
      - {alert: large tree, expr: approximate_data_size /1024 /1024 > 1 * 1024, for: 1m}
      - {alert: many watches, expr: watch_count > 10000, for: 1m}
      - {alert: election, expr: "increase(election_time_count[5m]) > 0", for: 1m}
      - {alert: many open files, expr: open_file_descriptor_count > 300, for: 1m}
      - {alert: slow fsync, expr: "rate(fsynctime_sum[1m]) > 100", for: 1m}
      - {alert: slow snapshots, expr: "rate(snapshottime_sum[5m]) > 100", for: 1m}
      - {alert: slow answers, expr: avg_latency > 100, for: 1m}
      - {alert: heap nearly full, expr: 'jvm_memory_bytes_used / jvm_memory_bytes_max{area="heap"} > 0.8', for: 5m}
  - name: operator
    rules:
      - alert: heap nearly full by instance
        expr: (sum by (instance)(jvm_memory_bytes_used{area="heap"}) / sum by (instance)(jvm_memory_bytes_max{area="heap"})) * 100 > 80
        for: 2m
      - {alert: deadlock, expr: jvm_threads_deadlocked > 0}
      - {alert: very many connections, expr: num_alive_connections > 100, for: 1m}
      - {alert: slow fsync over two minutes, expr: "rate(fsynctime_sum[2m]) > 100", for: 1m}
      - {alert: descriptors nearly used up, expr: (open_file_descriptor_count / max_file_descriptor_count) > 0.7, for: 10m}
      - {alert: requests pile up, expr: outstanding_requests > 10, for: 10m}
      - {alert: very slow answers, expr: avg_latency > 500, for: 15m}
      - {alert: pending syncs, expr: pending_syncs > 10, for: 5m}
      - {alert: pending sessions, expr: pending_session_queue_size > 10, for: 10m}
      - {alert: handshakes pile up, expr: outstanding_tls_handshake > 0, for: 10m}
      - {alert: connections rejected, expr: "increase(connection_rejected[2m]) > 0", for: 10m}
      - {alert: many ephemerals, expr: ephemerals_count > 100}
      - {alert: unrecoverable errors, expr: "increase(unrecoverable_error_count[2m]) > 0"}
  - name: ensemble
    rules:
      - {alert: follower missing, expr: max(synced_followers) < 2, for: 1m}
      - {alert: member missing, expr: max(quorum_size) - sum(up) != 0, for: 5m}
      - {alert: time without leader, expr: "increase(leader_unavailable_time_sum[5m]) > 0", for: 1m}
      - {alert: no leader, expr: (sum(up) > 0) unless on() (count(leader_uptime > 0) > 0), for: 5m}
