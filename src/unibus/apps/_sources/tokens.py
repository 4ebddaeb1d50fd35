"""Gateway access tokens. The token file holds only their SHA-256 hashes."""

import secrets
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Literal, Self

from pydantic import BaseModel, computed_field

from unibus import Client, Message, Profile, Room
from unibus._machine.profile_files import ProfileFile
from unibus._util.versions import FileFormat
from unibus.apps._json_file import JsonFile, hash_secret
from unibus.apps._sources.schedule import Schedule
from unibus.errors import ForbiddenError, InvalidInputError, NotFoundError
from unibus.errors._remedies import Advice, Remedy
lazy from unibus.client._queues.queue import find_declaration

TOKEN_PREFIX = "tk_"  # noqa: S105 - ntfy clients recognize a token by this prefix
PING_PREFIX = "pk_"
PING_PATH = "/v1/ping"
TEST_PATH = "/v1/test"
MAX_SOURCE_CHARS = 64  # the limit of `Message.source`
Access = Literal["read", "write"]
# A member that restricts a token needs a new version, or an older gateway would ignore it and grant too much.
_FORMAT = FileFormat("token file", "all of the gateway's tokens stop working", max_version=3)


class CheckSettings(Schedule, frozen=True, extra="allow"):
    """The schedule, ping URL and pause of a token's check. Times are Unix seconds.

    Attributes:
        ping_hash: The hash of the secret in its ping URL.
        set_at: When the schedule was last set, or a pause began or ended.
        paused_until: When its pause ends, or 0.
        retired: Whether the gateway watches the deadline itself. False for a stored check whose ping messages the
            room's readers still expect.
    """

    ping_hash: str
    set_at: float
    paused_until: float = 0
    retired: bool = False

    @property
    def starts_at(self) -> float:
        """The time from which the first deadline runs."""
        return max(self.set_at, self.paused_until)

    def is_paused(self, now: float) -> bool:
        """Return whether the check raises no alert at this time."""
        return now < self.paused_until

    def resume(self, now: float) -> Self:
        """Return a copy without a pause. The next deadline runs from the pause's end, which is now at the latest."""
        if not self.paused_until:
            return self
        return self.model_copy(update={"set_at": min(self.starts_at, now), "paused_until": 0})

    def settle(self, now: float) -> Self:
        """Return this as a running gateway keeps it: retired, and without a pause that is over."""
        settings = self if self.is_paused(now) else self.resume(now)
        return settings if settings.retired else settings.model_copy(update={"retired": True})


class Budget(BaseModel, frozen=True, extra="allow"):
    """The bytes that a token may store in a day. For the defaults, see docs/explanation/design/alerts.md."""

    messages: int = 8 * 2**20
    files: int = 128 * 2**20


DEFAULT_BUDGET = Budget()


class QueueAccess(BaseModel, frozen=True, extra="allow"):
    """A queue to which a token may submit jobs. `room` is the name in URLs.

    Only the results of `workers` count, or without any, those of the queue's declared workers.
    """

    room: str
    room_id: str
    name: str
    workers: tuple[str, ...]


