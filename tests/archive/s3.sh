#!/usr/bin/env bash
# Tests `kvctl archive` with a real S3 server on loopback: SeaweedFS. The settings of tests/etcd/README.md apply.
#   WEED   the program of SeaweedFS. By default micromamba installs it from conda-forge.
#   RCLONE the program rclone, with the same default.
source "$(dirname "$0")/../etcd/lib/common.sh"

from_conda_forge() { micromamba create --quiet --yes --prefix "$PWD/env" --override-channels --channel conda-forge "$@"; }

weed=${WEED:-$cache/seaweedfs/env/bin/weed}
[ -n "${WEED:-}" ] || cached seaweedfs from_conda_forge seaweedfs=4 ||
    skip "SeaweedFS is missing: install micromamba, or set WEED"
rclone_program=${RCLONE:-$cache/rclone/env/bin/rclone}
[ -n "${RCLONE:-}" ] || cached rclone from_conda_forge rclone=1 || skip "rclone is missing: install micromamba, or set RCLONE"

weed_flags=(-ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false -s3.port.iceberg=0 -s3.iam=false)
for service in master volume filer s3; do
    free_port port && weed_flags+=("-$service.port.grpc=$port")
    free_port port && weed_flags+=("-$service.port=$port")
done
# Without an endpoint and keys, the library would call Amazon or the metadata service of a cloud.
unset "${!AWS_@}" "${!WEED_@}" "${!RCLONE_@}"
export AWS_ENDPOINT_URL=http://127.0.0.1:$port AWS_ACCESS_KEY_ID=test AWS_SECRET_ACCESS_KEY=secret AWS_REGION=us-east-1
url=s3://backups/of/raftkv

s3() { curl -sSf --max-time 10 --aws-sigv4 aws:amz:us-east-1:s3 --user test:secret "${@:2}" "$AWS_ENDPOINT_URL/$1"; }

start_s3() {
    mkdir -p "$work/s3"
    start s3 env --chdir="$work/s3" HOME="$work/s3" "$weed" -logtostderr server -s3 -dir=. "${weed_flags[@]}" \
        -filer.localSocket=filer.sock -s3.localSocket=s3.sock -master.electionTimeout=500ms \
        -master.volumeSizeLimitMB=256 -volume.max=30 -volume.minFreeSpace=0
    eventually s3 ''
}

kvctl() { "$RAFTKV_BIN_DIR/kvctl" --endpoints "${peer_address[node1]}" --timeout 60s "$@"; }

# start_archiver NAME [FLAG...]
start_archiver() {
    start "$1" "$RAFTKV_BIN_DIR/kvctl" --endpoints "${peer_address[node1]}" archive run "$url" --interval 100ms "${@:2}"
}

revision() { gateway node1 kv/range '{"key":"AA=="}' | grep -oP '"revision":"\K\d+'; }
is_current() { [[ $(kvctl archive status "$url") == *"to "*"(revision $(revision))"* ]]; }
has_logged() { grep -q "$2" "$work/$1.log"; }
files() { s3 "backups?list-type=2&prefix=of%2Fraftkv%2F$1" | grep -oP '<Key>\K[^<]*'; }
is_deleted() { [[ $(files full) == ?* && $(files full) != *"$1"* ]]; }

# extract_is_exact [PREFIX [FLAG...]]
extract_is_exact() {
    eventually is_current
    prints '*extracted*' kvctl archive extract "$url" "$work/extract" --prefix "${1:-}" "${@:2}"
    prints '*exported*' kvctl export "$work/export" --prefix "${1:-}"
    cmp "$work/extract" "$work/export" || fail "the extract differs from the cluster"
}

