# Not recorded: series that end, or never begin. The second cluster must neither hide nor cause an alert.
rule_files: [../../docs/prometheus/rules.yml]
evaluation_interval: 2m
tests:
  - name: all targets vanish, one after the other
    interval: 1m
    input_series:
      - series: 'up{job="raftkv",instance="n1"}'
        values: '1x4 stale'
      - series: 'up{job="raftkv",instance="n2"}'
        values: '1x14 stale'
      - series: 'up{job="raftkv-other",instance="n1"}'
        values: '1x30'
    promql_expr_test:
      - expr: 'group by (alertname, job) (ALERTS{alertstate="firing"})'
        eval_time: 14m
        exp_samples: []
      - expr: 'group by (alertname, job) (ALERTS{alertstate="firing"})'
        eval_time: 20m
        exp_samples:
          - labels: '{alertname="RaftkvClusterVanished",job="raftkv"}'
            value: 1
  - name: an expected archiver that begins late
    interval: 1m
    input_series:
      - series: 'up{job="raftkv",instance="n1",backup="archive"}'
        values: '1x30'
      - series: 'up{job="raftkv-other",instance="n1"}'
        values: '1x30'
      - series: 'raftkv_archive_lag_seconds{job="raftkv",instance="n1"}'
        values: '_x20 2x10'
    promql_expr_test:
      - expr: 'group by (alertname, job) (ALERTS{alertstate="firing"})'
        eval_time: 8m
        exp_samples: []
      - expr: 'group by (alertname, job) (ALERTS{alertstate="firing"})'
        eval_time: 12m
        exp_samples:
          - labels: '{alertname="RaftkvArchiveMissing",job="raftkv"}'
            value: 1
      - expr: 'group by (alertname, job) (ALERTS{alertstate="firing"})'
        eval_time: 22m
        exp_samples: []
  - name: a node that restarts after its archiver has ended
    interval: 1m
    input_series:
      - series: 'up{job="raftkv",instance="n1"}'
        values: '1x30'
      - series: 'raftkv_archive_lag_seconds{job="raftkv",instance="n1"}'
        values: '2x9 stale'
      - series: 'up{job="raftkv-other",instance="n1"}'
        values: '1x30'
      - series: 'raftkv_archive_lag_seconds{job="raftkv-other",instance="n1"}'
        values: '2x30'
    promql_expr_test:
      - expr: 'group by (alertname, job) (ALERTS{alertstate="firing"})'
        eval_time: 18m
        exp_samples: []
      - expr: 'group by (alertname, job) (ALERTS{alertstate="firing"})'
        eval_time: 22m
        exp_samples:
          - labels: '{alertname="RaftkvArchiveMissing",job="raftkv"}'
            value: 1
