"""Sends the same random calls to etcd and raftkv and compares the results. Deletes all data in both."""

import argparse
import json
import sys
from collections import Counter, namedtuple
from contextlib import ExitStack, closing

from aetcd.rpc import rpc_pb2 as pb
from google.protobuf.text_format import MessageToString

import exclusions
from generator import Generator
from transport import EtcdGateway, Gateway, Grpc
from watches import Difference, Stream

EVERYTHING = {"key": b"\0", "range_end": b"\0"}
NAMES = ["etcd", "raftkv"]
Watch = namedtuple("Watch", "id request streams")


def describe(request):
    return f"{type(request).__name__} {{ {MessageToString(request, as_one_line=True):.1500} }}"


def revision(answer):
    return int(answer["header"]["revision"])


def differences(expected, actual, path=""):
    if isinstance(expected, dict) and isinstance(actual, dict):
        for name in sorted(expected.keys() | actual.keys()):
            yield from differences(expected.get(name), actual.get(name), f"{path}.{name}")
    elif isinstance(expected, list) and isinstance(actual, list) and len(expected) == len(actual):
        for index, pair in enumerate(zip(expected, actual)):
            yield from differences(*pair, f"{path}[{index}]")
    elif expected != actual:
        yield f"  {path}: etcd {json.dumps(expected):.600}, raftkv {json.dumps(actual):.600}"


def same(subject, answers):
    if lines := list(differences(*map(exclusions.comparable, answers))):
        raise Difference("\n".join([subject, *lines[:8]]))
    return answers[0]