class Token(BaseModel, frozen=True, extra="allow"):
    """A token's scope. `read` and `write` map names in URLs to room ids, so a new room cannot take over a name.

    `user` is the id of the user whom it is for, if any, and `handle` their handle. `kind` is a key of
    `kinds.KINDS`, and `created_at` is in Unix seconds, or 0 if the file has no date.
    `heartbeat` is the stored name for the settings of its check.

    The rooms of its `queues` are never in `write`. Any message there would be a job for every queue, and a gateway that
    knows no queues would accept such messages.
    """

    name: str
    user: str | None = None
    handle: str | None = None
    read: dict[str, str] = {}
    write: dict[str, str] = {}
    queues: tuple[QueueAccess, ...] = ()
    kind: str | None = None
    created_at: float = 0
    heartbeat: CheckSettings | None = None
    budget: Budget | None = None

    @property
    def effective_budget(self) -> Budget:
        """The budget that an administrator has set, or else the default."""
        return self.budget or DEFAULT_BUDGET

    @property
    def source(self) -> str:
        """The name that its messages carry. A long one ends in a hash, so that no two tokens share their questions."""
        if len(self.name) <= MAX_SOURCE_CHARS:
            return self.name
        return f"{self.name[: MAX_SOURCE_CHARS - 9]}…{hash_secret(self.name)[:8]}"

    @property
    def sending_rooms(self) -> dict[str, str]:
        """The ids of the rooms in which it stores messages or jobs, by their names in URLs."""
        return self.write | {queue.room: queue.room_id for queue in self.queues}

    def first_room_id(self) -> str:
        """Return the id of the room that gets its pings and tests, or raise InvalidInputError if it has none."""
        if not self.write:
            use = "submits jobs" if self.queues else "reads"
            raise InvalidInputError(f"token {self.name!r} only {use}: choose a token that may publish")
        return next(iter(self.write.values()))

    def authorize(self, access: Access, room: str) -> str:
        """Return the id of the room with this name or id, or raise ForbiddenError whether or not the room exists."""
        rooms = self.read if access == "read" else self.write
        room_id = rooms.get(room, room)
        if room_id not in rooms.values():
            raise ForbiddenError(
                f"token {self.name!r} has no {access} access to {room!r}: see unibus gateway token list"
            )
        return room_id

    def authorize_queue(self, room: str, name: str) -> QueueAccess:
        """Return a queue of the room with this name or id, or raise ForbiddenError whether or not the queue exists."""
        for queue in self.queues:
            if name == queue.name and room in {queue.room, queue.room_id}:
                return queue
        path = f"{room}/{name}"
        raise ForbiddenError(f"token {self.name!r} may not use the queue {path!r}: see unibus gateway token list")

    def check_user(self, access: Access, client: Client, room: Room) -> None:
        """Raise ForbiddenError if the token's user lacks this access, as of the last sync or announcement."""
        if self.user and client.devices.is_locked(self.user):  # the token may be on the stolen device
            raise ForbiddenError(f"token {self.name!r} is for {self.handle}, who is locked: ask an admin")
        has_access = room.may_read if access == "read" else room.may_write
        if self.user and not has_access(self.user):
            raise ForbiddenError(
                f"token {self.name!r} is for {self.handle}, who has no {access} access to {room.name!r}: "
                "ask an owner of the room"
            )

    def may_see(self, room: Room, message: Message) -> bool:
        """Return False for a message that the token's user could not decrypt, because they joined after it."""
        return not self.user or room.history_allows(self.user, message)


async def build_token(
    client: Client, name: str, read: Iterable[str], write: Iterable[str], handle: str | None, kind: str | None = None
) -> Token:
    """Describe a new token, and check that the gateway and the user `handle` are in its rooms."""
    if not (name and name.isprintable()):
        raise InvalidInputError(Advice(f"invalid token name {name!r:.80}", Remedy.CORRECT_SOURCE_NAME))
    user = None if handle is None else client.find_user(handle)
    token = Token(name=name, user=user.id if user else None, handle=user.handle if user else None, kind=kind)
    scopes: dict[Access, Iterable[str]] = {"read": read, "write": write}
    for access, names in scopes.items():
        for room_name in names:
            token.check_user(access, client, room := await client.room(room_name))
            getattr(token, access)[room_name] = room.id
    return token


async def grant_queues(
    client: Client, token: Token, queues: Iterable[tuple[str, str]], workers: Sequence[str]
) -> Token:
    """Return a new token with access to `queues`, each of which is a room's name and a queue's name."""
    granted = []
    for room_name, name in queues:
        room = await client.room(room_name)
        token.check_user("write", client, room)
        declared = find_declaration(room.queue(name, workers=workers))  # also checks the name and the workers
        if not (workers or (declared and declared.is_trusted)):
            raise InvalidInputError(
                f"any member can reply to a job, so the token must know who runs queue {name!r}: pass --worker, or "
                f"ask a room owner to run `unibus queue workers {room.id} --queue {name} HANDLE`"
            )
        if room.id in token.write.values():
            raise InvalidInputError(
                f"a token that uses a queue of {room_name!r} cannot also publish there, because every queue of the "
                "room would run such a message: omit --write, or name another room"
            )
        granted.append(QueueAccess(room=room_name, room_id=room.id, name=name, workers=tuple(workers)))
    return token.model_copy(update={"queues": tuple(granted)})


class RevokedToken(BaseModel, frozen=True, extra="allow"):
    """A revoked token whose alerts in the `rooms` with these ids the gateway has yet to resolve."""

    source: str
    rooms: list[str]
    created_at: float


class _Content(BaseModel):
    tokens: dict[str, Token] = {}  # by hash
    revocations: list[RevokedToken] = []
    tests: dict[str, str] = {}  # by the hash of a test's secret, the name of the token that is being tested

    @computed_field
    def version(self) -> int:
        """The version that is written, whichever was read."""
        return 3

    def find_hash(self, name: str) -> str:
        for digest, token in self.tokens.items():
            if token.name == name:
                return digest
        raise NotFoundError(Advice(f"there is no token called {name!r}", Remedy.LIST_SOURCES, name=name))

    def check_name_is_free(self, name: str) -> None:
        if any(token.name == name for token in self.tokens.values()):
            raise InvalidInputError(Advice(f"a token called {name!r} exists", Remedy.CHOOSE_SOURCE_NAME, name=name))


