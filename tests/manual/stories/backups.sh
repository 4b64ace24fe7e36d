# shellcheck shell=bash disable=SC2034,SC2154
# Backups are taken, tested and restored. Sourced by tests/manual/run.
stories[backups]='a_backup_file a_restore_from_the_archive upkeep_of_archives'
pages+=(docs/operations/backups.md docs/operations/restore.md)

a_backup_file() {
    page=docs/operations/backups.md
    follow 'Take a backup'
    succeeds kvctl set app/colour wrong
    page=docs/operations/restore.md
    follow 'Test a backup'
    prints wrong kvctl get app/colour

    # A file that was cut off leaves the cluster running.
    mv backup.raftkv whole.raftkv && head -c -1 whole.raftkv >backup.raftkv
    follow 'Restore a backup' 1
    prints wrong kvctl get app/colour
    mv whole.raftkv backup.raftkv
    follow 'Restore a backup'
    follow 'A new archive' 1
    eventually follow 'A new archive' 2
}

a_restore_from_the_archive() {
    rm backup.raftkv
    ssh root@node1 'rm -r /var/lib/raftkv.*'
    page=docs/operations/restore.md
    follow 'Extract a backup from the archive'
    follow 'Choose an earlier state'
    follow 'Test a backup'
    succeeds kvctl set app/colour wrong
    follow 'Restore a backup'
    follow 'A new archive' 1
    eventually follow 'A new archive' 2
}

upkeep_of_archives() {
    page=docs/operations/backups.md
    start archiver follow_in_place 'Back up continuously'
    eventually follow 'Back up continuously' 2
    stop archiver TERM
    follow 'Verify an archive'

    follow 'Change the encryption key' 1
    eventually follow 'Change the encryption key' 2
    eventually new_key_is_enough

    eventually reports_lag 1
    follow 'Stop archiving'
    # The metric outlasts the last report by a minute.
    patience=120 eventually reports_lag 0
    runs_elsewhere 'Recovery with Object Lock' 1 # in tests/archive/s3.sh
}

new_key_is_enough() {
    rm -rf archive && scp -r root@backup:/var/lib/raftkv-archive archive
    kvctl archive extract archive - --key-file backup.key --prefix app/ | grep blue
}

# reports_lag COUNT: the metrics of node1 have this many lines with the lag of the archive.
reports_lag() {
    succeeds curl -sSf --cacert certificates/ca.pem --output metrics https://node1:8080/metrics
    [ "$(grep -c ^raftkv_archive_lag_seconds metrics)" -eq "$1" ]
}
