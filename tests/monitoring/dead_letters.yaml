# For `promtool test rules`.
rule_files: [../../packaging/monitoring/alerts.yaml]
tests:
  - name: the alert outlasts a leader change, and ignores short failures and successful copies
    interval: 1m
    input_series:
      - series: riverrun_share_blocked_dead_letters{instance="a",group="stuck",topic="jobs",partition="0"}
        values: 2 2 2 stale
      - series: riverrun_share_blocked_dead_letters{instance="b",group="stuck",topic="jobs",partition="0"}
        values: _ _ _ 2 2 2 2 stale
      - series: riverrun_share_blocked_dead_letters{instance="a",group="brief",topic="jobs",partition="0"}
        values: 1 1 stale _ 1 1 stale
      - series: riverrun_share_records_total{instance="a",group="brief",outcome="copied"}
        values: 0+1x8
    alert_rule_test:
      - { eval_time: 4m, alertname: RiverrunDeadLettersBlocked }
      - eval_time: 5m
        alertname: RiverrunDeadLettersBlocked
        exp_alerts:
          - exp_labels: { severity: page, group: stuck, topic: jobs }
            exp_annotations:
              summary: share group stuck cannot copy records of jobs to its dead-letter topic
      - { eval_time: 8m, alertname: RiverrunDeadLettersBlocked }
      - { eval_time: 8m, alertname: RiverrunJobsLost }
