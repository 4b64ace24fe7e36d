# Written by hand: a restored cluster that has one voter for three minutes, and later meets a second cluster.
rule_files: [../../docs/prometheus/rules.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - series: 'raftkv_warnings{job="raftkv",instance="n1",kind="only_voter"}'
        values: '1x3 0x30'
      - series: 'raftkv_warnings{job="raftkv",instance="n1",kind="other_cluster"}'
        values: '0x9 1x10 0x13'
      - series: 'raftkv_warnings{job="raftkv",instance="n1",kind="archive_stale"}'
        values: '1x30'
      - series: 'raftkv_warnings{job="raftkv",instance="n2",kind="clock"}'
        values: '1x30'
    alert_rule_test:
      - alertname: RaftkvClockDiffers
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: ticket, job: raftkv, instance: n2, kind: clock}
            exp_annotations:
              summary: "The clock of n2 differs from that of its leader: synchronise the clocks."
      - {alertname: RaftkvDataInDanger, eval_time: 3m, exp_alerts: []}
      - alertname: RaftkvDataInDanger
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: page, job: raftkv, instance: n1, kind: other_cluster}
            exp_annotations:
              summary: "n1 reports a danger to its data (other_cluster). kvctl status says what to do."
      - {alertname: RaftkvDataInDanger, eval_time: 22m, exp_alerts: []}
