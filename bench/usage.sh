# shellcheck shell=bash disable=SC2154
# Measures what the processes in `nodes` use, and prints medians. Must be sourced after tests/etcd/lib/common.sh.

# Prints the microseconds of CPU, the number of times that a thread was scheduled, and the bytes written so far. A thread
# that has ended no longer counts, but both stores keep theirs.
usage() {
    local node
    for node in "${nodes[@]}"; do cat "/proc/${pid[$node]}"/task/*/schedstat "/proc/${pid[$node]}/io"; done |
        awk 'NF == 3 { cpu += $1 / 1000; wakeups += $3 } $1 == "write_bytes:" { bytes += $2 }
             END { printf "%.0f %.0f %.0f\n", cpu, wakeups, bytes }'
}

# Prints the bytes of memory, without mapped files.
memory() {
    local node
    for node in "${nodes[@]}"; do cat "/proc/${pid[$node]}/status"; done | awk '$1 == "RssAnon:" { sum += $2 } END { print sum * 1024 }'
}

# stop_nodes: ends the nodes, and deletes their data.
stop_nodes() {
    local node
    for node in "${nodes[@]}"; do
        stop "$node"
        rm -rf "${work:?}/$node" "$work/$node.log"
    done
}

# record ROW STORE AMOUNT DIVISOR: notes the figure of one round.
record() { printf '%s\t%s\t%s\t%s\n' "$@" >>"$work/figures"; }

# print_table STORE...: prints the medians, and the ratio of the first store to each other one.
print_table() {
    python3 - "$work/figures" "$@" <<'END'
import collections, statistics, sys

rounds = collections.defaultdict(lambda: collections.defaultdict(list))
for line in open(sys.argv[1]):
    row, store, amount, divisor = line.rstrip("\n").split("\t")
    rounds[row][store].append(float(amount) / float(divisor))
first, *others = sys.argv[2:]
shown = lambda value: "" if value is None else f"{value:,.0f}" if value >= 10 else f"{value:.2g}"
print("| |", first, *(f"| {store} | ratio" for store in others), "|\n|---|---|" + "---|---|" * len(others))
for row, stores in rounds.items():
    median = {store: statistics.median(values) for store, values in stores.items()}
    cells = [median[first]]
    for store in others:
        cells += [median.get(store), median[first] / median[store] if median.get(store) else None]
    print("|", row, *(f"| {shown(cell)}" for cell in cells), "|")
END
}
