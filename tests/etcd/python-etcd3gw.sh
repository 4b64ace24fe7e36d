#!/usr/bin/env bash
# Runs the test suite of the Python package etcd3gw (JSON gateway).
source "$(dirname "$0")/lib/common.sh"

cached etcd3gw from_pypi etcd3gw==2.8.0 oslotest pytest
start_cluster
cd "$work" || exit
TOOZ_TEST_HTTP_URL=http://${address[node1]} TOOZ_TEST_ETCD_PORT=${address[node1]#*:} \
    python_with etcd3gw -m pytest -q --tb=short --disable-warnings --pyargs etcd3gw.tests.test_etcd3gw "$@" | tee report
if grep -q skipped report; then fail "the suite skipped tests, so it did not reach the cluster"; fi
