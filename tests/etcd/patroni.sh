#!/usr/bin/env bash
# Runs Patroni with two PostgreSQL nodes: replaces etcd as the manual says, kills the primary, then the leader of the
# store, then switches back.
# PostgreSQL refuses to run as root. Root therefore runs Patroni as `nobody`, from a copy in a temporary directory.
WORK_PARENT=${TMPDIR:-/tmp}
source "$(dirname "$0")/lib/common.sh"

# The shortest lease that Patroni accepts, in seconds.
ttl=20
patience=120
PIP_PYTHON=/usr/bin/python3 cached patroni from_pypi 'patroni[etcd3]==4.1.5' psycopg2-binary
cached postgresql from_debian postgresql-15 postgresql-client-15 libpq5 libxml2 libicu72
cp -r "$cache/patroni" "$cache/postgresql" "$work"
postgresql=$work/postgresql/usr/lib/postgresql/15/bin
as_user=(env -C "$work" PYTHONPATH="$work/patroni" LD_LIBRARY_PATH="$(echo "$work"/postgresql/usr/lib/*-linux-gnu)")
if [ "$EUID" -eq 0 ]; then
    chown nobody "$work"
    as_user+=(HOME="$work" setpriv --reuid nobody --regid nogroup --clear-groups)
fi

declare -A sql_port api_port
configure() {
    free_port "sql_port[$1]"
    free_port "api_port[$1]"
    cat >"$work/$1.yml" <<END
scope: test
name: $1
etcd3: {hosts: "$endpoints"}
restapi: {listen: "127.0.0.1:${api_port[$1]}", connect_address: "127.0.0.1:${api_port[$1]}"}
watchdog: {mode: "off"}
bootstrap:
  dcs: {ttl: $ttl, loop_wait: 2, retry_timeout: 9, postgresql: {use_pg_rewind: true}}
  initdb: [no-sync, data-checksums, {locale: C}]
postgresql:
  listen: 127.0.0.1:${sql_port[$1]}
  connect_address: 127.0.0.1:${sql_port[$1]}
  bin_dir: $postgresql
  data_dir: $work/$1
  pgpass: $work/$1.pgpass
  authentication: {superuser: {username: postgres}, replication: {username: replicator}}
  parameters: {unix_socket_directories: "$work", jit: "off"}
  basebackup: {checkpoint: fast}
END
}

start_patroni() { start "$1" "${as_user[@]}" /usr/bin/python3 -m patroni "$1.yml"; }
patronictl() { "${as_user[@]}" /usr/bin/python3 patroni/bin/patronictl -c first.yml "$@"; }
sql() { "${as_user[@]}" "$postgresql/psql" -XqAt -h 127.0.0.1 -p "${sql_port[$1]}" -U postgres -c "$2"; }
has_role() { curl -sSf --max-time 5 "http://127.0.0.1:${api_port[$1]}/$2"; }

crash() {
    if [ -n "${pid[$1]:-}" ]; then stop "$1"; fi
    "${as_user[@]}" "$postgresql/pg_ctl" --silent -D "$work/$1" stop --mode immediate
}
before_exit() { crash first; crash second; }

# replicates PRIMARY REPLICA ROW
replicates() {
    eventually has_role "$1" primary
    eventually has_role "$2" replica
    sql "$1" "insert into rows values ($3)"
    eventually prints "$3" sql "$2" 'select count(*) from rows'
}

two_nodes_replicate() {
    start_patroni first
    eventually sql first 'create table rows (number int)'
    start_patroni second
    replicates first second 1
}

raftkv_replaces_etcd_without_a_failover() {
    local node identity='select pg_postmaster_start_time(), left(pg_walfile_name(pg_current_wal_lsn()), 8)' before
    need_raftkv
    mkdir "$work/bin" && ln -s "$(realpath "$RAFTKV_BIN_DIR/server")" "$work/bin/etcd"
    before=$(sql first "$identity")
    prints '*Success*' eval "$(from_page docs/etcd/moving.md Patroni 1)"
    for node in "${nodes[@]}"; do stop "$node" TERM; done
    sleep $((ttl + 5))
    [ "$store" = etcd ] || etcd_bin=$work/bin
    for node in "${nodes[@]}"; do start_node "$node"; done
    eventually "$etcdctl" --endpoints "$endpoints" endpoint health --cluster
    prints '*Success*' eval "$(from_page docs/etcd/moving.md Patroni 2)"
    keeps_its_role first
    replicates first second 2
    prints "$before" sql first "$identity"
}

# keeps_its_role PRIMARY: observes it for longer than its lease lasts.
keeps_its_role() {
    local end=$((SECONDS + ttl + 10))
    while [ "$SECONDS" -lt "$end" ]; do
        has_role "$1" primary >/dev/null || fail "the primary lost its role"
        sleep 1
    done
}

the_replica_replaces_a_killed_primary() {
    local begin=$SECONDS
    crash first
    eventually has_role second primary
    echo "        fail-over after $((SECONDS - begin)) s, with a lease of $ttl s"
    start_patroni first
    replicates second first 3
}

the_primary_survives_the_leader_of_the_store() {
    stop "$(leader)"
    keeps_its_role second
    replicates second first 4
}

a_switchover_works_with_the_remaining_nodes() {
    prints '*Successfully switched over*' patronictl switchover --leader second --candidate first --force
    replicates first second 5
}

start_cluster etcd
etcdctl=$etcd_bin/etcdctl
configure first
configure second
check two_nodes_replicate raftkv_replaces_etcd_without_a_failover the_replica_replaces_a_killed_primary \
    the_primary_survives_the_leader_of_the_store a_switchover_works_with_the_remaining_nodes
