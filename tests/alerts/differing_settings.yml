# A rolling change of one setting takes half an hour on n1, and another one is forgotten on n2.
rule_files: [../../docs/prometheus/rules.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - series: 'raftkv_setting_differs{job="raftkv",instance="n1",setting="scrub-hours"}'
        values: '1x30 stale'
      - series: 'raftkv_setting_differs{job="raftkv",instance="n2",setting="history-seconds"}'
        values: '1x70'
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing",severity="page",instance!=""}', eval_time: 65m, exp_samples: []}
    alert_rule_test:
      - {alertname: RaftkvSettingDiffers, eval_time: 59m, exp_alerts: []}
      - alertname: RaftkvSettingDiffers
        eval_time: 61m
        exp_alerts:
          - exp_labels: {severity: ticket, job: raftkv, instance: n2, setting: history-seconds}
            exp_annotations:
              summary: "The setting history-seconds of n2 differs from that of other members. kvctl status shows the values."
