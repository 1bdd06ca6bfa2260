# Prometheus recording and alerting rules for Holdline. See docs/how-to/monitor.md.
# Keep each `expr` on one line: a test checks it against the declared metrics.
groups:
  # Every node reports the call statistics of the whole cluster, so aggregate across nodes with max, never sum.
  - name: holdline-recording
    rules:
      - record: status:holdline_attempts:rate5m
        expr: max by (cluster, dimension, name, outcome, status) (rate(holdline_stats_attempts_total[5m]))
      - record: name:holdline_attempts:rate5m
        expr: sum without (outcome, status) (status:holdline_attempts:rate5m)
      - record: name:holdline_asr:ratio_rate5m
        expr: (sum without (outcome, status) (status:holdline_attempts:rate5m{outcome="answered"}) or 0 * name:holdline_attempts:rate5m) / (name:holdline_attempts:rate5m > 0)
      - record: name:holdline_ner:ratio_rate5m
        expr: (sum without (outcome, status) (status:holdline_attempts:rate5m{outcome!="failed"}) or 0 * name:holdline_attempts:rate5m) / (name:holdline_attempts:rate5m > 0)
      - record: name:holdline_isa:ratio_rate5m
        expr: (sum without (outcome, status) (status:holdline_attempts:rate5m{status=~"408|500|503|504"}) or 0 * name:holdline_attempts:rate5m) / (name:holdline_attempts:rate5m > 0)
      - record: name:holdline_acd_seconds:mean5m
        expr: max by (cluster, dimension, name) (rate(holdline_stats_talk_seconds_total[5m])) / (sum without (outcome, status) (status:holdline_attempts:rate5m{outcome="answered"}) > 0)
      - record: name:holdline_pdd_seconds:p95_5m
        expr: histogram_quantile(0.95, max by (cluster, dimension, name, le) (rate(holdline_stats_pdd_seconds_bucket[5m])))
      - record: instance:holdline_commit_duration_seconds:p99_5m
        expr: histogram_quantile(0.99, rate(holdline_commit_duration_seconds_bucket[5m]))

  # Mostly conditions that the cluster cannot report itself, or that have no built-in alarm.
  - name: holdline-alerting
    rules:
      - alert: HoldlineNoQuorum
        expr: count by (cluster) (up{job="holdline"}) unless on (cluster) holdline_lease_held == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Cluster {{ $labels.cluster }} serves no calls: no node holds a lease."
          description: "The cluster has probably lost quorum. Start the members that are down, and check the network between them."
      - alert: HoldlineNotScraped
        expr: absent(up{job="holdline"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus has no targets in the job holdline."
          description: "Add the scrape job from deploy/prometheus/prometheus.yml."
      - alert: HoldlineNodeUnreachable
        expr: up{job="holdline"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}."
          description: "Run `holdline status`. If the node is up, check the API token and the CA certificate of the scrape job."
      # A member that is down is unreachable for all others. Only a broken path makes their counts differ.
      - alert: HoldlinePathBroken
        expr: max by (cluster) (holdline_members_unreachable) > min by (cluster) (holdline_members_unreachable)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Running nodes of cluster {{ $labels.cluster }} cannot reach each other."
          description: "One more failure can cost the quorum. The log event peer.unreachable names the nodes: check the network between them."
      - alert: HoldlineReplicasNotCompared
        expr: min by (cluster) (holdline_replica_agreement_age_seconds) > 3 * 3600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "No check has found all replicas of cluster {{ $labels.cluster }} equal for three hours."
          description: "Run `holdline doctor --compare-replicas`, which names the nodes that differ or were not compared."
      # Remove this alert and the next if the cluster sends its alarms to the same Alertmanager, to avoid duplicate pages.
      - alert: HoldlineAlarm
        expr: max by (cluster, kind, severity) (holdline_alarms_active) > 0
        annotations:
          summary: "Alarm {{ $labels.kind }} is active in cluster {{ $labels.cluster }}."
          description: "Run `holdline alarm list` for the cause and the next step."
      - alert: HoldlineTrunkDown
        expr: max by (cluster, trunk) (holdline_trunk_state{state="down",trunk!="customers"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Trunk {{ $labels.trunk }} is down on at least one node of cluster {{ $labels.cluster }}."
          description: "Run `holdline trunk show {{ $labels.trunk }}` for the reason, then contact the trunk's operator."
      # The other alerts of customers are for the support desk, and should not page.
      - alert: HoldlineFraudSuspected
        expr: max by (cluster, kind) (holdline_alerts_open{kind=~"fraud_suspected|password_guessing"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "Customers of cluster {{ $labels.cluster }} have the alert {{ $labels.kind }}."
          description: "Run `holdline alert list --kind {{ $labels.kind }}` and `holdline fraud status`."
      - alert: HoldlineNotificationsStuck
        expr: min by (cluster) (holdline_alarm_events_pending) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "Cluster {{ $labels.cluster }} cannot deliver alarm notifications."
          description: "Run `holdline alarm list` to see which receiver fails and why."
      - alert: HoldlineCallsLost
        expr: increase(holdline_calls_lost_total[15m]) + increase(holdline_call_proposals_rejected_total[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} lost a call because of an internal error."
          description: "This is a bug. Please report it, and attach the node's log."
      # A series starts at its first failure, which increase() does not see. Phones and PBXs are often unreachable, and are left out.
      - alert: HoldlineCallsNotMoved
        expr: sum by (cluster, trunk) ((holdline_call_relocations_total{outcome!="moved",trunk!~"users|customers"} unless holdline_call_relocations_total offset 15m) or increase(holdline_call_relocations_total{outcome!="moved",trunk!~"users|customers"}[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Calls on trunk {{ $labels.trunk }} of cluster {{ $labels.cluster }} could not be moved away from a lost address."
          description: "Ask the trunk's operator to accept re-INVITEs from every SIP address of the cluster. See docs/how-to/deploy-across-sites.md."
      - alert: HoldlineLeaderFlapping
        expr: max by (cluster) (increase(holdline_raft_leader_changes_total[15m])) > 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The leader of cluster {{ $labels.cluster }} changed more than 5 times in 15 minutes."
          description: "Check disk latency and CPU load on the nodes, and the round-trip times in `holdline pop list`."
      - alert: HoldlineCommitsSlow
        expr: instance:holdline_commit_duration_seconds:p99_5m > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The p99 commit latency of {{ $labels.instance }} exceeds 250 ms."
          description: "Check disk latency on the nodes, and the round-trip times in `holdline pop list`."
      # The alarm node_stalling cannot be raised if the nodes are too slow to keep a quorum.
      - alert: HoldlineNodeStarved
        expr: rate(holdline_process_stall_seconds_sum[5m]) > 0.25 or rate(holdline_process_throttled_seconds_total[5m]) > 0.5
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is stalled more than 25% of the time, or at its CPU limit more than 50% of the time."
          description: "Remove the node's CPU limit, and check its host for steal time and swapping. See docs/how-to/monitor.md."
      - alert: HoldlineNearCeiling
        expr: rate(holdline_task_cpu_seconds_total[5m]) > 0.6
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The serial task {{ $labels.task }} of {{ $labels.instance }} uses more than 60% of a core."
          description: "More cores do not help. See docs/how-to/tune-a-node.md#see-how-near-the-ceiling-a-cluster-is."
      - alert: HoldlineTrunkFailing
        expr: name:holdline_ner:ratio_rate5m{dimension="trunk",name!="customers"} < 0.5 and name:holdline_attempts:rate5m > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The NER of trunk {{ $labels.name }} is below 50%."
          description: "Run `holdline stats --by trunk` to see the SIP status codes, then contact the carrier."
      # Each outage may be too short for the alarm trunk_down.
      - alert: HoldlineTrunkFlapping
        expr: max by (cluster, trunk) (increase(holdline_trunk_outages_total{trunk!="customers"}[30m])) > 3
        labels: {severity: warning}
        annotations:
          summary: "Trunk {{ $labels.trunk }} of cluster {{ $labels.cluster }} went down more than 3 times in 30 minutes."
          description: "Run `holdline trunk show {{ $labels.trunk }}` and `holdline stats --by trunk`, then contact the trunk's operator."
      - alert: HoldlineDatagramsDropped
        expr: sum by (cluster, instance) (rate(holdline_udp_receive_dropped_total{reason=~"kernel|queue_full"}[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} drops SIP datagrams because it does not read them fast enough."
          description: "Run `holdline protection` to look for a flood. Otherwise check the node's CPU usage and net.core.rmem_max."
      # An early warning: the alarm media_overload is raised at 5% in any worker.
      - alert: HoldlineAudioLate
        expr: rate(holdline_media_packets_late_total[5m]) > 0.01 * rate(holdline_media_packets_total[5m])
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The media relay of {{ $labels.instance }} forwards more than 1% of its packets late."
          description: "It is short of CPU time. See docs/how-to/relay-media.md#when-the-relay-is-overloaded."
      - alert: HoldlineQueueFull
        expr: rate(holdline_queue_overflows_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The queue {{ $labels.queue }} of {{ $labels.instance }} has been overflowing for 10 minutes."
          description: "See docs/how-to/monitor.md#find-a-full-queue."
      # As in HoldlineCallsNotMoved, `unless` finds a new series.
      - alert: HoldlineEmergencyCallsThrottled
        expr: ((holdline_emergency_calls_throttled_total unless holdline_emergency_calls_throttled_total offset 15m) or increase(holdline_emergency_calls_throttled_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} treated emergency calls like ordinary calls, because they exceeded the emergency rate."
          description: "The calls may have been rejected. Check the node's log for their source. See docs/concepts/limits.md."
      - alert: HoldlineStorageError
        expr: ((holdline_storage_errors_total unless holdline_storage_errors_total offset 15m) or increase(holdline_storage_errors_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} had a storage error: {{ $labels.kind }}."
          description: "Check the node's log and its disk, and run `holdline status`. See docs/how-to/recover-from-data-loss.md."
      - alert: HoldlineAuditEvicted
        expr: max by (cluster) (increase(holdline_audit_events_evicted_total{kind="change"}[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "The audit log of cluster {{ $labels.cluster }} is full and drops changes before their retention period ends."
          description: "Export the audit log with `holdline audit export`, and increase its size limit."
      - alert: HoldlineFilesRunningOut
        expr: process_open_fds{job="holdline"} / process_max_fds > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses more than 80% of its file descriptors."
          description: "Increase LimitNOFILE in the systemd unit."
