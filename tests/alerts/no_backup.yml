# Not recorded: it takes days. The second cluster must neither hide nor cause the alert.
rule_files: [../../docs/prometheus/rules.yml]
evaluation_interval: 1h
tests:
  - name: an expected backup that never runs
    interval: 1h
    input_series:
      - series: 'up{job="raftkv",instance="n1",backup="file"}'
        values: '1x50'
      - series: 'up{job="raftkv-other",instance="n1",backup="file"}'
        values: '1x50'
      - series: 'raftkv_last_backup_timestamp_seconds{job="raftkv-other",instance="n1"}'
        values: '_x24 86400'
    promql_expr_test:
      - expr: 'group by (alertname, job) (ALERTS{alertstate="firing"})'
        eval_time: 47h
        exp_samples: []
      - expr: 'group by (alertname, job) (ALERTS{alertstate="firing"})'
        eval_time: 49h
        exp_samples:
          - labels: '{alertname="RaftkvBackupMissing",job="raftkv"}'
            value: 1
