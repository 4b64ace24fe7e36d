# shellcheck shell=bash disable=SC2034,SC2154
# Rate limits, size limits and quotas. Sourced by tests/manual/run.
stories[overload]='a_limited_client'
pages+=(docs/operations/overload.md)

# `kvctl top` counts the refused calls of the user as FAILED.
calls_fail() { kvctl top --once | grep -E '^[0-9]+ +[1-9][0-9]* .* app$'; }

a_limited_client() {
    page=docs/operations/overload.md
    start client curl -sS --cacert certificates/ca.pem -H "Authorization: Bearer $(<app.token)" --rate 50/s \
        'https://node1:8080/v1/kv?prefix=app/[1-9999]'
    eventually follow 'Find the heaviest clients' 1
    follow 'Limit a client'
    follow 'Limit the size of a prefix'

    for _ in 1 2; do succeeds kvctl --token-file app.token lease grant 1h; done
    follow 'Block a client' 1
    eventually follow 'Block a client' 2
    eventually calls_fail
    stop client
    follow 'Free the leases and sessions of a user'
    [[ $(kvctl quota list) != *app* ]] || fail "the user still has leases"
    eventually prints blue kvctl --token-file app.token get app/colour
}
