# Written by hand: situations that take days to develop.
rule_files: [../../docs/prometheus/rules.yml]
evaluation_interval: 1m
tests:
  - name: a backup that is not made any more
    interval: 1h
    input_series:
      - series: 'raftkv_last_backup_timestamp_seconds{job="raftkv",instance="n1"}'
        values: '3600+0x60'
      - series: 'raftkv_last_backup_timestamp_seconds{job="raftkv",instance="n2"}'
        values: '_x11 36000+0x20 stale _x28'
    promql_expr_test:
      - expr: 'group by (alertname, job) (ALERTS{alertstate="firing"})'
        eval_time: 57h
        exp_samples: []
      - expr: 'group by (alertname, job) (ALERTS{alertstate="firing"})'
        eval_time: 59h
        exp_samples:
          - labels: '{alertname="RaftkvBackupOld",job="raftkv"}'
            value: 1
  - name: an archiver that one node does not hear, and that ends later
    interval: 1m
    input_series:
      - series: 'raftkv_archive_lag_seconds{job="raftkv",instance="n1"}'
        values: '2+0x20 62+60x20'
      - series: 'raftkv_archive_lag_seconds{job="raftkv",instance="n2"}'
        values: '2+60x41'
    promql_expr_test:
      - expr: 'group by (alertname, job) (ALERTS{alertstate="firing"})'
        eval_time: 25m
        exp_samples: []
      - expr: 'group by (alertname, job) (ALERTS{alertstate="firing"})'
        eval_time: 27m
        exp_samples:
          - labels: '{alertname="RaftkvArchiveLags",job="raftkv"}'
            value: 1
  - name: clients with expired certificates
    interval: 1m
    input_series:
      - series: 'raftkv_tls_handshakes_refused_total{job="raftkv",instance="n1"}'
        values: '3+0x20 3+2x20'
    promql_expr_test:
      - expr: 'group by (alertname, instance) (ALERTS{alertstate="firing"})'
        eval_time: 20m
        exp_samples: []
      - expr: 'group by (alertname, instance) (ALERTS{alertstate="firing"})'
        eval_time: 40m
        exp_samples:
          - labels: '{alertname="RaftkvHandshakesRefused",instance="n1"}'
            value: 1
  - name: an access file that is invalid, then doubtful, then correct
    interval: 1m
    input_series:
      - series: 'raftkv_access_reload_failed{job="raftkv",instance="n1"}'
        values: '0x4 1x4 0x30'
      - series: 'raftkv_access_doubtful_lines{job="raftkv",instance="n1"}'
        values: '0x9 2x19 0x10'
    promql_expr_test:
      - expr: 'group by (alertname, instance) (ALERTS{alertstate="firing"})'
        eval_time: 5m
        exp_samples: []
      - expr: 'group by (alertname, instance) (ALERTS{alertstate="firing"})'
        eval_time: 7m
        exp_samples:
          - labels: '{alertname="RaftkvAccessReloadFailed",instance="n1"}'
            value: 1
      - expr: 'group by (alertname, instance) (ALERTS{alertstate="firing"})'
        eval_time: 25m
        exp_samples:
          - labels: '{alertname="RaftkvAccessDoubtful",instance="n1"}'
            value: 1
      - expr: 'group by (alertname, instance) (ALERTS{alertstate="firing"})'
        eval_time: 31m
        exp_samples: []