class Run(ExitStack):
    """The calls of one seed. Even seeds use gRPC, odd seeds the gateway."""

    def __init__(self, seed, addresses, counts, verbose):
        super().__init__()
        self.generator, self.counts, self.verbose = Generator(seed), counts, verbose
        gateways = zip([EtcdGateway, Gateway], addresses)
        stores = [gateway(address, seed % 4 == 3) if seed % 2 else Grpc(address) for gateway, address in gateways]
        self.stores = [self.enter_context(closing(store)) for store in stores]
        self.shared_streams = None if seed % 2 else self.open_streams()
        self.watches = []

    def open_streams(self):
        return [Stream(name, self.enter_context(closing(store.watch_stream()))) for name, store in zip(NAMES, self.stores)]

    def reset(self):
        """Empties both stores and brings them to the same revision, so that revisions need no mapping."""
        revisions = []
        for store in self.stores:
            for lease in store.call(pb.LeaseLeasesRequest()).get("leases", []):
                store.call(pb.LeaseRevokeRequest(ID=int(lease["ID"])))
            revisions.append(revision(store.call(pb.DeleteRangeRequest(**EVERYTHING))))
        for store in self.stores:
            while revision(store.call(pb.PutRequest(key=b"filler"))) < max(*revisions, 10) + 1:
                pass
        self.call(pb.DeleteRangeRequest(**EVERYTHING))
        self.compact(pb.CompactionRequest(revision=self.generator.revision))

    def excluded(self, rule):
        if rule:
            self.counts[f"excluded: {rule}"] += 1
        return rule is not None

    def record(self, request, answer):
        self.counts[f"{type(request).__name__}: {answer.get('error') or answer.get('cancel_reason', 'ok')}"] += 1
        if self.verbose:
            print(describe(request), "->", json.dumps(answer))

    def call(self, request):
        etcd, raftkv = self.stores
        answer = raftkv.call(request)
        if not self.excluded(exclusions.refusal(request, answer, etcd)):
            answers = [etcd.call(request), answer]
            if exclusions.choice_among_several_faults(request, answers, etcd):
                self.excluded("choice_among_several_faults")
            else:
                self.record(request, same(describe(request), answers))
        if not isinstance(request, pb.RangeRequest):
            # This linearizable read also makes a follower current for the next serializable read.
            states = [store.call(pb.RangeRequest(**EVERYTHING)) for store in self.stores]
            self.generator.revision = revision(same(f"the keys after {describe(request)}", states))
        return answer

    def compact(self, request):
        # A compaction would cancel a lagging watch, depending on timing.
        self.compare_events(self.watches)
        if "error" not in self.call(request):
            self.generator.compacted = request.revision

    def ask(self, streams, field, request):
        for stream in streams:
            stream.transport.send(pb.WatchRequest(**{field: request}))
        answer = same(describe(request), [stream.next_notice() for stream in streams])
        self.record(request, answer)
        return answer

    def create_watch(self, request):
        streams = self.shared_streams or self.open_streams()
        answer = self.ask(streams, "create_request", request)
        if answer.get("canceled"):
            return
        watch = int(answer.get("watch_id", 0))
        if 0 < request.start_revision < self.generator.compacted:
            same(f"the end of {describe(request)}", [stream.next_notice() for stream in streams])
            self.counts["watches from a compacted revision"] += 1
            if self.shared_streams:
                exclusions.free_id_of_compacted_watch(streams[0], watch)
        else:
            self.watches.append(Watch(watch, request, streams))

    def cancel_watch(self, request):
        if watch := next((watch for watch in self.watches if watch.id == request.watch_id), None):
            self.compare_events([watch])
            self.watches.remove(watch)
            if self.shared_streams:
                self.ask(watch.streams, "cancel_request", request)

    def request_progress(self, request):
        if self.shared_streams and self.watches:
            self.compare_events(self.watches)
            self.ask(self.shared_streams, "progress_request", request)

    def compare_events(self, watches):
        """Causes a last event in each watch, and compares all events up to it. No step depends on a delay."""
        for watch in watches:
            key, filters = watch.request.key or b"\0", watch.request.filters
            while (last := revision(self.call(pb.PutRequest(key=key)))) < watch.request.start_revision:
                pass
            if watch.request.NOPUT in filters or key not in self.generator.keys:
                deleted = revision(self.call(pb.DeleteRangeRequest(key=key)))
                if watch.request.NODELETE not in filters:
                    last = deleted
            events = [stream.take_events(watch.id, last if len(filters) < 2 else 0) for stream in watch.streams]
            self.counts["events"] += len(same(f"the events of {describe(watch.request)}", events))

    def run(self, steps):
        handlers = {
            pb.CompactionRequest: self.compact,
            pb.WatchCreateRequest: self.create_watch,
            pb.WatchCancelRequest: self.cancel_watch,
            pb.WatchProgressRequest: self.request_progress,
        }
        self.reset()
        for _ in range(steps):
            request = self.generator.request()
            if not self.excluded(exclusions.defect_of_etcd(request)):
                handlers.get(type(request), self.call)(request)
        self.compare_events(self.watches)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--reference", required=True, help="address of etcd")
    parser.add_argument("--endpoints", required=True, help="addresses of raftkv; the seeds use them in turn")
    parser.add_argument("--first-seed", type=int, default=0)
    parser.add_argument("--seeds", type=int, default=12)
    parser.add_argument("--steps", type=int, default=150, help="random requests per seed")
    parser.add_argument("--verbose", action="store_true", help="print every call")
    options = parser.parse_args()

    endpoints, counts, failures = options.endpoints.split(","), Counter(), 0
    for seed in range(options.first_seed, options.first_seed + options.seeds):
        with Run(seed, [options.reference, endpoints[seed % len(endpoints)]], counts, options.verbose) as run:
            try:
                run.run(options.steps)
            except Difference as difference:
                failures += 1
                state = f"revision {run.generator.revision}, compacted {run.generator.compacted}"
                print(f"FAILED  seed {seed} ({state}): {difference}", flush=True)
    for name, count in sorted(counts.items()):
        print(f"{count:7} {name}")
    if failures:
        sys.exit(f"{failures} of {options.seeds} seeds differ. Repeat one with --seeds 1 --verbose --first-seed N")
    print(f"ok      {options.seeds} seeds without a difference")


main()
