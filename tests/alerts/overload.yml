# Synthetic series: one refused burst, later a flood of six minutes, and a node that applies late.
rule_files: [../../docs/prometheus/rules.yml]
evaluation_interval: 30s
tests:
  - interval: 30s
    input_series:
      - series: 'raftkv_writes_refused_total{job="raftkv",instance="n1"}'
        values: '0 0 50x8 100+100x12 1300x10'
      - series: 'raftkv_apply_delay_seconds{job="raftkv",instance="n2"}'
        values: '0 0 3 0.05x8 4x6 0x16'
    alert_rule_test:
      - {alertname: RaftkvOverloaded, eval_time: 3m, exp_alerts: []}
      - {alertname: RaftkvOverloaded, eval_time: 5m, exp_alerts: []}
      - {alertname: RaftkvApplyBacklog, eval_time: 3m, exp_alerts: []}
      - alertname: RaftkvOverloaded
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: ticket, job: raftkv, instance: n1}
            exp_annotations:
              summary: "n1 gets more work than it can apply, and refuses the clients that cause the most. kvctl top names them."
      - alertname: RaftkvApplyBacklog
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: page, job: raftkv, instance: n2}
            exp_annotations:
              summary: "Committed entries wait 4s to be applied on n2, and so do its reads. Check its CPU and disk."
      - {alertname: RaftkvOverloaded, eval_time: 15m, exp_alerts: []}
