# A limit shortens the history of one cluster for an hour, during which its nodes restart in turn. In another cluster, the
# history has grown back after three minutes.
rule_files: [../../docs/prometheus/rules.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - series: 'raftkv_history_shortened{job="raftkv",instance="n1",limit="history-mib"}'
        values: '1x10 stale 1x48 stale'
      - series: 'raftkv_history_shortened{job="raftkv",instance="n2",limit="history-mib"}'
        values: '1x12 stale 1x46 stale'
      - series: 'raftkv_history_shortened{job="raftkv-other",instance="m1",limit="volume"}'
        values: '1x3 stale'
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing",severity="page"}', eval_time: 30m, exp_samples: []}
    alert_rule_test:
      - {alertname: RaftkvHistoryShortened, eval_time: 4m, exp_alerts: []}
      - alertname: RaftkvHistoryShortened
        eval_time: 6m
        exp_alerts: &one_ticket
          - exp_labels: {severity: ticket, job: raftkv, limit: history-mib}
            exp_annotations:
              summary: "A limit (history-mib) has made the history of raftkv shorter than --history-seconds, so older changes cannot be undone. Raise that limit or add disk space, as kvctl status advises."
      - {alertname: RaftkvHistoryShortened, eval_time: 14m, exp_alerts: *one_ticket}
      - {alertname: RaftkvHistoryShortened, eval_time: 62m, exp_alerts: []}
