"""Stands in for a bug in a background task."""

from typing import Any

import pytest


def fail_once(monkeypatch: pytest.MonkeyPatch, owner: object, name: str) -> None:
    """Make the next call of a method or function raise `RuntimeError("injected")`, and speed up restarts."""
    original = getattr(owner, name)

    def fail(*_arguments: Any, **_options: Any) -> None:
        monkeypatch.setattr(owner, name, original)
        raise RuntimeError("injected")

    monkeypatch.setattr(owner, name, fail)
    monkeypatch.setattr("unibus._util.tasks.MIN_RESTART_DELAY", 0.05)
