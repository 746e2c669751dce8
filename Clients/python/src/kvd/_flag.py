"""A `threading.Event` for threads that signal handlers may interrupt."""

import queue


class Flag:
    """Has no lock, because an exception in `Event.wait` can leave its lock held, or release it twice."""

    def __init__(self) -> None:
        self._is_set = False
        self._wakeups: set[queue.SimpleQueue[None]] = set()

    def is_set(self) -> bool:
        return self._is_set

    def set(self) -> None:
        self._is_set = True
        for wakeup in self._wakeups.copy():
            wakeup.put(None)

    def wait(self, seconds: float) -> bool:
        """Waits until the flag is set, for at most this long. Returns whether it is."""
        wakeup: queue.SimpleQueue[None] = queue.SimpleQueue()
        try:
            self._wakeups.add(wakeup)
            if not self._is_set:
                wakeup.get(timeout=max(0, seconds))
        except queue.Empty:
            pass
        finally:
            self._wakeups.discard(wakeup)
        return self._is_set
