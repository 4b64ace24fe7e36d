#!/usr/bin/env bash
# Two RabbitMQ nodes find each other through the store, with the plugin rabbitmq_peer_discovery_etcd.
source "$(dirname "$0")/lib/common.sh"

patience=180
cached rabbitmq from_debian rabbitmq-server libsctp1 \
    erlang-{base,asn1,crypto,eldap,inets,mnesia,os-mon,public-key,runtime-tools,ssl,syntax-tools,tools,xmerl}
start_cluster
free_port mapper
libraries=$(echo "$cache"/rabbitmq/usr/lib/*-linux-gnu)
erlang=$cache/rabbitmq/usr/lib/erlang
# Debian's start script knows only the place of an installed package.
mkdir "$work/bin" && sed "s|ROOTDIR=/usr/lib/erlang|ROOTDIR=$erlang|" "$erlang/bin/erl" >"$work/bin/erl" && chmod +x "$work/bin/erl"
export ERL_EPMD_PORT=$mapper ERL_EPMD_ADDRESS=127.0.0.1 LD_LIBRARY_PATH=$libraries
export PATH=$work/bin:$PATH RABBITMQ_ENABLED_PLUGINS_FILE=$work/plugins RABBITMQ_CONFIG_FILE=$work/rabbitmq.conf
echo '[rabbitmq_peer_discovery_etcd].' >"$work/plugins"
cat >"$work/rabbitmq.conf" <<END
cluster_formation.peer_discovery_backend = etcd
cluster_formation.etcd.endpoints.1 = ${address[node1]}
distribution.listener.interface = 127.0.0.1
listeners.tcp = none
END
start mapper "$erlang"/erts-*/bin/epmd
# The script of the server passes this signal on.
before_exit() { for broker in first second; do [ -z "${pid[$broker]:-}" ] || stop "$broker" TERM; done; }

for broker in first second; do
    free_port port
    start "$broker" env HOME="$work" RABBITMQ_NODENAME="$broker@localhost" RABBITMQ_DIST_PORT="$port" RABBITMQ_LOGS=- \
        RABBITMQ_{MNESIA,LOG}_BASE="$work/$broker" "$cache"/rabbitmq/usr/lib/rabbitmq/lib/rabbitmq_server-*/sbin/rabbitmq-server
    eventually grep 'Server startup complete' "$work/$broker.log"
done
eventually grep 'rabbit on node second@localhost up' "$work/first.log"
echo "ok      the second node has joined the first"
