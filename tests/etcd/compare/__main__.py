"""Sends the same random calls to etcd and raftkv and compares the results. Deletes all data in both."""

import argparse
import json
import sys
from collections import Counter, namedtuple
from contextlib import ExitStack, closing
from functools import partial

from aetcd.rpc import rpc_pb2 as pb
from google.protobuf.text_format import MessageToString

import exclusions
from generator import Generator
from transport import EtcdGateway, Gateway, Grpc
from users import ANONYMOUS, CHANGES, OBSERVER_LOGIN, OBSERVER_RIGHTS, Users
from watches import Difference, Stream

EVERYTHING = {"key": b"\0", "range_end": b"\0"}
NAMES, ETCD, RAFTKV = ["etcd", "raftkv"], 0, 1
REQUESTS = "random requests"
Watch = namedtuple("Watch", "id request caller streams")
# The run fails if it excludes this share of its random requests. Shorter runs vary too much for a verdict.
EXCLUDED_SHARE, ENOUGH_REQUESTS = 0.01, 1500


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


def remove_users(store):
    """Turns authentication off, and deletes all users and roles. Returns the revision of authentication."""
    store.call(pb.AuthDisableRequest(), store.call(OBSERVER_LOGIN, "").get("token"))
    for user in store.call(pb.AuthUserListRequest(), "").get("users", []):
        store.call(pb.AuthUserDeleteRequest(name=user), "")
    for role in store.call(pb.AuthRoleListRequest(), "").get("roles", []):
        store.call(pb.AuthRoleDeleteRequest(role=role), "")
    return int(store.call(pb.AuthStatusRequest(), "").get("authRevision", 0))


