# shellcheck shell=bash disable=SC2154
# Installs etcd's clients for Python and Node.js. Must be sourced after tests/etcd/lib/common.sh.
cached sick-node-python from_pypi etcd3gw==2.8.0 etcd3==0.12.0 protobuf==3.20.3 'patroni[etcd3]==4.1.5' psycopg2-binary
cached node npm install --silent --prefix . --ignore-scripts --no-audit --no-fund etcd3@1.1.2
export PYTHON_PACKAGES=$cache/sick-node-python NODE_PACKAGES=$cache/node/node_modules
