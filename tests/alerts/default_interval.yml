# Synthetic series with Prometheus' default intervals. Each alert is silent at the start, and fires for its fault.
# Prometheus never evaluates a rule at the very time of a scrape, so a range of one interval has a single sample. This tool does,
# unless the intervals differ.
rule_files: [../../docs/prometheus/rules.yml]
evaluation_interval: 59s999ms
tests:
  - interval: 1m
    input_series:
      - {series: 'up{job="raftkv"}', values: '1 0x9'}
    promql_expr_test:
      - {expr: &ClusterDown 'count(ALERTS{alertname="RaftkvClusterDown",alertstate="firing"})', eval_time: 0m, exp_samples: []}
      - {expr: *ClusterDown, eval_time: 5m, exp_samples: [{value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'up{job="raftkv"}', values: '1 stale'}
    promql_expr_test:
      - {expr: &ClusterVanished 'count(ALERTS{alertname="RaftkvClusterVanished",alertstate="firing"})', eval_time: 0m, exp_samples: []}
      - {expr: *ClusterVanished, eval_time: 5m, exp_samples: [{value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'up{job="raftkv"}', values: '1 0x9'}
    promql_expr_test:
      - {expr: &NodeDown 'count(ALERTS{alertname="RaftkvNodeDown",alertstate="firing"})', eval_time: 0m, exp_samples: []}
      - {expr: *NodeDown, eval_time: 5m, exp_samples: [{value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'raftkv_has_leader{job="raftkv"}', values: '1 0x9'}
    promql_expr_test:
      - {expr: &NoLeader 'count(ALERTS{alertname="RaftkvNoLeader",alertstate="firing"})', eval_time: 0m, exp_samples: []}
      - {expr: *NoLeader, eval_time: 5m, exp_samples: [{value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'raftkv_ready{job="raftkv"}', values: '1 0x9'}
    promql_expr_test:
      - {expr: &NodeNotReady 'count(ALERTS{alertname="RaftkvNodeNotReady",alertstate="firing"})', eval_time: 0m, exp_samples: []}
      - {expr: *NodeNotReady, eval_time: 5m, exp_samples: [{value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'raftkv_is_quarantined{job="raftkv"}', values: '0 1x9'}
    promql_expr_test:
      - {expr: &Quarantined 'count(ALERTS{alertname="RaftkvQuarantined",alertstate="firing"})', eval_time: 0m, exp_samples: []}
      - {expr: *Quarantined, eval_time: 5m, exp_samples: [{value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'raftkv_warnings{job="raftkv",kind="damaged_files"}', values: '0 1x9'}
    promql_expr_test:
      - {expr: &DataInDanger 'count(ALERTS{alertname="RaftkvDataInDanger",alertstate="firing"})', eval_time: 0m, exp_samples: []}
      - {expr: *DataInDanger, eval_time: 8m, exp_samples: [{value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'raftkv_warnings{job="raftkv",kind="clock"}', values: '0 1x9'}
    promql_expr_test:
      - {expr: &ClockDiffers 'count(ALERTS{alertname="RaftkvClockDiffers",alertstate="firing"})', eval_time: 0m, exp_samples: []}
      - {expr: *ClockDiffers, eval_time: 8m, exp_samples: [{value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'raftkv_repair{job="raftkv",step="copying"}', values: '_ 1x9'}
    promql_expr_test:
      - {expr: &Repair 'count(ALERTS{alertname="RaftkvRepair",alertstate="firing"})', eval_time: 0m, exp_samples: []}
      - {expr: *Repair, eval_time: 5m, exp_samples: [{value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'raftkv_repair{job="raftkv",step="stopped"}', values: '_ 1x9'}
    promql_expr_test:
      - {expr: &RepairStopped 'count(ALERTS{alertname="RaftkvRepairStopped",alertstate="firing"})', eval_time: 0m, exp_samples: []}
      - {expr: *RepairStopped, eval_time: 5m, exp_samples: [{value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'raftkv_damaged_files_total{job="raftkv"}', values: '0 1x9'}
    promql_expr_test:
      - {expr: &DamagedFiles 'count(ALERTS{alertname="RaftkvDamagedFiles",alertstate="firing"})', eval_time: 0m, exp_samples: []}
      - {expr: *DamagedFiles, eval_time: 5m, exp_samples: [{value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'raftkv_disk_is_low{job="raftkv"}', values: '0 1x9'}
    promql_expr_test:
      - {expr: &DiskLow 'count(ALERTS{alertname="RaftkvDiskLow",alertstate="firing"})', eval_time: 0m, exp_samples: []}
      - {expr: *DiskLow, eval_time: 5m, exp_samples: [{value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'raftkv_disk_free_bytes{job="raftkv"}', values: '10000-10x70'}
      - {series: 'raftkv_disk_reserve_bytes{job="raftkv"}', values: '500x70'}
    promql_expr_test:
      - {expr: &DiskFillsSoon 'count(ALERTS{alertname="RaftkvDiskFillsSoon",alertstate="firing"})', eval_time: 0m, exp_samples: []}
      - {expr: *DiskFillsSoon, eval_time: 65m, exp_samples: [{value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'raftkv_commit_index{job="raftkv"}', values: '0+200000x9'}
      - {series: 'raftkv_follower_match_index{job="raftkv"}', values: '0x9'}
    promql_expr_test:
      - {expr: &FollowerLags 'count(ALERTS{alertname="RaftkvFollowerLags",alertstate="firing"})', eval_time: 0m, exp_samples: []}
      - {expr: *FollowerLags, eval_time: 5m, exp_samples: [{value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'raftkv_follower_contact_seconds{job="raftkv"}', values: '0+60x9'}
    promql_expr_test:
      - {expr: &FollowerSilent 'count(ALERTS{alertname="RaftkvFollowerSilent",alertstate="firing"})', eval_time: 0m, exp_samples: []}
      - {expr: *FollowerSilent, eval_time: 5m, exp_samples: [{value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'raftkv_leader_changes_total{job="raftkv"}', values: '1+1x9'}
    promql_expr_test:
      - {expr: &LeaderChanges 'count(ALERTS{alertname="RaftkvLeaderChanges",alertstate="firing"})', eval_time: 0m, exp_samples: []}
      - {expr: *LeaderChanges, eval_time: 6m, exp_samples: [{value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'raftkv_log_write_duration_seconds_bucket{job="raftkv",le="0.1"}', values: '0+90x9'}
      - {series: 'raftkv_log_write_duration_seconds_bucket{job="raftkv",le="1"}', values: '0+100x9'}
      - {series: 'raftkv_log_write_duration_seconds_bucket{job="raftkv",le="+Inf"}', values: '0+100x9'}
    promql_expr_test:
      - {expr: &SlowDisk 'count(ALERTS{alertname="RaftkvSlowDisk",alertstate="firing"})', eval_time: 0m, exp_samples: []}
      - {expr: *SlowDisk, eval_time: 8m, exp_samples: [{value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'raftkv_writes_slowed{job="raftkv"}', values: '0 5x14'}
    promql_expr_test:
      - {expr: &WritesSlowed 'count(ALERTS{alertname="RaftkvWritesSlowed",alertstate="firing"})', eval_time: 0m, exp_samples: []}
      - {expr: *WritesSlowed, eval_time: 13m, exp_samples: [{value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'raftkv_writes_refused_total{job="raftkv"}', values: '0+100x9'}
    promql_expr_test:
      - {expr: &Overloaded 'count(ALERTS{alertname="RaftkvOverloaded",alertstate="firing"})', eval_time: 0m, exp_samples: []}
      - {expr: *Overloaded, eval_time: 7m, exp_samples: [{value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'raftkv_apply_delay_seconds{job="raftkv"}', values: '0 4x9'}
    promql_expr_test:
      - {expr: &ApplyBacklog 'count(ALERTS{alertname="RaftkvApplyBacklog",alertstate="firing"})', eval_time: 0m, exp_samples: []}
      - {expr: *ApplyBacklog, eval_time: 5m, exp_samples: [{value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'raftkv_certificate_expires_timestamp_seconds{job="raftkv"}', values: '1209700x9'}
    promql_expr_test:
      - {expr: &CertificateExpires 'count(ALERTS{alertname="RaftkvCertificateExpires",alertstate="firing"})', eval_time: 0m, exp_samples: []}
      - {expr: *CertificateExpires, eval_time: 5m, exp_samples: [{value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'raftkv_token_expires_timestamp_seconds{job="raftkv"}', values: '1209700x9'}
    promql_expr_test:
      - {expr: &TokenExpires 'count(ALERTS{alertname="RaftkvTokenExpires",alertstate="firing"})', eval_time: 0m, exp_samples: []}
      - {expr: *TokenExpires, eval_time: 5m, exp_samples: [{value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'process_open_fds{job="raftkv"}', values: '10 900x9'}
      - {series: 'process_max_fds{job="raftkv"}', values: '1000x9'}
    promql_expr_test:
      - {expr: &FewFilesLeft 'count(ALERTS{alertname="RaftkvFewFilesLeft",alertstate="firing"})', eval_time: 0m, exp_samples: []}
      - {expr: *FewFilesLeft, eval_time: 5m, exp_samples: [{value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'raftkv_tls_handshakes_refused_total{job="raftkv"}', values: '0+5x9'}
    promql_expr_test:
      - {expr: &HandshakesRefused 'count(ALERTS{alertname="RaftkvHandshakesRefused",alertstate="firing"})', eval_time: 0m, exp_samples: []}
      - {expr: *HandshakesRefused, eval_time: 5m, exp_samples: [{value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'raftkv_tls_reload_failed{job="raftkv"}', values: '0 1x9'}
    promql_expr_test:
      - {expr: &CertificateReloadFailed 'count(ALERTS{alertname="RaftkvCertificateReloadFailed",alertstate="firing"})', eval_time: 0m, exp_samples: []}
      - {expr: *CertificateReloadFailed, eval_time: 5m, exp_samples: [{value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'raftkv_access_reload_failed{job="raftkv"}', values: '0 1x9'}
    promql_expr_test:
      - {expr: &AccessReloadFailed 'count(ALERTS{alertname="RaftkvAccessReloadFailed",alertstate="firing"})', eval_time: 0m, exp_samples: []}
      - {expr: *AccessReloadFailed, eval_time: 5m, exp_samples: [{value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'raftkv_access_doubtful_lines{job="raftkv"}', values: '0 1x14'}
    promql_expr_test:
      - {expr: &AccessDoubtful 'count(ALERTS{alertname="RaftkvAccessDoubtful",alertstate="firing"})', eval_time: 0m, exp_samples: []}
      - {expr: *AccessDoubtful, eval_time: 13m, exp_samples: [{value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'raftkv_last_backup_timestamp_seconds{job="raftkv"}', values: '-172700x9'}
    promql_expr_test:
      - {expr: &BackupOld 'count(ALERTS{alertname="RaftkvBackupOld",alertstate="firing"})', eval_time: 0m, exp_samples: []}
      - {expr: *BackupOld, eval_time: 5m, exp_samples: [{value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'up{job="raftkv",backup="file"}', values: '1x2890'}
    promql_expr_test:
      - {expr: &BackupMissing 'count(ALERTS{alertname="RaftkvBackupMissing",alertstate="firing"})', eval_time: 0m, exp_samples: []}
      - {expr: *BackupMissing, eval_time: 2885m, exp_samples: [{value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'up{job="raftkv",backup="archive"}', values: '1x14'}
    promql_expr_test:
      - {expr: &ArchiveMissing 'count(ALERTS{alertname="RaftkvArchiveMissing",alertstate="firing"})', eval_time: 0m, exp_samples: []}
      - {expr: *ArchiveMissing, eval_time: 13m, exp_samples: [{value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'raftkv_archive_lag_seconds{job="raftkv"}', values: '1+60x9'}
    promql_expr_test:
      - {expr: &ArchiveLags 'count(ALERTS{alertname="RaftkvArchiveLags",alertstate="firing"})', eval_time: 0m, exp_samples: []}
      - {expr: *ArchiveLags, eval_time: 8m, exp_samples: [{value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'raftkv_learner_lag_seconds{job="raftkv",instance="n1",member="n4"}', values: '1+60x9'}
      - {series: 'raftkv_learner_lag_seconds{job="raftkv",instance="n1",member="n5"}', values: '1e9+0x9'}
      - {series: 'raftkv_learner_lag_seconds{job="raftkv",instance="n5",member="n5"}', values: '1+0x9'}
    promql_expr_test:
      - {expr: &LearnerLags 'count(ALERTS{alertname="RaftkvLearnerLags",alertstate="firing"})', eval_time: 0m, exp_samples: []}
      - {expr: *LearnerLags, eval_time: 5m, exp_samples: [{value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'raftkv_setting_differs{job="raftkv",setting="access"}', values: '_ 1x69'}
    promql_expr_test:
      - {expr: &SettingDiffers 'count(ALERTS{alertname="RaftkvSettingDiffers",alertstate="firing"})', eval_time: 0m, exp_samples: []}
      - {expr: *SettingDiffers, eval_time: 65m, exp_samples: [{value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'raftkv_history_shortened{job="raftkv",limit="volume"}', values: '_ 1x14'}
    promql_expr_test:
      - {expr: &HistoryShortened 'count(ALERTS{alertname="RaftkvHistoryShortened",alertstate="firing"})', eval_time: 0m, exp_samples: []}
      - {expr: *HistoryShortened, eval_time: 10m, exp_samples: [{value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'raftkv_prefix_bytes{job="raftkv",prefix="shop/"}', values: '800x9 801x9'}
      - {series: 'raftkv_prefix_limit_bytes{job="raftkv",prefix="shop/"}', values: '1000x19'}
    promql_expr_test:
      - {expr: &PrefixNearlyFull 'count(ALERTS{alertname="RaftkvPrefixNearlyFull",alertstate="firing"})', eval_time: 9m, exp_samples: []}
      - {expr: *PrefixNearlyFull, eval_time: 18m, exp_samples: [{value: 1}]}
