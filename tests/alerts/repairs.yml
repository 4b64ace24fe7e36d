# Synthetic series: n1 repairs its state within an hour, the rejoin of n2 stops, and n3 waits for ever.
rule_files: [../../docs/prometheus/rules.yml]
evaluation_interval: 5m
tests:
  - interval: 5m
    input_series:
      - series: 'raftkv_repair{job="raftkv",instance="n1",kind="state",step="copying"}'
        values: '1x11 stale'
      - series: 'raftkv_repair{job="raftkv",instance="n1",kind="state",step="done"}'
        values: '_x12 1x320'
      - series: 'raftkv_repair_timestamp_seconds{job="raftkv",instance="n1",kind="state"}'
        values: '0x11 3600x320'
      - series: 'raftkv_repair{job="raftkv",instance="n2",kind="rejoin",step="stopped"}'
        values: '_x12 1x320'
      - series: 'raftkv_repair_timestamp_seconds{job="raftkv",instance="n2",kind="rejoin"}'
        values: '_x12 3600x320'
      - series: 'raftkv_repair{job="raftkv",instance="n3",kind="state",step="waiting"}'
        values: '_x300 1x32'
      - series: 'raftkv_repair_timestamp_seconds{job="raftkv",instance="n3",kind="state"}'
        values: '_x300 0x32'
    alert_rule_test:
      - alertname: RaftkvRepair
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: ticket, job: raftkv, instance: n1, kind: state, step: copying}
            exp_annotations:
              summary: "n1 repairs itself (state, copying): its disk may be failing. kvctl status names the cause."
      - {alertname: RaftkvRepairStopped, eval_time: 30m, exp_alerts: []}
      - alertname: RaftkvRepair
        eval_time: 24h
        exp_alerts:
          - exp_labels: {severity: ticket, job: raftkv, instance: n1, kind: state, step: done}
            exp_annotations:
              summary: "n1 repairs itself (state, done): its disk may be failing. kvctl status names the cause."
      - alertname: RaftkvRepair
        eval_time: 26h
        exp_alerts:
          - exp_labels: {severity: ticket, job: raftkv, instance: n3, kind: state, step: waiting}
            exp_annotations:
              summary: "n3 repairs itself (state, waiting): its disk may be failing. kvctl status names the cause."
      - alertname: RaftkvRepairStopped
        eval_time: 26h
        exp_alerts:
          - exp_labels: {severity: page, job: raftkv, instance: n2, kind: rejoin, step: stopped}
            exp_annotations:
              summary: "The repair of n2 has stopped (rejoin). kvctl status says what to do."