class TokenStore:
    """The token file. Changes by other processes apply to the next lookup."""

    def __init__(self, path: Path) -> None:
        self._file = JsonFile(path, _Content, _FORMAT)

    def find(self, secret: str) -> Token | None:
        """Look up a token by its secret."""
        return self._file.load().tokens.get(hash_secret(secret))

    def find_by_ping(self, secret: str) -> Token | None:
        """Look up a token by the secret in its ping URL."""
        digest = hash_secret(secret)
        return next((token for token in self.list() if token.heartbeat and token.heartbeat.ping_hash == digest), None)

    def find_by_test(self, secret: str) -> Token | None:
        """Look up a token by a secret from `allow_test`."""
        name = self._file.load().tests.get(hash_secret(secret))
        return next((token for token in self.list() if token.name == name), None)

    @contextmanager
    def allow_test(self, name: str) -> Iterator[str]:
        """Yield a secret that, during the block, makes the gateway send a test message in a token's name."""
        secret = _new_token_secret()
        with self._file.edit() as content:
            content.tests[hash_secret(secret)] = name
        try:
            yield secret
        finally:
            with self._file.edit(revokes=True) as content:
                content.tests.pop(hash_secret(secret), None)

    def get(self, name: str) -> Token:
        """Return the token with this name, or raise NotFoundError."""
        content = self._file.load()
        return content.tokens[content.find_hash(name)]

    def list(self) -> list[Token]:
        """Return all tokens, by the age of their secrets, oldest first."""
        return list(self._file.load().tokens.values())

    def check_name_is_free(self, name: str) -> None:
        """Raise InvalidInputError if a token has this name."""
        self._file.load().check_name_is_free(name)

    def add(self, token: Token) -> str:
        """Save a new token and return its secret."""
        secret = _new_token_secret()
        with self._file.edit() as content:
            content.check_name_is_free(token.name)
            content.tokens[hash_secret(secret)] = token.model_copy(update={"created_at": time.time()})
        return secret

    def replace_secrets(self, name: str) -> tuple[str, str | None]:
        """Return a token's new secret, and that of its ping URL if it has a check. Nothing else changes."""
        secret = _new_token_secret()
        ping_secret = None
        with self._file.edit() as content:
            token = content.tokens.pop(content.find_hash(name))
            if token.heartbeat:
                ping_secret = new_ping_secret()
                settings = token.heartbeat.model_copy(update={"ping_hash": hash_secret(ping_secret)})
                token = token.model_copy(update={"heartbeat": settings})
            content.tokens[hash_secret(secret)] = token
        return secret, ping_secret

    def set_check_settings(self, name: str, settings: CheckSettings | None) -> None:
        """Replace or remove a token's check."""
        with self._file.edit() as content:
            digest = content.find_hash(name)
            content.tokens[digest] = content.tokens[digest].model_copy(update={"heartbeat": settings})

    def update_check_settings(self, name: str, change: Callable[[CheckSettings], CheckSettings]) -> None:
        """Change a token's check, if it has one, without losing another process's change."""
        with self._file.edit() as content:
            digest = content.find_hash(name)
            token = content.tokens[digest]
            if token.heartbeat:
                settings = change(token.heartbeat)
                content.tokens[digest] = token.model_copy(update={"heartbeat": settings})

    def set_budget(self, name: str, budget: Budget) -> None:
        """Replace a token's budget."""
        with self._file.edit() as content:
            digest = content.find_hash(name)
            content.tokens[digest] = content.tokens[digest].model_copy(update={"budget": budget})

    def revoke(self, name: str) -> None:
        """Delete a token, also while the bus is down. The gateway resolves the token's open alerts when it can."""
        with self._file.edit(revokes=True) as content:
            token = content.tokens.pop(content.find_hash(name))
            if rooms := sorted(set(token.write.values())):
                content.revocations.append(RevokedToken(source=token.source, rooms=rooms, created_at=token.created_at))

    def list_revocations(self) -> Sequence[RevokedToken]:
        """Return the revoked tokens that may still have open alerts."""
        return self._file.load().revocations

    def forget(self, revocation: RevokedToken) -> None:
        """Record that a revoked token has no open alert left."""
        with self._file.edit() as content:
            content.revocations = [other for other in content.revocations if other != revocation]


def _new_token_secret() -> str:
    return TOKEN_PREFIX + secrets.token_hex(20)


def new_ping_secret() -> str:
    """Generate the secret for a ping URL."""
    return PING_PREFIX + secrets.token_hex(16)


def open_tokens(gateway: Profile) -> TokenStore:
    """Return the tokens of the gateway that runs with this profile."""
    return TokenStore(ProfileFile.GATEWAY_TOKENS.beside(gateway.state_path))
