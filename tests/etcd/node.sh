#!/usr/bin/env bash
# Tests the npm package etcd3. Needs Node.js 20.14 or later.
source "$(dirname "$0")/lib/common.sh"

command -v npm >/dev/null || skip "Node.js and npm are missing"
cached node npm install --silent --prefix . --ignore-scripts --no-audit --no-fund etcd3@1.1.2
start_cluster
ENDPOINTS=$endpoints NODE_PATH=$cache/node/node_modules \
    timeout 120 node --test-force-exit --test-reporter spec "$here/node/client.test.js"
