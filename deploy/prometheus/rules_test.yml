# Run with: promtool test rules rules_test.yml
rule_files: [rules.yml]
group_eval_order: [holdline-recording, holdline-alerting]

tests:
  - name: a call that two nodes report is counted once
    interval: 1m
    input_series:
      - series: 'holdline_stats_attempts_total{job="holdline",cluster="c",instance="1",dimension="trunk",name="a",outcome="answered",status="200"}'
        values: 0+60x10
      - series: 'holdline_stats_attempts_total{job="holdline",cluster="c",instance="1",dimension="trunk",name="a",outcome="reached",status="486"}'
        values: 0+36x10
      - series: 'holdline_stats_attempts_total{job="holdline",cluster="c",instance="1",dimension="trunk",name="a",outcome="failed",status="503"}'
        values: 0+24x10
      - series: 'holdline_stats_attempts_total{job="holdline",cluster="c",instance="2",dimension="trunk",name="a",outcome="answered",status="200"}'
        values: 0+60x10
      - series: 'holdline_stats_attempts_total{job="holdline",cluster="c",instance="2",dimension="trunk",name="a",outcome="reached",status="486"}'
        values: 0+36x10
      - series: 'holdline_stats_attempts_total{job="holdline",cluster="c",instance="2",dimension="trunk",name="a",outcome="failed",status="503"}'
        values: 0+24x10
      - series: 'holdline_stats_talk_seconds_total{job="holdline",cluster="c",instance="1",dimension="trunk",name="a"}'
        values: 0+5400x10
      - series: 'holdline_stats_pdd_seconds_bucket{job="holdline",cluster="c",instance="1",dimension="trunk",name="a",le="2"}'
        values: 0+60x10
      - series: 'holdline_stats_pdd_seconds_bucket{job="holdline",cluster="c",instance="1",dimension="trunk",name="a",le="+Inf"}'
        values: 0+60x10
    promql_expr_test:
      - expr: round(100 * sum(name:holdline_attempts:rate5m))
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 200}]
      - expr: round(100 * sum(name:holdline_asr:ratio_rate5m))
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 50}]
      - expr: round(100 * sum(name:holdline_ner:ratio_rate5m))
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 80}]
      - expr: round(100 * sum(name:holdline_isa:ratio_rate5m))
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 20}]
      - expr: round(100 * sum(name:holdline_acd_seconds:mean5m))
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 9000}]
      - expr: round(100 * sum(name:holdline_pdd_seconds:p95_5m))
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 190}]

  - name: an election does not page, but a loss of quorum does, even when no node can be scraped
    interval: 1m
    input_series:
      - series: 'up{job="holdline",cluster="c",instance="1"}'
        values: 1x20 0x10
      - series: 'holdline_lease_held{job="holdline",cluster="c",instance="1"}'
        values: 1 1 0 1x7 0x9 stale
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 13m
        exp_samples:
          - {labels: '{alertname="HoldlineNoQuorum"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="HoldlineNoQuorum"}', value: 1}
          - {labels: '{alertname="HoldlineNodeUnreachable"}', value: 1}

  - name: a missing scrape job fires an alert
    interval: 1m
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="HoldlineNotScraped"}', value: 1}

  - name: no alert fires for 20 healthy minutes, then each fault fires its alert
    interval: 1m
    input_series:
      - series: 'up{job="holdline",cluster="c",instance="1"}'
        values: 1x50
      - series: 'holdline_lease_held{job="holdline",cluster="c",instance="1"}'
        values: 1x50
      - series: 'holdline_alarms_active{job="holdline",cluster="c",instance="1",kind="clock_skew",severity="warning"}'
        values: 0x20 1x30
      - series: 'holdline_alarms_active{job="holdline",cluster="c",instance="2",kind="clock_skew",severity="warning"}'
        values: 0x20 1x30
      - series: 'holdline_alerts_open{job="holdline",cluster="c",instance="1",kind="balance_low"}'
        values: 5000x50
      - series: 'holdline_alerts_open{job="holdline",cluster="c",instance="1",kind="fraud_suspected"}'
        values: 0x20 1x30
      - series: 'holdline_trunk_outages_total{job="holdline",cluster="c",instance="1",trunk="customers"}'
        values: 0+9x50
      - series: 'holdline_trunk_state{job="holdline",cluster="c",instance="1",trunk="a",state="up"}'
        values: 1x20 0x30
      - series: 'holdline_trunk_state{job="holdline",cluster="c",instance="1",trunk="a",state="down"}'
        values: 0x20 1x30
      - series: 'holdline_members_unreachable{job="holdline",cluster="c",instance="1"}'
        values: 1x50
      - series: 'holdline_members_unreachable{job="holdline",cluster="c",instance="2"}'
        values: 1x20 2x30
      - series: 'holdline_alarm_events_pending{job="holdline",cluster="c",instance="1"}'
        values: 0x18 1x32
      - series: 'holdline_calls_lost_total{job="holdline",cluster="c",instance="1"}'
        values: 0x40 1x10
      - series: 'holdline_call_relocations_total{job="holdline",cluster="c",instance="1",trunk="a",outcome="moved"}'
        values: 0+1x50
      - series: 'holdline_call_relocations_total{job="holdline",cluster="c",instance="1",trunk="a",outcome="rejected"}'
        values: _x40 7x10
      - series: 'holdline_call_proposals_rejected_total{job="holdline",cluster="c",instance="1"}'
        values: 0x50
      - series: 'holdline_raft_leader_changes_total{job="holdline",cluster="c",instance="1"}'
        values: 1x20 2+1x30
      - series: 'holdline_commit_duration_seconds_bucket{job="holdline",cluster="c",instance="1",le="0.1"}'
        values: 0+60x20 1200x30
      - series: 'holdline_commit_duration_seconds_bucket{job="holdline",cluster="c",instance="1",le="1"}'
        values: 0+60x50
      - series: 'holdline_commit_duration_seconds_bucket{job="holdline",cluster="c",instance="1",le="+Inf"}'
        values: 0+60x50
      - series: 'holdline_stats_attempts_total{job="holdline",cluster="c",instance="1",dimension="trunk",name="a",outcome="failed",status="503"}'
        values: 0+1x20 60+60x30
      - series: 'holdline_audit_events_evicted_total{job="holdline",cluster="c",instance="1",kind="change"}'
        values: 0x20 1x30
      - series: 'holdline_process_stall_seconds_sum{job="holdline",cluster="c",instance="1"}'
        values: 0+10x20 220+20x30
      - series: 'holdline_process_throttled_seconds_total{job="holdline",cluster="c",instance="2"}'
        values: 0+20x20 440+40x30
      - series: 'holdline_task_cpu_seconds_total{job="holdline",cluster="c",instance="1",task="apply"}'
        values: 0+30x20 645+45x30
      - series: 'holdline_trunk_outages_total{job="holdline",cluster="c",instance="1",trunk="a"}'
        values: 1x10 2x10 3+1x29
      - series: 'holdline_udp_receive_dropped_total{job="holdline",cluster="c",instance="1",reason="empty"}'
        values: 0+600x50
      - series: 'holdline_udp_receive_dropped_total{job="holdline",cluster="c",instance="1",reason="kernel"}'
        values: 0x20 600+600x30
      - series: 'holdline_media_packets_total{job="holdline",cluster="c",instance="1"}'
        values: 0+6000x50
      - series: 'holdline_media_packets_late_total{job="holdline",cluster="c",instance="1"}'
        values: 0+30x20 720+120x30
      - series: 'holdline_queue_overflows_total{job="holdline",cluster="c",instance="1",queue="proposals"}'
        values: 1 9x19 10+1x30
      - series: 'holdline_emergency_calls_throttled_total{job="holdline",cluster="c",instance="1",stage="limits"}'
        values: _x40 1x10
      - series: 'holdline_storage_errors_total{job="holdline",cluster="c",instance="1",kind="rollback"}'
        values: 1x50
      - series: 'holdline_storage_errors_total{job="holdline",cluster="c",instance="1",kind="damaged_snapshot"}'
        values: 1x40 2x10
      - series: 'process_open_fds{job="holdline",cluster="c",instance="1"}'
        values: 10x20 90x30
      - series: 'process_max_fds{job="holdline",cluster="c",instance="1"}'
        values: 100x50
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="HoldlineAlarm"}', value: 1}
          - {labels: '{alertname="HoldlineFraudSuspected"}', value: 1}
          - {labels: '{alertname="HoldlineTrunkDown"}', value: 1}
          - {labels: '{alertname="HoldlineNotificationsStuck"}', value: 1}
          - {labels: '{alertname="HoldlinePathBroken"}', value: 1}
          - {labels: '{alertname="HoldlineCallsLost"}', value: 1}
          - {labels: '{alertname="HoldlineCallsNotMoved"}', value: 1}
          - {labels: '{alertname="HoldlineLeaderFlapping"}', value: 1}
          - {labels: '{alertname="HoldlineCommitsSlow"}', value: 1}
          - {labels: '{alertname="HoldlineNodeStarved"}', value: 2}
          - {labels: '{alertname="HoldlineNearCeiling"}', value: 1}
          - {labels: '{alertname="HoldlineTrunkFailing"}', value: 1}
          - {labels: '{alertname="HoldlineTrunkFlapping"}', value: 1}
          - {labels: '{alertname="HoldlineDatagramsDropped"}', value: 1}
          - {labels: '{alertname="HoldlineAudioLate"}', value: 1}
          - {labels: '{alertname="HoldlineQueueFull"}', value: 1}
          - {labels: '{alertname="HoldlineEmergencyCallsThrottled"}', value: 1}
          - {labels: '{alertname="HoldlineStorageError"}', value: 1}
          - {labels: '{alertname="HoldlineAuditEvicted"}', value: 1}
          - {labels: '{alertname="HoldlineFilesRunningOut"}', value: 1}

  - name: replicas that have not been compared for three hours are reported
    interval: 1m
    input_series:
      - series: 'holdline_replica_agreement_age_seconds{job="holdline",cluster="c",instance="1"}'
        values: 10000+60x60
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing", alertname="HoldlineReplicasNotCompared"})
        eval_time: 20m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing", alertname="HoldlineReplicasNotCompared"})
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="HoldlineReplicasNotCompared"}', value: 1}
