#!/usr/bin/env bash
# Tests three nodes with the unchanged files of deploy/ for nginx, HAProxy and Caddy, and one node with the default
# settings of nginx, HAProxy and Varnish.
#
# Usage, as root:  apt-get install nginx haproxy caddy varnish gcc curl iproute2 && tests/deployment/proxies.sh
source "$(dirname "$0")/common.sh"
need "$binaries/server" nginx haproxy caddy varnishd curl
enter_private_network
make_work_directory
url=http://127.0.0.1

# run_nginx [CONTENT OF THE HTTP BLOCK]
run_nginx() {
    cat >"$work/nginx.conf" <<END
pid nginx.pid;
daemon off;
events {}
http {
    access_log off;
    $(for kind in client_body proxy fastcgi uwsgi scgi; do echo "${kind}_temp_path $kind;"; done)
    ${1:-include $repository/deploy/nginx.conf;}
}
END
    exec nginx -e stderr -p "$work" -c "$work/nginx.conf"
}
run_haproxy() { exec haproxy -f "$repository/deploy/haproxy.cfg"; }
run_caddy() { HOME="$work" exec caddy run --config "$repository/deploy/Caddyfile"; }
run_default_nginx() { run_nginx 'server { location / { proxy_pass http://10.0.0.1:8080; } }'; }
run_default_varnish() { exec varnishd -F -a :80 -b 10.0.0.1:8080 -n "$work/varnish" -s malloc,16m; }
# The default health check is `OPTIONS /`.
run_default_haproxy() {
    sed 's| GET /readyz||; /redispatch/d; /node[23]/d' "$repository/deploy/haproxy.cfg" >"$work/haproxy.cfg"
    exec haproxy -f "$work/haproxy.cfg"
}

# Each answer must show the last write, even if a cache has stored an older one.
writes_and_reads() {
    local value path
    for value in one two three; do
        prints revision curl -sf "$url/set" -d "{\"key\":\"key\",\"value\":\"$value\"}" || return
        for path in {'get?key=key',v1/kv/key,'v1/kv?prefix=key'}{,}; do
            prints "$value" curl -sf "$url/$path" || return
        done
    done
    prints deleted curl -sf -X DELETE "$url/delete?key=key" &&
        prints key_not_found curl -s "$url/get?key=key" &&
        prints revision curl -sf -T - "$url/v1/kv/key" <<<again &&
        prints again curl -sf "$url/get?key=key"
}

watch_delivers() {
    curl -sN "$url/v1/watch?key=$proxy" >"$work/watch-$proxy" &
    eventually grep -q progress "$work/watch-$proxy" &&
        curl -sf -T - "$url/v1/kv/$proxy" <<<seen >/dev/null &&
        eventually grep -q seen "$work/watch-$proxy" && kill $!
}

largest_value_passes() {
    head -c 2M /dev/urandom >"$work/value"
    curl -sf -T "$work/value" "$url/v1/kv/large" >/dev/null && curl -sf "$url/v1/kv/large" | cmp - "$work/value"
}

write_from_page() { curl -s -H "Origin: $url" "$url/set" -d '{"key":"page","value":"1"}'; }

read_by_name() { curl -s -H "Host: $1" "$url/get?key=key"; }

# The client has the address 127.0.0.7, and claims another one.
limit_follows_client() {
    "$binaries/kvctl" --endpoints 10.0.0.1:7001 limit set --address 127.0.0.7 --rate 0 >/dev/null &&
        eventually prints overloaded curl -s --interface 127.0.0.7 -H 'X-Forwarded-For: 192.0.2.1' "$url/get?key=key" &&
        prints again curl -s --interface 127.0.0.8 -H 'X-Forwarded-For: 127.0.0.7' "$url/get?key=key"
}

# In this network, a connection to a node comes from the address of that node.
export RAFTKV_TRUSTED_PROXIES=10.0.0.0/24 RAFTKV_ALLOWED_HOSTS=kv.example.com
for k in 1 2 3; do start_node $k; done
for proxy in nginx haproxy caddy default_{nginx,haproxy,varnish}; do
    eventually all_nodes_are_ready
    start proxy "run_$proxy"
    check "$proxy: starts" eventually curl -sf "$url/readyz"
    check "$proxy: every read shows the last write" writes_and_reads
    check "$proxy: a failed condition returns 412" \
        prints 412 curl -s -o /dev/null -w '%{http_code}' -H 'If-None-Match: *' -T - "$url/v1/kv/key" <<<x
    check "$proxy: an open watch delivers" watch_delivers
    if [[ $proxy == default_nginx ]]; then
        check "$proxy: a write from a page names the missing setting" prints "proxy_set_header Host" write_from_page
    else
        check "$proxy: a page of the same origin can write" prints revision write_from_page
        check "$proxy: the largest value passes" largest_value_passes
        check "$proxy: a listed name is served" prints again read_by_name kv.example.com
        check "$proxy: another name is refused" prints allowed-hosts read_by_name evil.example
    fi
    if [[ $proxy != default_* ]]; then
        stop node3 TERM
        check "$proxy: no request fails after a node has stopped" writes_and_reads
        start_node 3
        eventually all_nodes_are_ready
        check "$proxy: a limit applies to the real address of a client" limit_follows_client
    fi
    stop proxy TERM
done
