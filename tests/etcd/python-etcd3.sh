#!/usr/bin/env bash
# Runs the test suite of the Python package etcd3 (gRPC). python/conftest.py lists the tests that are left out.
# Usage: tests/etcd/python-etcd3.sh [arguments of pytest]
source "$(dirname "$0")/lib/common.sh"

with_source() { from_pypi "$@" && pip download --no-deps "$1" && tar -xf etcd3-*.tar.gz; }

need_etcd
cached etcd3 with_source etcd3==0.12.0 protobuf==3.20.3 tenacity==6.3.1 pytest hypothesis mock
# The suite expects three members with this name.
start_cluster "$store" 3 pifpaf
cp -r "$cache/etcd3/etcd3-0.12.0/tests" "$here/python/conftest.py" "$work"
cd "$work" || exit
PATH=$etcd_bin:$PATH TEST_ETCD_VERSION=v3.5 PYTHON_ETCD_HTTP_URL=http://${address[pifpaf1]} \
    OTHER_NODES="${pid[pifpaf2]} ${pid[pifpaf3]}" python_with etcd3 -m pytest -q -rs --tb=short --disable-warnings "$@"
