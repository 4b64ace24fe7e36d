# shellcheck shell=bash disable=SC2034,SC2154
# Configuration from git, for two teams. Sourced by tests/manual/run.
stories[configuration]='a_role_for_each_team plan_and_apply reload_and_roll_back'
pages+=(docs/applications/configuration.md)

a_role_for_each_team() {
    page=docs/applications/configuration.md
    follow 'Give each team a role and a limit'
    succeeds kvctl user passwd pay-ci <<<'a later password'
    sha256sum ./*.token >tokens.sha256
    follow 'Give each team a role and a limit'
    succeeds sha256sum --check tokens.sha256
    KVCTL_PASSWORD='a later password' prints '*pay-ci*' kvctl --user pay-ci whoami
    refuses 'may not' kvctl --token-file shop-ci.token get pay/pool/min
    refuses 'may not' kvctl --token-file pay-app.token set pay/pool/min 0
    prints '*pay/*1000*shop/*1000*pay/*size 100.0 MiB*shop/*size 100.0 MiB*' kvctl limit list
}

plan_and_apply() {
    export HOME=$PWD GIT_{AUTHOR,COMMITTER}_NAME=test GIT_{AUTHOR,COMMITTER}_EMAIL=test@localhost
    follow 'Keep the files in a repository'
    follow 'Plan and apply in CI'
    follow 'Detect drift'
}

# Stands in for the team's process, and prints the settings that it finds at each reload.
pool() {
    trap 'echo "$(<pay-config/pool/min)-$(<pay-config/pool/max)"' HUP
    echo "$BASHPID" >pay.pid
    while :; do sleep 0.05; done
}

has_loaded() { eventually prints "$1" cat "$work/pool.log"; }

reload_and_roll_back() {
    follow 'Reload a process'
    prints 400 cat pay-config/pool/max
    start pool pool
    eventually test -s pay.pid
    start watch follow_in_place 'Follow the changes'
    has_loaded '1-400'
    follow 'Deploy a change'
    has_loaded '1-400 8-16'
    follow 'Roll back'
    has_loaded '1-400 8-16 1-4'

    follow 'Put a prefix back from a backup' 1
    succeeds kvctl txn <<<$'put pay/pool/max 0\nput pay/added 1\nput shop/open yes'
    has_loaded '1-400 8-16 1-4 1-0'
    follow 'Put a prefix back from a backup' 2
    has_loaded '1-400 8-16 1-4 1-0 1-4'
    prints pool ls pay-config
    prints yes kvctl get shop/open
}
