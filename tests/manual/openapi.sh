# shellcheck shell=bash disable=SC2154
# Checks a running node against its /openapi.json. Must be sourced after tests/etcd/lib/common.sh, in a private network.

need_openapi_tools() {
    local pinned
    mapfile -t pinned < <(grep -v '^#' tests/manual/requirements.txt)
    cached openapi from_pypi --no-deps "${pinned[@]}"
}

a_generated_client() {
    # Its formatter is not needed.
    echo 'post_hooks: []' >generator.yml
    python_with openapi -m openapi_python_client generate --url "$1/openapi.json" --config generator.yml --meta none \
        --output-path raftkv_api --fail-on-warning >generator.log 2>&1 || fail "$(cat generator.log)"
    PYTHONPATH=$cache/openapi:$work python3 -S "$repository/tests/manual/generated_client.py" "$1"
}

# Every answer must have a described status, type and form. The server may refuse a request that the description permits,
# because that does not say which parameters exclude each other.
generated_requests() {
    local checks=not_a_server_error,status_code_conformance,content_type_conformance,response_schema_conformance
    # Streams have no end, `top` takes a second, and members and limits would change whether the node answers.
    python_with openapi "$cache/openapi/bin/schemathesis" run "$1/openapi.json" --checks "$checks" \
        --exclude-path-regex '^/v1/(watch|native|top|members/.*)$' \
        --exclude-name 'POST /v1/members' --exclude-name 'POST /v1/limits' --exclude-name 'POST /v1/size-limits' \
        --phases fuzzing --max-examples 10 --generation-deterministic --suppress-health-check all \
        --request-timeout 60 --no-color >schemathesis.log 2>&1 || fail "$(cat schemathesis.log)"
}

the_description_of_the_api() {
    start_server node1 --id node1 --http :8080 --request-timeout-ms 60000
    prints '*' "$RAFTKV_BIN_DIR/kvctl" status --wait 60s
    a_generated_client http://127.0.0.1:8080
    generated_requests http://127.0.0.1:8080
}