class Run(ExitStack):
    """The calls of one seed. Even seeds use gRPC, odd seeds the gateway. Of eight seeds, the last four have users."""

    def __init__(self, seed, addresses, counts, options):
        super().__init__()
        self.generator, self.counts, self.verbose = Generator(seed), counts, options.verbose
        self.is_old_reference = options.old_reference
        self.users, self.has_users = Users(self.generator), seed % 8 >= 4 and not self.is_old_reference
        gateways = zip([EtcdGateway, Gateway], addresses)
        stores = [gateway(address, seed % 4 == 3) if seed % 2 else Grpc(address) for gateway, address in gateways]
        self.stores = [self.enter_context(closing(store)) for store in stores]
        # With gRPC, all watches of a caller share one stream.
        self.shares_streams, self.shared_streams = seed % 2 == 0, {}
        self.open_streams = self.enter_context(ExitStack())
        self.watches = []

    def streams_of(self, caller):
        if caller not in self.shared_streams or not self.shares_streams:
            transports = [store.watch_stream(token) for store, token in zip(self.stores, caller.tokens)]
            transports = [self.open_streams.enter_context(closing(transport)) for transport in transports]
            self.shared_streams[caller] = list(map(Stream, NAMES, transports))
        return self.shared_streams[caller]

    def close_streams(self):
        self.compare_events(self.watches)
        self.open_streams.close()
        self.watches, self.shared_streams = [], {}

    def reset(self):
        """Empties both stores and brings them to the same revision, so that revisions need no mapping."""
        self.first_auth_revisions = [remove_users(store) for store in self.stores]
        revisions = []
        for store in self.stores:
            for lease in store.call(pb.LeaseLeasesRequest(), "").get("leases", []):
                store.call(pb.LeaseRevokeRequest(ID=int(lease["ID"])), "")
            revisions.append(revision(store.call(pb.DeleteRangeRequest(**EVERYTHING), "")))
        for store in self.stores:
            while revision(store.call(pb.PutRequest(key=b"filler"), "")) < max(*revisions, 10) + 1:
                pass
        self.call(pb.DeleteRangeRequest(**EVERYTHING))
        self.compact(pb.CompactionRequest(revision=self.generator.revision), ANONYMOUS)

    def excluded(self, rule):
        if rule:
            self.counts[f"excluded: {rule}"] += 1
        return rule is not None

    def rewritten(self, rule):
        """Counts a request whose whole answer is compared with that of etcd to an equivalent request."""
        if rule:
            self.counts[f"rewritten for etcd: {rule}"] += 1
        return rule is not None

    def record(self, request, caller, answer):
        self.counts[f"{type(request).__name__}: {answer.get('error') or answer.get('cancel_reason', 'ok')}"] += 1
        if self.verbose:
            print(f"{caller.name}:", describe(request), "->", json.dumps(answer))

    def send(self, index, request, caller=None):
        """Calls one store, by default as the observer."""
        answer = self.stores[index].call(request, (caller or self.users.observer).tokens[index])
        if isinstance(request, pb.AuthStatusRequest) and "header" in answer:
            answer["authRevision"] = int(answer.get("authRevision", 0)) - self.first_auth_revisions[index]
        return answer

    def compare(self, request, caller, answers):
        if exclusions.status_reserved_for_root(request, answers[ETCD]):
            self.rewritten("status_reserved_for_root")
            answers = [self.send(ETCD, request), answers[RAFTKV]]
        if self.users.is_enabled and caller != self.users.observer:
            if exclusions.drop_hidden_leases(request, answers[ETCD], answers[RAFTKV], partial(self.send, ETCD)):
                self.excluded("hidden_leases")
        differed = any(differences(*map(exclusions.comparable, answers)))
        if differed:
            rule, equivalent = exclusions.equivalent(request, answers[ETCD])
            if self.rewritten(rule):
                self.compare(equivalent, caller, [self.send(ETCD, equivalent, caller), answers[RAFTKV]])
                return
            if exclusions.invalid_request_with_an_invalid_token(answers, partial(self.send, ETCD, caller=caller)):
                self.excluded("invalid_request_with_an_invalid_token")
                return
            for answer in answers:
                exclusions.drop_keys_limited_before_sorting(request, answer)
        self.record(request, caller, same(f"{describe(request)} of {caller.name}", answers))
        self.excluded("keys_limited_before_sorting" if differed else None)
        if "error" not in answers[ETCD]:
            self.users.note_success(request, answers)

    def call(self, request, caller=None):
        caller = caller or self.users.observer
        answer = self.send(RAFTKV, request, caller)
        if not self.excluded(exclusions.refusal(request, answer, partial(self.send, ETCD))):
            self.compare(request, caller, [self.send(ETCD, request, caller), answer])
        if self.users.is_enabled and self.users.observer == ANONYMOUS:
            if request is OBSERVER_LOGIN:
                raise Difference(f"the observer cannot log in: {answer}")
            self.call(OBSERVER_LOGIN)
        if not isinstance(request, pb.RangeRequest):
            # This linearizable read also makes a follower current for the next serializable read.
            states = [self.send(index, pb.RangeRequest(**EVERYTHING)) for index in (ETCD, RAFTKV)]
            self.generator.revision = revision(same(f"the keys after {describe(request)}", states))
        return answer

    def compact(self, request, caller):
        # A compaction would cancel a lagging watch, depending on timing.
        self.compare_events(self.watches)
        if "error" not in self.call(request, caller):
            self.generator.compacted = request.revision

    def change_users(self, request, caller):
        if exclusions.grant_that_etcd_would_store_twice(request, partial(self.send, ETCD)):
            self.excluded("grant_that_etcd_would_store_twice")
            return
        # raftkv ends the watches of a user whose rights change. etcd lets them continue without the rights.
        self.close_streams()
        if isinstance(request, pb.AuthEnableRequest):
            self.call(OBSERVER_RIGHTS)
        self.call(request, caller)

    def ask(self, streams, field, request, caller):
        for stream in streams:
            stream.transport.send(pb.WatchRequest(**{field: request}))
        answers = [stream.next_notice() for stream in streams]
        rule, equivalent = exclusions.equivalent(request, answers[ETCD])
        if any(differences(*map(exclusions.comparable, answers))) and self.rewritten(rule):
            streams[ETCD].transport.send(pb.WatchRequest(**{field: equivalent}))
            answers[ETCD] = streams[ETCD].next_notice()
        answer = same(f"{describe(request)} of {caller.name}", answers)
        self.record(request, caller, answer)
        return answer

    def create_watch(self, request, caller):
        if self.is_old_reference and request.start_revision < 0:
            self.excluded("watch_from_a_negative_revision")
            return
        rule, error = exclusions.refused_watch(request, partial(self.send, ETCD, caller=caller))
        if self.excluded(rule):
            with closing(self.stores[RAFTKV].watch_stream(caller.tokens[RAFTKV])) as stream:
                stream.send(pb.WatchRequest(create_request=request))
                if error not in json.dumps(answer := stream.receive()):
                    raise Difference(f"{describe(request)} of {caller.name} lacks the error {error!r}: {answer}")
            return
        streams = self.streams_of(caller)
        answer = self.ask(streams, "create_request", request, caller)
        if answer.get("canceled"):
            return
        watch = int(answer.get("watch_id", 0))
        if 0 < request.start_revision < self.generator.compacted:
            same(f"the end of {describe(request)}", [stream.next_notice() for stream in streams])
            self.counts["watches from a compacted revision"] += 1
            if self.shares_streams:
                exclusions.free_id_of_compacted_watch(streams[ETCD], watch)
        else:
            self.watches.append(Watch(watch, request, caller, streams))

    def cancel_watch(self, request, _caller):
        if watch := next((watch for watch in self.watches if watch.id == request.watch_id), None):
            self.compare_events([watch])
            self.watches.remove(watch)
            if self.shares_streams:
                self.ask(watch.streams, "cancel_request", request, watch.caller)

    def request_progress(self, request, _caller):
        if self.shares_streams and self.watches:
            self.compare_events(self.watches)
            self.ask(self.watches[0].streams, "progress_request", request, self.watches[0].caller)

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
            **dict.fromkeys(CHANGES, self.change_users),
        }
        self.reset()
        for request in self.users.preparation() if self.has_users else []:
            handlers.get(type(request), self.call)(request, ANONYMOUS)
        for _ in range(steps):
            request = self.users.request() if self.has_users else self.generator.request()
            self.counts[REQUESTS] += 1
            handlers.get(type(request), self.call)(request, self.users.caller(request))
        self.compare_events(self.watches)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--reference", required=True, help="address of etcd")
    parser.add_argument("--endpoints", required=True, help="addresses of raftkv; the seeds use them in turn")
    parser.add_argument("--first-seed", type=int, default=0)
    parser.add_argument("--seeds", type=int, default=16)
    parser.add_argument("--steps", type=int, default=150, help="random requests per seed")
    parser.add_argument("--verbose", action="store_true", help="print every call")
    parser.add_argument("--old-reference", action="store_true", help="etcd is older than 3.5.30: compare no users")
    options = parser.parse_args()

    endpoints, counts, failures = options.endpoints.split(","), Counter(), 0
    for seed in range(options.first_seed, options.first_seed + options.seeds):
        with Run(seed, [options.reference, endpoints[seed % len(endpoints)]], counts, options) as run:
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
    excluded = sum(count for name, count in counts.items() if name.startswith("excluded"))
    share = f"{excluded} of {counts[REQUESTS]} random requests are excluded"
    if counts[REQUESTS] >= ENOUGH_REQUESTS and not options.old_reference and excluded >= EXCLUDED_SHARE * counts[REQUESTS]:
        sys.exit(f"{share}, which is not below {EXCLUDED_SHARE:.0%}")
    print(f"ok      {options.seeds} seeds without a difference; {share}")


main()
