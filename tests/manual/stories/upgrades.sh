# shellcheck shell=bash disable=SC2034,SC2154
# Restarts, settings and upgrades. Sourced by tests/manual/run.
# Both packages stand for the build under test, so this story checks the steps, and not that two releases work together.
stories[upgrades]='restarts_and_settings an_upgrade_and_the_way_back'
pages+=(docs/operations/running.md docs/operations/upgrades.md)

process_of() { cat "/run/machines/$1/"raftkv*.pid; }

# restarts 'MACHINE...' COMMAND...: the command restarts the services of these machines, and they run afterwards.
restarts() {
    local name
    local -A before
    for name in $1; do before[$name]=$(process_of "$name"); done
    "${@:2}"
    for name in $1; do
        [ "$(process_of "$name")" != "${before[$name]}" ] || fail "$name has not restarted: ${*:2}"
        kill -0 "$(process_of "$name")"
    done
}

restarts_and_settings() {
    page=docs/operations/running.md
    follow 'Check the cluster'
    succeeds lead node2
    restarts node2 follow 'Restart a node'
    restarts 'node1 node2 node3' follow 'Change a setting'
}

an_upgrade_and_the_way_back() {
    local machines='node1 node2 node3 backup'
    page=docs/operations/upgrades.md
    echo new >raftkv-new.deb
    echo old >raftkv-old.deb
    restarts "$machines" follow 'Upgrade a cluster'
    prints 'new new new new' cat /run/machines/*/package
    prints 'intact*' kvctl archive verify before-upgrade.raftkv --key-file backup.key
    restarts "$machines" follow 'Go back to the previous release'
    prints 'old old old old' cat /run/machines/*/package
    follow 'Raise the cluster version'
    restarts "$machines" follow 'Upgrade from 0.7 or older'
    prints 'new new new new' cat /run/machines/*/package
    prints blue kvctl get app/colour
}