a_full_backup_is_uploaded_in_parts() {
    # 18 MB that cannot be compressed, which is more than one part.
    for number in $(seq 9); do
        head -c 2000000 /dev/urandom | prints 'revision*' kvctl set "large/$number" -
    done
    start_archiver first
    eventually has_logged first 'full backup of revision'
    [[ $(s3 "backups/$(files full)" --head) == *[Ee][Tt]ag:*-2\"* ]] || fail "the full backup does not have two parts"
    prints '*extracted 9 keys*' kvctl archive extract "$url" "$work/state"
    prints '*only member*' "$RAFTKV_BIN_DIR/server" restore "$work/state" --id restored --data-dir "$work/restored"
    extract_is_exact large/9
    prints 'deleted*' kvctl delete --prefix large/
}

a_listing_has_several_pages() {
    # These 1000 files fill the first page, and sort between the first two files of changes.
    echo other >"$work/other"
    s3 'backups/of/raftkv/changes/000000000001.[1-1000]' --upload-file "$work/other" --no-progress-meter \
        --header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' --parallel --parallel-max 8 >/dev/null
    prints '*<IsTruncated>true*' s3 'backups?list-type=2&prefix=of%2Fraftkv%2Fchanges'
    prints 'revision*' kvctl set paged 1
    extract_is_exact
}

an_outage_and_a_kill_leave_no_gap() {
    stop s3
    prints 'revision*' kvctl set during-outage 1
    eventually has_logged first 'keeps trying'
    start_s3
    eventually has_logged first 'up to date again'
    stop first
    prints 'revision*' kvctl set after-kill 1
    start_archiver second
    extract_is_exact
    prints '*put*during-outage*' kvctl archive log "$url" --prefix during
    [[ $(kvctl archive verify "$url") != *gap* ]] || fail "the archive has a gap"
}

one_of_two_archivers_writes_and_old_files_are_deleted() {
    local oldest
    oldest=$(files full)
    start_archiver third --full-every 500ms --keep 1ms --force
    # The one that is late with the next file gives way.
    eventually grep -q 'another archiver' "$work"/{second,third}.log
    stop second
    eventually is_deleted "$oldest"
    prints 'revision*' kvctl set last 1
    eventually is_current
    stop third TERM
    extract_is_exact
    prints '*restorable*' kvctl archive verify "$url"
}

a_lost_file_of_changes_is_repaired() {
    start_archiver fourth
    eventually has_logged fourth 'archiving the changes'
    local lost
    lost=$(files full | tail -n 1)
    s3 "backups/${lost/full/changes}" --request DELETE
    eventually has_logged fourth 'the archive has lost changes/'
    eventually has_logged fourth 'full backup of revision'
    prints 'revision*' kvctl set repaired 1
    extract_is_exact
    stop fourth TERM
}

checksums_are_accepted() {
    url=s3://backups/with/checksums
    AWS_CHECKSUM_ALGORITHM=sha256 start_archiver fifth
    eventually has_logged fifth 'full backup of revision'
    extract_is_exact
    stop fifth TERM
}

a_clear_archive_goes_on_encrypted() {
    local key=client/tests/backup_keys/old.key
    start_archiver sixth --encrypt-to "$(grep -o 'age1.*' $key)"
    eventually has_logged sixth 'full backup of revision'
    prints 'revision*' kvctl set unreadable-key 1
    extract_is_exact '' --key-file $key
    stop sixth TERM
    prints '*"format":2*' s3 backups/with/checksums/archive.json
    prints '*clear*from*encrypted*from*' kvctl archive verify "$url" --key-file $key
    refuses --key-file kvctl archive extract "$url" "$work/extract"
    refuses 'never continued in clear' kvctl archive run "$url"
}

rclone() { HOME=$work AWS_EC2_METADATA_DISABLED=true "$rclone_program" "$@"; }
# put PATH CONTENT
put() { echo "$2" >"$work/body" && s3 "$1" --request PUT --upload-file "$work/body" --header 'x-amz-content-sha256: UNSIGNED-PAYLOAD'; }
is_later_than() { [ "$(date +%s)" -gt "$1" ]; }

the_manual_recovers_deleted_and_overwritten_files_with_object_lock() {
    local url=s3://locked/raftkv before commands name now
    local rule='<Rule><DefaultRetention><Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule>'
    s3 locked --request PUT --header 'x-amz-bucket-object-lock-enabled: true'
    put 'locked?object-lock=' "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>$rule</ObjectLockConfiguration>"
    start_archiver seventh
    eventually has_logged seventh 'full backup of revision'
    prints 'revision*' kvctl set locked 1
    eventually is_current
    stop seventh TERM
    # The times of versions are whole seconds.
    now=$(date +%s)
    before=$(date --utc --date "@$((now + 1))" +%FT%TZ)
    eventually is_later_than $((now + 1))
    for name in $(s3 'locked?list-type=2' | grep -oP '<Key>\K[^<]*'); do
        case $name in
        */full/*) put "locked/$name" overwritten ;;
        *) s3 "locked/$name" --request DELETE ;;
        esac
    done
    refuses 'nothing can be restored' kvctl archive verify "$url"
    commands=$(from_page docs/operations/backups.md 'Recovery with Object Lock' 1)
    (cd "$work" && before=$before prints '*restorable*extracted*' eval "${commands/backups/locked}")
    url=$work/recovered extract_is_exact
}

wrong_settings_are_named() {
    SSL_CERT_FILE=/dev/null SSL_CERT_DIR=/nonexistent refuses 'no archive' kvctl archive status s3://backups/elsewhere
    refuses NoSuchBucket kvctl archive status s3://missing/raftkv
    AWS_SECRET_ACCESS_KEY=wrong refuses 403 kvctl archive run "$url"
}

start_s3
start_cluster raftkv 1
eventually s3 backups --request PUT
check a_full_backup_is_uploaded_in_parts a_listing_has_several_pages an_outage_and_a_kill_leave_no_gap \
    one_of_two_archivers_writes_and_old_files_are_deleted a_lost_file_of_changes_is_repaired \
    checksums_are_accepted a_clear_archive_goes_on_encrypted \
    the_manual_recovers_deleted_and_overwritten_files_with_object_lock wrong_settings_are_named
