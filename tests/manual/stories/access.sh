# shellcheck shell=bash disable=SC2034,SC2154
# Users and tokens. Sourced by tests/manual/run.
stories[access]='users_and_tokens'

users_and_tokens() {
    page=docs/operations/users.md
    KVCTL_PASSWORD=secret follow 'Users, roles and tokens' <<<secret
    follow Tokens
    refuses token kvctl --token-file alice.token get team/colour
}
