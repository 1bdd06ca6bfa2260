# Rules for Prometheus: docs/alarms.md. A test holds each `expr`, one a line, against the catalogue of metrics.
groups:
  # Every node counts the calls of the whole cluster: hence max over the nodes, never sum.
  - name: holdline-recording
    rules:
      - record: status:holdline_attempts:rate5m
        expr: max by (cluster, by, name, outcome, status) (rate(holdline_figures_attempts_total[5m]))
      - record: name:holdline_attempts:rate5m
        expr: sum without (outcome, status) (status:holdline_attempts:rate5m)
      - record: name:holdline_asr:ratio_rate5m
        expr: (sum without (outcome, status) (status:holdline_attempts:rate5m{outcome="answered"}) or 0 * name:holdline_attempts:rate5m) / (name:holdline_attempts:rate5m > 0)
      - record: name:holdline_ner:ratio_rate5m
        expr: (sum without (outcome, status) (status:holdline_attempts:rate5m{outcome!="failed"}) or 0 * name:holdline_attempts:rate5m) / (name:holdline_attempts:rate5m > 0)
      - record: name:holdline_isa:ratio_rate5m
        expr: (sum without (outcome, status) (status:holdline_attempts:rate5m{status=~"408|500|503|504"}) or 0 * name:holdline_attempts:rate5m) / (name:holdline_attempts:rate5m > 0)
      - record: name:holdline_acd_seconds:mean5m
        expr: max by (cluster, by, name) (rate(holdline_figures_talk_milliseconds_total[5m])) / 1000 / (sum without (outcome, status) (status:holdline_attempts:rate5m{outcome="answered"}) > 0)
      - record: name:holdline_pdd_seconds:p95_5m
        expr: histogram_quantile(0.95, max by (cluster, by, name, le) (rate(holdline_figures_pdd_seconds_bucket[5m])))
      - record: instance:holdline_commit_seconds:p99_5m
        expr: histogram_quantile(0.99, rate(holdline_commit_seconds_bucket[5m]))

  # What the cluster cannot say itself, or has no alarm for.
  - name: holdline-alerting
    rules:
      - alert: HoldlineNoMajority
        expr: count by (cluster) (up{job="holdline"}) unless on (cluster) holdline_lease_held == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No node of {{ $labels.cluster }} holds a lease: no calls are served."
          description: "Start the members that are down; look at the network between them."
      - alert: HoldlineNotScraped
        expr: absent(up{job="holdline"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus has no target in the job holdline."
          description: "See prometheus.yml beside these rules."
      - alert: HoldlineNodeUnreachable
        expr: up{job="holdline"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped."
          description: "Run holdline status. If the node is up, check the token and the certificate."
      # Remove this one if the cluster posts to the same Alertmanager: it would page twice.
      - alert: HoldlineAlarm
        expr: max by (cluster, kind, severity) (holdline_alarms) > 0
        annotations:
          summary: "{{ $labels.cluster }} has an alarm {{ $labels.kind }}."
          description: "holdline alarm list has the cause and the next step."
      - alert: HoldlineNotificationsStuck
        expr: min by (cluster) (holdline_alarm_events_pending) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "A receiver does not hear the alarms of {{ $labels.cluster }}."
          description: "holdline alarm list names it, and why."
      - alert: HoldlineCallsLost
        expr: increase(holdline_calls_lost_total[15m]) + increase(holdline_calls_rejected_total[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} could not go on with a call."
          description: "This is a bug. Please report it, with the log."
      - alert: HoldlineLeaderFlapping
        expr: max by (cluster) (increase(holdline_raft_leader_changes_total[15m])) > 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }} elects leaders again and again."
          description: "Look at disks, processors and round trips: holdline pop list."
      - alert: HoldlineCommitsSlow
        expr: instance:holdline_commit_seconds:p99_5m > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Commits of {{ $labels.instance }} take more than 250 ms."
          description: "Look at the disks, and at round trips: holdline pop list."
      - alert: HoldlineTrunkFailing
        expr: name:holdline_ner:ratio_rate5m{by="trunk"} < 0.5 and name:holdline_attempts:rate5m > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Most calls by trunk {{ $labels.name }} fail."
          description: "holdline stats --by trunk has the statuses. Ask the carrier."
      - alert: HoldlineAuditEvicted
        expr: max by (cluster) (increase(holdline_audit_evicted_total{kind="change"}[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "The audit log of {{ $labels.cluster }} drops changes before their time."
          description: "Export it, and give it more room: docs/access.md."
      - alert: HoldlineFilesRunningOut
        expr: process_open_fds{job="holdline"} / process_max_fds > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is running out of file descriptors."
          description: "Raise LimitNOFILE in its unit."
