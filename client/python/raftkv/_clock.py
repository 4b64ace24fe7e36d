"""Time that goes on while the machine sleeps."""

import time


class Moment:
    """The time at which the object was created."""

    def __init__(self) -> None:
        self._monotonic, self._wall = time.monotonic(), time.time()

    def elapsed(self) -> float:
        """Returns the seconds since then, and rather too many than too few.

        The monotonic clock stands still while a laptop or a virtual machine is suspended, and the wall clock can be
        set back. A lease expires in the cluster regardless, so the clock that has advanced further counts.
        """
        return max(time.monotonic() - self._monotonic, time.time() - self._wall)
