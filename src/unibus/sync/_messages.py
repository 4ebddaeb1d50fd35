"""Messages whose methods block."""

# ruff: noqa: SLF001 - the blocking classes share their thread

from collections.abc import Callable, Coroutine
from dataclasses import dataclass, field
from typing import Any, Unpack, cast

import unibus
from unibus.client.messages import Payload, message_values
from unibus.errors import InvalidInputError
from unibus.sync._wrapping import _Wrapper

_Run = Callable[[Coroutine[Any, Any, Any]], Any]


@dataclass(slots=True, unsafe_hash=True)
class Message(unibus.Message):
    """A `unibus.Message` whose methods block."""

    _run: _Run | None = field(default=None, repr=False, compare=False)

    def __reduce__(self) -> tuple[object, ...]:
        return Message, unibus.Message.__reduce__(self)[1]

    def reply(  # type: ignore[override]  # it blocks
        self, data: Payload, *, idempotency_key: str | None = None, **options: Unpack[unibus.SendOptions]
    ) -> unibus.Receipt:
        """Send a message to the same room, with `reply_to` set to this message; see `unibus.Message.reply`."""
        return self._call(unibus.Message.reply, data, idempotency_key=idempotency_key, **options)

    def delete(self, *, whole_frame: bool = False) -> int:  # type: ignore[override]  # it blocks
        """Delete this message and its attachment for everyone; see `unibus.Message.delete`."""
        return self._call(unibus.Message.delete, whole_frame=whole_frame)

    def _call[T](self, method: Callable[..., Coroutine[Any, Any, T]], *args: object, **kwargs: object) -> T:
        if self._run is None:
            raise InvalidInputError("a copied message has no connection: pass it to room.send or room.delete_message")
        return cast("T", self._run(method(self, *args, **kwargs)))


def _message(source: _Wrapper[Any], message: unibus.Message) -> Message:
    return to_blocking_message(message, source._thread.run)


def to_blocking_message(message: unibus.Message, run: _Run) -> Message:
    """Copy a message. The copy's methods pass their coroutines to `run`. Internal."""
    values: list[Any] = [*message_values(message), run]
    return Message(*values)


def _messages(source: _Wrapper[Any], messages: list[unibus.Message]) -> list[Message]:
    return [_message(source, message) for message in messages]


def _messages_by_handle(source: _Wrapper[Any], messages: dict[str, unibus.Message]) -> dict[str, Message]:
    return {handle: _message(source, message) for handle, message in messages.items()}
