#!/usr/bin/env bash
# Tests encrypted backups with the real `age` and `age-keygen`. The settings of tests/etcd/README.md apply.
source "$(dirname "$0")/../etcd/lib/common.sh"

cached age from_conda_forge 'age>=1.3' || skip "age is missing: install micromamba"
PATH=$cache/age/env/bin:$PATH

kvctl() { "$RAFTKV_BIN_DIR/kvctl" --endpoints "${peer_address[node1]}" --timeout 60s "$@"; }
restore() { "$RAFTKV_BIN_DIR/server" restore "$@" --id restored --data-dir "$(mktemp -d -p "$work")"; }

# exchange_with_age NAME [FLAG_OF_AGE_KEYGEN]
exchange_with_age() {
    local key=$work/$1.key other=$work/$1.other file=$work/$1.raftkv
    age-keygen "${@:2}" -o "$key" 2>/dev/null && age-keygen "${@:2}" -o "$other" 2>/dev/null
    prints '*a backup of*' kvctl backup "$file" --encrypt-to "$(age-keygen -y "$key")" --encrypt-to "$(age-keygen -y "$other")"
    age --decrypt --identity "$other" --output "$file.clear" "$file"
    prints 'intact: 1 key *' kvctl archive verify "$file.clear"
    age --recipient "$(age-keygen -y "$key")" --output "$file.age" "$file.clear"
    # Two keys with their comments, and the line ends of Windows.
    sed 's/$/\r/' "$other" "$key" >"$key.both"
    prints 'intact: 1 key *' kvctl archive verify "$file.age" --key-file "$key.both"
    prints '*only member*' restore - --key-file "$key" <"$file.age"
    refuses 'another key' restore "$file.age" --key-file "$other"
}

default_keys_work_in_both_directions() { exchange_with_age default; }
post_quantum_keys_work_in_both_directions() { exchange_with_age post-quantum -pq; }

other_forms_of_age_are_named() {
    age --armor --recipient "$(age-keygen -y "$work/default.key")" --output "$work/text" "$work/default.raftkv.clear"
    refuses 'age --decrypt' restore "$work/text" --key-file "$work/default.key"
    refuses 'only one kind' kvctl backup - --encrypt-to "$(age-keygen -y "$work/default.key")" \
        --encrypt-to "$(age-keygen -y "$work/post-quantum.key")"
}

start_cluster raftkv 1
prints 'revision*' kvctl set key value
check default_keys_work_in_both_directions post_quantum_keys_work_in_both_directions other_forms_of_age_are_named
