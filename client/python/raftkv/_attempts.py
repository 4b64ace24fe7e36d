"""The time limits of the attempts of one request, and the pauses between them."""

import random
import time
from typing import Self

from ._errors import Unavailable
from ._http import Failure

# A node waits up to 2.5 s for a leader before it answers.
ATTEMPT_SECONDS = 3.0
# One URL can lead to all nodes, of which a cluster usually has this many.
USUAL_NODES = 3
QUICK_ATTEMPTS = 6
# A new connection with TLS needs a few round trips.
SHORTEST_ATTEMPT_SECONDS = 0.25


class Attempts:
    """The attempts of a call, for which somebody waits. They end early if that gives a clearer error."""

    def __init__(self, endpoints: int, timeout: float) -> None:
        self._endpoints = self._silences_per_round = endpoints
        self._deadline = time.monotonic() + timeout
        # An attempt without time for its answer would only make the outcome uncertain, and hide the cause.
        self.last_start = self._deadline - min(1, timeout / 4)
        self._limit = min(ATTEMPT_SECONDS, timeout / 2)
        self._failures: dict[str, Failure] = {}
        self._count = self._silences = 0
        self._quick_left, self._quick_limit = 0, self._limit
        self.is_persistent = False

    def persistent(self) -> Self:
        """Uses all the time, even if credentials are refused: somebody may replace their files meanwhile."""
        self.is_persistent, self.last_start = True, self._deadline
        return self

    def for_lease(self, ttl: float) -> Self:
        """Gives a silent node up early enough to reach two others before the lease expires."""
        self._limit = min(self._limit, ttl / 5)
        self._silences_per_round = max(self._endpoints, USUAL_NODES)
        return self

    def for_renewal(self, ttl: float) -> Self:
        """Begins with quick attempts, because a load balancer can choose the same silent node again and again.

        They take at most a third of `ttl`, which leaves time for an attempt of the usual length if the cluster is slow.
        """
        self.for_lease(ttl)
        self._quick_limit = min(self._limit, max(ttl / 20, SHORTEST_ATTEMPT_SECONDS))
        self._quick_left = min(QUICK_ATTEMPTS, int(ttl / 3 / self._quick_limit))
        return self

    def until_last_start(self) -> float:
        return self.last_start - time.monotonic()

    def next_deadline(self) -> float:
        # If all nodes are silent, the request may just be slow.
        limit = self._limit * 2.0 ** min(self._silences // self._silences_per_round, 4)
        return min(time.monotonic() + (self._quick_limit if self._quick_left else limit), self._deadline)

    def pause_after(self, url: str, failure: Failure) -> float:
        """Returns the time until the next attempt. Raises `Unavailable` if no attempt is left."""
        self._failures[url] = failure
        if failure.is_silence and self._quick_left and self.until_last_start() > 0:
            self._quick_left -= 1
            return 0
        self._count += 1
        self._silences += failure.is_silence
        rounds, rest = divmod(self._count, self._endpoints)
        pause = 0 if rest else min(0.05 * 2.0 ** min(rounds, 5), 1) * random.uniform(0.5, 1)
        remaining = self.until_last_start()
        if self.is_persistent:
            is_over, pause = remaining <= 0, min(pause, remaining)
        else:
            is_hopeless = sum(each.is_distrust for each in self._failures.values()) == self._endpoints
            is_over = pause > remaining or is_hopeless
        if is_over:
            causes = "; ".join(f"{url}: {each}" for url, each in self._failures.items())
            code = next((each.code for each in self._failures.values() if each.code), None)
            raise Unavailable(f"no node has served the request: {causes}", code) from None
        return pause
