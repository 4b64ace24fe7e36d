# Alerts for raftkv. Load this file with `rule_files` in prometheus.yml.
#
# Give each cluster a scrape job of its own whose name begins with "raftkv": alerts about a cluster are judged for each job, and a dead node
# is known only by its job. Severity "page": clients are refused, or data is in danger. "ticket": soon, if nobody acts.
# Give its targets the label `backup: archive` or `backup: file` to be told if that backup never begins.
groups:
  - name: raftkv
    rules:
      - alert: RaftkvClusterDown
        expr: sum by (job) (up{job=~"raftkv.*"}) == 0
        for: 30s
        labels: {severity: page}
        annotations:
          summary: "No node of {{ $labels.job }} answers."

      # Service discovery drops targets that are gone, so they are not down. Silence it after a planned removal.
      - alert: RaftkvClusterVanished
        expr: group by (job) (last_over_time(up{job=~"raftkv.*"}[1d])) unless group by (job) (up{job=~"raftkv.*"})
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "Prometheus finds no node of {{ $labels.job }} any more."

      - alert: RaftkvNodeDown
        expr: up{job=~"raftkv.*"} == 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} does not answer. The cluster serves as long as a majority does."

      - alert: RaftkvNoLeader
        expr: max by (job) (raftkv_has_leader) == 0
        for: 15s
        labels: {severity: page}
        annotations:
          summary: "No majority of {{ $labels.job }} is up: writes and linearizable reads are refused."

      - alert: RaftkvNodeNotReady
        expr: raftkv_ready == 0
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} does not serve. GET /readyz and its log say why."

      - alert: RaftkvQuarantined
        expr: raftkv_is_quarantined == 1
        labels: {severity: page}
        annotations:
          summary: "The data of {{ $labels.instance }} differs from that of the others: replace it (kvctl member replace)."

      - alert: RaftkvDataInDanger
        expr: raftkv_warnings{kind!~"archive_stale|clock"} > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} reports a danger to its data ({{ $labels.kind }}). kvctl status says what to do."

      - alert: RaftkvClockDiffers
        expr: raftkv_warnings{kind="clock"} > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from that of its leader: synchronise the clocks."

      # A rolling change of a setting is over within the hour.
      - alert: RaftkvSettingDiffers
        expr: raftkv_setting_differs == 1
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "The setting {{ $labels.setting }} of {{ $labels.instance }} differs from that of other members. kvctl status shows the values."

      - alert: RaftkvHistoryShortened
        expr: max by (job, limit) (raftkv_history_shortened) == 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "A limit ({{ $labels.limit }}) has made the history of {{ $labels.job }} shorter than --history-seconds, so older changes cannot be undone. Raise that limit or add disk space, as kvctl status advises."

      - alert: RaftkvPrefixNearlyFull
        expr: max by (job, prefix) (raftkv_prefix_bytes / raftkv_prefix_limit_bytes) > 0.8
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "The prefix {{ $labels.prefix }} of {{ $labels.job }} uses more than 80 % of its size limit, at which it accepts no further data. Delete keys there, or raise the limit with kvctl limit set."

      - alert: RaftkvRepair
        expr: raftkv_repair{step!="stopped"} and ignoring (step) (time() - raftkv_repair_timestamp_seconds < 86400) or raftkv_repair{step!~"stopped|done"}
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} repairs itself ({{ $labels.kind }}, {{ $labels.step }}): its disk may be failing. kvctl status names the cause."

      - alert: RaftkvRepairStopped
        expr: raftkv_repair{step="stopped"}
        labels: {severity: page}
        annotations:
          summary: "The repair of {{ $labels.instance }} has stopped ({{ $labels.kind }}). kvctl status says what to do."

      - alert: RaftkvDamagedFiles
        expr: increase(raftkv_damaged_files_total[1d]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "Damaged files were found on {{ $labels.instance }}: its disk may be failing."

      - alert: RaftkvDiskLow
        expr: raftkv_disk_is_low == 1
        labels: {severity: page}
        annotations:
          summary: "The disk of {{ $labels.instance }} is nearly full: it hands leadership to a voter that has room. If no majority has, puts are refused (no_space)."

      - alert: RaftkvDiskFillsSoon
        expr: predict_linear(raftkv_disk_free_bytes[6h], 86400) < raftkv_disk_reserve_bytes
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "The disk of {{ $labels.instance }} will be nearly full within a day."

      - alert: RaftkvFollowerLags
        expr: max by (job) (raftkv_commit_index) - on (job) group_right raftkv_follower_match_index > 100000
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.member }} is {{ $value }} log entries behind its leader."

      # The leader and the learner each report an upper bound.
      - alert: RaftkvLearnerLags
        expr: min by (job, member) (raftkv_learner_lag_seconds) > 30
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: "The learner {{ $labels.member }} lacks more than 30 s of writes: check its link and its disk. kvctl status shows the lag."

      - alert: RaftkvFollowerSilent
        expr: raftkv_follower_contact_seconds > 10
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.member }} does not answer its leader: it is down, paused or cut off."

      - alert: RaftkvLeaderChanges
        expr: increase(raftkv_leader_changes_total[10m]) > 3
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} met more than three leaders in ten minutes: machines or network are too slow for --election-timeout-ms."

      - alert: RaftkvSlowDisk
        expr: histogram_quantile(0.99, rate(raftkv_log_write_duration_seconds_bucket[5m])) > 0.1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "One in a hundred log writes of {{ $labels.instance }} takes more than 0.1 s, and every write waits for them."

      - alert: RaftkvWritesSlowed
        expr: raftkv_writes_slowed > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} gets more new data than its disk takes in."

      # A range needs two samples, and Prometheus takes one a minute by default.
      - alert: RaftkvOverloaded
        expr: increase(raftkv_writes_refused_total[3m]) > 0
        for: 4m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} gets more work than it can apply, and refuses the clients that cause the most. kvctl top names them."

      - alert: RaftkvApplyBacklog
        expr: raftkv_apply_delay_seconds > 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "Committed entries wait {{ $value | humanizeDuration }} to be applied on {{ $labels.instance }}, and so do its reads. Check its CPU and disk."

      - alert: RaftkvCertificateExpires
        expr: raftkv_certificate_expires_timestamp_seconds - time() < 14 * 86400
        labels: {severity: ticket}
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}. Renewed files are read without a restart."

      - alert: RaftkvTokenExpires
        expr: min by (job) (raftkv_token_expires_timestamp_seconds) - time() < 14 * 86400
        labels: {severity: ticket}
        annotations:
          summary: "A token that a client of {{ $labels.job }} uses expires in {{ $value | humanizeDuration }}. The logs of the nodes name it. Give the client a new one, and revoke it."

      - alert: RaftkvFewFilesLeft
        expr: process_open_fds{job=~"raftkv.*"} / process_max_fds{job=~"raftkv.*"} > 0.8
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} has 80 % of the files open that it may have: raise its limit (ulimit -n, LimitNOFILE)."

      - alert: RaftkvHandshakesRefused
        expr: increase(raftkv_tls_handshakes_refused_total[10m]) > 10
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} refuses TLS handshakes: clients with an expired or foreign certificate, mostly. Its log names one a minute."

      - alert: RaftkvCertificateReloadFailed
        expr: raftkv_tls_reload_failed > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} can not use its changed certificate files: its next start may fail, or admit revoked certificates. Its log names the error."

      - alert: RaftkvAccessReloadFailed
        expr: raftkv_access_reload_failed > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} can not use its changed access file: new lines do not apply, and its next start fails. Its log names the error."

      - alert: RaftkvAccessDoubtful
        expr: raftkv_access_doubtful_lines > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "The access file of {{ $labels.instance }} probably grants other permissions than intended. kvctl status names the lines."

      # Silent where this cluster was never backed up from its nodes.
      - alert: RaftkvBackupOld
        expr: time() - max by (job) (max_over_time(raftkv_last_backup_timestamp_seconds[30d])) > 2 * 86400
        labels: {severity: ticket}
        annotations:
          summary: "The last complete backup of {{ $labels.job }} is {{ $value | humanizeDuration }} old."

      - alert: RaftkvBackupMissing
        expr: group by (job) (up{job=~"raftkv.*", backup="file"}) unless group by (job) (last_over_time(raftkv_last_backup_timestamp_seconds[30d]))
        for: 2d
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.job }} has no complete backup: check the job that runs kvctl backup."

      # A node forgets the last report when it restarts. Without the label, an archiver is expected for a week after its last report.
      - alert: RaftkvArchiveMissing
        expr: group by (job) (up{job=~"raftkv.*", backup="archive"} == 1 or up == 1 and on (job) last_over_time(raftkv_archive_lag_seconds[7d])) unless group by (job) (raftkv_archive_lag_seconds)
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "No archiver reports to {{ $labels.job }}: check that kvctl archive run runs, and its log."

      # Silent where no archiver has reported. A node that misses the reports shows too much, so the lowest value counts.
      - alert: RaftkvArchiveLags
        expr: min by (job) (raftkv_archive_lag_seconds) > 60
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "The archive of {{ $labels.job }} lacks the last {{ $value | humanizeDuration }}: check that kvctl archive run runs, and its log."
