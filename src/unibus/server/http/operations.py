"""Declarations of API operations, from which both the routes and the OpenAPI document are generated.

The tests fuzz a real daemon against that document to find any difference.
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
    """The authentication that an operation requires."""

    ANYBODY = "none"
    FOUNDER = "bootstrap"
    INVITED = "invite"
    USER = "user"

    @property
    def problems(self) -> Problems:
        """The errors that this kind of authentication can raise."""
        match self:
            case Asker.USER:
                return (*_SIGNED, UnknownUserError)
            case Asker.INVITED:
                return (*_SIGNED, InviteUnknownError)
            case _:
                return ()


@dataclass(frozen=True, slots=True)
class Parameter:
    """A path, query or header parameter, with its JSON schema."""

    name: str
    place: str
    text: str
    form: Mapping[str, object]
    required: bool = False


@dataclass(frozen=True, slots=True)
class Answer:
    """A regular response. `body` is a model, or a media type for other content."""

    status: int
    text: str
    body: type[BaseModel] | str | None = None
    headers: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Operation:
    """One HTTP method on one path.

    Attributes:
        request_body: The body's model or media type.
        errors: Errors beyond those implied by `auth` and `request_body`.
        etag: Whether responses get an ETag and compression.
        allow_head: Whether the handler also serves HEAD.
        long_running: Whether the duration depends on data size, so that only individual blocks time out.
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
        """The operation id: the handler's name, which must be unique."""
        return self.handler.__name__

    @property
    def text(self) -> str:
        """The handler's docstring."""
        return inspect.getdoc(self.handler) or ""

    def all_problems(self) -> Problems:
        """Return every error that the operation can respond with."""
        body = _BODY if self.takes else ()
        found = (*_ANY, *self.asker.problems, *body, *self.problems)
        # In a cluster, any store access can fail for lack of a quorum.
        return tuple(dict.fromkeys((*found, NoQuorumError) if StorageUnavailableError in found else found))
