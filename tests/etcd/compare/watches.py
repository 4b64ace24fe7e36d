"""The client side of a watch stream. Stores may group revisions into answers differently, so events are collected."""

from collections import defaultdict


class Difference(Exception):
    """The stores disagree, or one of them breaks a rule of the API."""


def revision_of(event):
    return int(event["kv"]["mod_revision"])


class Stream:
    def __init__(self, name, transport):
        self.name, self.transport = name, transport
        self.events = defaultdict(list)
        # For each open watch, the revision up to which the store has claimed to be complete.
        self.complete = {}

    def require(self, condition, problem, answer):
        if not condition:
            raise Difference(f"{self.name}: {problem}: {answer}")

    def receive(self):
        answer = self.transport.receive()
        self.require("error" not in answer, "the watch stream failed", answer)
        watch, events = int(answer.get("watch_id", 0)), answer.get("events")
        header = int(answer["header"].get("revision", 0))
        if events:
            self.require(watch in self.complete, "events of a watch that is not open", answer)
            self.require(revision_of(events[0]) > self.complete[watch], "a late or split revision", answer)
            self.require(revision_of(events[-1]) <= header, "events newer than their header", answer)
            self.complete[watch] = header
            self.events[watch] += events
        elif answer.get("canceled"):
            self.complete.pop(watch, None)
        elif answer.get("created"):
            self.complete[watch] = 0
        return answer

    def next_notice(self):
        """Returns the next answer without events."""
        while "events" in (answer := self.receive()):
            pass
        return answer

    def take_events(self, watch, revision):
        """Waits for an event at the revision, and returns the events since the last call. 0 does not wait."""
        events = self.events[watch]
        while (revision_of(events[-1]) if events else 0) < revision:
            answer = self.receive()
            self.require("events" in answer, "an answer without a request", answer)
        return self.events.pop(watch)
