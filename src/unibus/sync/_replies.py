"""Requests and decisions of the blocking API."""

# ruff: noqa: SLF001 - the blocking classes share their thread

from dataclasses import dataclass, field, fields
from operator import attrgetter
from typing import Any

import unibus
from unibus.client.messages import SignalPayload
from unibus.sync._loop_thread import LoopThread
from unibus.sync._messages import Message, _message
from unibus.sync._wrapping import _Wrapper

_request_values = attrgetter(*(item.name for item in fields(unibus.Request)))


@dataclass(frozen=True, slots=True)
class Request(unibus.Request):
    """A `unibus.Request` whose methods block."""

    _thread: LoopThread = field(repr=False, compare=False)

    def reply(self, data: SignalPayload) -> None:  # type: ignore[override]  # it blocks
        """Send a reply; see `unibus.Request.reply`."""
        self._thread.run(unibus.Request.reply(self, data))

    def decline(self, reason: str = "") -> None:  # type: ignore[override]  # it blocks
        """Decline the request; see `unibus.Request.decline`."""
        self._thread.run(unibus.Request.decline(self, reason))


@dataclass(frozen=True, slots=True)
class Decision(unibus.Decision):
    """A `unibus.Decision` whose `reply` is a message of the blocking API."""

    reply: Message | None = None


def to_blocking_decision(source: _Wrapper[Any], decision: unibus.Decision) -> Decision:
    reply = None if decision.reply is None else _message(source, decision.reply)
    return Decision(decision.id, decision.question, decision.status, decision.answer, reply)


def to_blocking_request(source: _Wrapper[Any], request: unibus.Request) -> Request:
    values: list[Any] = [*_request_values(request), source._thread]
    return Request(*values)
