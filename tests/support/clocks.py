"""Steps this process's wall clock."""

import time

import pytest


class SteppedClock:
    """Adds `offset` seconds to `time.time`. Create it before connecting, because a client keeps that function."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.offset = 0.0
        real_time = time.time
        monkeypatch.setattr(time, "time", lambda: real_time() + self.offset)
