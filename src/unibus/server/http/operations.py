"""Declares each operation once: what it accepts, answers and refuses. Routes and description are generated from that.

The declaration is next to its handler. The tests send the real daemon everything that the description allows, to find
where the two differ.
"""

import inspect
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum

from aiohttp import web
from pydantic import BaseModel

from unibus.errors import (
    HeadersTooLargeError,
    InvalidInputError,
    InviteUnknownError,
    ListTooLongError,
    NonceReplayedError,
    NonceUnknownError,
    NoQuorumError,
    RateLimitedError,
    RequestTimeoutError,
    RestoreCooldownError,
    ServerTimeoutError,
    SignatureInvalidError,
    SignatureMissingError,
    SignatureStaleError,
    StorageUnavailableError,
    TooLargeError,
    TooManyConnectionsError,
    UnibusError,
    UnknownUserError,
    UriTooLongError,
    WrongBusError,
)

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]
Problems = tuple[type[UnibusError], ...]

_ANY: Problems = (
    UnibusError,
    UriTooLongError,
    HeadersTooLargeError,
    RateLimitedError,
    TooManyConnectionsError,
    ServerTimeoutError,
)
_BODY: Problems = (InvalidInputError, ListTooLongError, TooLargeError, RequestTimeoutError)
_SIGNED: Problems = (
    SignatureMissingError,
    SignatureInvalidError,
    SignatureStaleError,
    RestoreCooldownError,
    NonceReplayedError,
    NonceUnknownError,
    WrongBusError,
    InvalidInputError,
    ListTooLongError,
    TooLargeError,
    StorageUnavailableError,
)


class Asker(Enum):
    """Who may use an operation, which determines how a request authenticates."""

    ANYBODY = "anybody"
    FOUNDER = "founder"
    INVITED = "invited"
    USER = "user"

    @property
    def problems(self) -> Problems:
        """How the proof may fail."""
        match self:
            case Asker.USER:
                return (*_SIGNED, UnknownUserError)
            case Asker.INVITED:
                return (*_SIGNED, InviteUnknownError)
            case _:
                return ()


@dataclass(frozen=True, slots=True)
class Parameter:
    """A part of the address, or a header, that the handler reads. `form` is a JSON schema."""

    name: str
    place: str
    text: str
    form: Mapping[str, object]
    required: bool = False


@dataclass(frozen=True, slots=True)
class Answer:
    """A successful answer. `body` is its model, or the media type of anything else."""

    status: int
    text: str
    body: type[BaseModel] | str | None = None
    headers: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Operation:
    """One method on one path, for `asker`.

    `takes` is the body's model or media type. `problems` are errors beyond those that apply to all such operations.
    Answers that are `tagged` have an ETag, and `head` allows HEAD requests. `moves_blobs` means that its time depends
    on sizes, so that only each block has a time limit.
    """

    method: str
    path: str
    handler: Handler
    asker: Asker
    answers: Sequence[Answer]
    takes: type[BaseModel] | str | None = None
    parameters: Sequence[Parameter] = ()
    problems: Problems = ()
    tagged: bool = False
    head: bool = False
    moves_blobs: bool = False

    @property
    def name(self) -> str:
        """The handler's name, which is unique."""
        return self.handler.__name__

    @property
    def text(self) -> str:
        """Its description: the handler's docstring."""
        return inspect.getdoc(self.handler) or ""

    def all_problems(self) -> Problems:
        """All errors that it may be answered with."""
        body = _BODY if self.takes else ()
        found = (*_ANY, *self.asker.problems, *body, *self.problems)
        # In a cluster the store says with this one that no majority is there, whatever was asked of it.
        return tuple(dict.fromkeys((*found, NoQuorumError) if StorageUnavailableError in found else found))
