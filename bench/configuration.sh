#!/usr/bin/env bash
# Measures `kvctl sync` and `kvctl watch --into` at one node, beside the work that they cannot avoid.
source "$(dirname "$0")/../tests/etcd/lib/common.sh"
profile=packaged
start_cluster raftkv 1
export KVCTL_ENDPOINTS=${peer_address[node1]} PATH=$RAFTKV_BIN_DIR:$PATH
cd "$work"
python3 - <<'END'
import os, pathlib, resource, statistics, subprocess, time
from typing import Callable

ROUNDS = 9


def run(command: str) -> None:
    subprocess.run(command, shell=True, check=True, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


def cpu_of_ended() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def measure(name: str, work: Callable[[], None], cpu: Callable[[], float] = cpu_of_ended) -> None:
    rounds = []
    for _ in range(ROUNDS):
        start = time.monotonic(), cpu()
        work()
        rounds.append((time.monotonic() - start[0], cpu() - start[1]))
    wall, used = (1000 * statistics.median(column) for column in zip(*rounds))
    print(f"| {name} | {wall:.0f} | {used:.0f} |", flush=True)


def fill(count: int) -> None:
    for number in range(count):
        file = pathlib.Path(f"files-{count}/{number // 100}/{number}")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(f"{number:0100}")
    run(f"kvctl sync files-{count} --prefix {count}/ --apply")


def measure_watch(count: int) -> None:
    """The time runs from the start of `kvctl set` to the output of the command. The CPU time is that of the watch."""
    line = ["kvctl", "watch", "--prefix", f"{count}/", "--into", f"into-{count}", "--", "echo"]
    with subprocess.Popen(line, stdout=subprocess.PIPE) as watch:

        def wait() -> None:
            assert watch.stdout and watch.stdout.readline()

        def change() -> None:
            run(f"kvctl set {count}/0/0 {os.urandom(50).hex()}")
            wait()

        def cpu() -> float:
            threads = pathlib.Path(f"/proc/{watch.pid}/task").glob("*/schedstat")
            return sum(int(thread.read_text().split()[0]) for thread in threads) / 1e9

        try:
            wait()
            # From the second change on, each also removes an old state.
            change()
            measure(f"one change among {count:,} keys reaches the directory", change, cpu)
        finally:
            watch.terminate()


fill(100)
fill(10_000)
print("| | ms | ms of CPU |\n|---|---|---|")
measure("`sync` of 10,000 files without changes", lambda: run("kvctl sync files-10000 --prefix 10000/ --apply"))
measure("`export`, and `cat` of the files", lambda: run("kvctl export --prefix 10000/ && cat files-10000/*/*"))
measure_watch(100)
measure_watch(10_000)
measure("`cp -al` and `rm -r` of that directory", lambda: run("cp -al into-10000/..data/ copy && rm -r copy"))
END
