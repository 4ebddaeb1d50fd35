"""The only writer of logs: checks signed records, appends them, and applies them on the bus.

Once an append has begun it runs to its end, even if the request that brought it is cancelled, so that record, state and
consequences always match. If a record is in the log already, repeating it succeeds as the first time.
"""

import asyncio
import hmac
import time
from collections.abc import Callable, Coroutine, Mapping, Sequence
from contextlib import AbstractContextManager
from types import MappingProxyType
from typing import Any

from unibus.crypto.encoding import unb64u
from unibus.crypto.heads import Head
from unibus.crypto.roomkey import sealed_digest
from unibus.crypto.sealing import SEALED_BYTES
from unibus.errors import (
    BootstrapTokenError,
    ConstraintError,
    ForbiddenError,
    HeadConflictError,
    InvalidInputError,
    LogForkedError,
    MalformedRecordError,
    NotFoundError,
    RateLimitedError,
    UnibusError,
    UnknownUserError,
)
from unibus.model.bodies import (
    RoomAdd,
    RoomCreate,
    RoomLeave,
    RoomRemove,
    RoomRetention,
    RoomRotate,
    RoomSetRole,
    UserJoin,
    UserRename,
)
from unibus.model.directory import Directory
from unibus.model.directory_rules import open_invite
from unibus.model.rates import Rates
from unibus.model.records import DIRECTORY, ROOM_PREFIX, Record, read_record, room_log
from unibus.model.room import Room, check_sealed
from unibus.server.services.audit import NOBODY, Audit
from unibus.server.services.authorizer import check_invite_of_restored, member_mark, retention_mark
from unibus.server.services.effects import Action, after_directory, after_room, perform, taken_by
from unibus.server.services.follower import takes_away
from unibus.server.services.interfaces import BusEffects
from unibus.server.services.state_cache import StateCache
from unibus.server.store.interface import Append, Store
from unibus.tasks import look_at

NO_KEYS: Mapping[str, bytes] = MappingProxyType({})
OWN_A_SECOND, OWN_AT_ONCE = 1, 10
"""How many records without a special right one user may sign in one log: see `Membership._pace`."""
_PACED = 10_000
CLOCK_TOLERANCE = 300  # seconds between a record's `at` and this node's clock


class Membership:
    """Appends to the directory and to rooms. `clock` gives Unix seconds, `monotonic` those of a monotonic clock.

    `bootstrap` gives the token that creates the bus, None once there is one; `founded` is called after that.
    """

    def __init__(
        self,
        books: StateCache,
        store: Store,
        effects: BusEffects,
        clock: Callable[[], float],
        *,
        audit: Audit,
        bootstrap: Callable[[], str | None],
        founded: Callable[[], None],
        monotonic: Callable[[], float] = time.monotonic,
    ) -> None:
        self._books = books
        self._store = store
        self._effects = effects
        self._clock = clock
        self._audit = audit
        self._bootstrap = bootstrap
        self._founded = founded
        self._monotonic = monotonic
        self._own = Rates(OWN_A_SECOND, OWN_AT_ONCE, _PACED)
        self._running: set[asyncio.Task[Head]] = set()

    def check_token(self, token: str) -> None:
        """Return if `token` allows to create the bus. Raises BootstrapTokenError, StorageUnavailableError."""
        self._books.check_current()
        check_bootstrap(token, self._bootstrap(), self._audit, "bus.create")

    async def found(self, token: str, raw: bytes) -> Head:
        """Append the first record of the bus, with the one-time bootstrap token.

        Raises BootstrapTokenError, StorageUnavailableError, or as `Directory.check`.
        """
        self.check_token(token)
        record = read_record(raw)
        return await asyncio.shield(self._audited(record, self._append_genesis(record)))

    async def append_directory(self, actor: str, raw: bytes, sealed: Mapping[str, bytes] = NO_KEYS) -> Head:
        """Append a directory record that `actor` signed. `sealed` must be empty. Raises as `Directory.check`."""
        return await asyncio.shield(self._begin(self._read(actor, raw, sealed, DIRECTORY), sealed))

    async def join(self, invite: str, raw: bytes) -> Head:
        """Append the record by which the holder of `invite` joins. Raises as `Directory.check`."""
        record = read_record(raw)
        if not isinstance(record.body, UserJoin) or record.body.invite != invite:
            raise ForbiddenError("an invite is good for joining by it, and for nothing else")
        check_invite_of_restored(self._books, invite)
        return await asyncio.shield(self._audited(record, self._append_directory(record)))

    async def append_room(self, actor: str, room: str, raw: bytes, sealed: Mapping[str, bytes]) -> Head:
        """Append a room record that `actor` signed, with the sealed keys that it commits to, in one atomic step.

        Raises as `Room.check`; ConstraintError when the sealed keys are not exactly the recipients'.
        """
        return await asyncio.shield(self._begin(self._read(actor, raw, sealed, room_log(room)), sealed))

    def _read(self, actor: str, raw: bytes, sealed: Mapping[str, bytes], log: str) -> Record:
        """The record that `actor` sends, which must be for `log`."""
        record = read_record(raw)
        if record.signer != actor:
            raise ForbiddenError("a record is brought by who signed it")
        if record.log != log:
            raise MalformedRecordError(f"this record belongs to the log {record.log}, not to {log}")
        if record.log == DIRECTORY:
            if sealed:
                raise InvalidInputError("a directory record takes no sealed keys")
            if record.sequence == 1:
                raise ConstraintError("this bus exists already")
        return record

    def _begin(self, record: Record, sealed: Mapping[str, bytes]) -> asyncio.Task[Head]:
        """Start to append `record`. Shield the task, because the caller may stop waiting."""
        if record.log == DIRECTORY:
            return self._audited(record, self._append_directory(record))
        return self._audited(record, self._append_room(record, record.log.removeprefix(ROOM_PREFIX), sealed))

    def _audited(self, record: Record, work: Coroutine[Any, Any, Head]) -> asyncio.Task[Head]:
        # The audit line is the task's too: hanging up must not keep a refusal out of it.
        task = asyncio.create_task(self._audit_work(record, work))
        self._running.add(task)
        task.add_done_callback(self._running.discard)
        task.add_done_callback(look_at)
        return task

    async def _audit_work(self, record: Record, work: Coroutine[Any, Any, Head]) -> Head:
        try:
            return await work
        except UnibusError as error:
            # A newcomer's key cost nothing yet.
            actor = record.signer
            stranger = not self._books.directory.active(actor)
            self._audit.refused(
                record.type, error, actor=actor, target=_target(record), stranger=stranger, log=record.log
            )
            raise

    def _audit_entry(self, record: Record) -> AbstractContextManager[Append]:
        return self._audit.entry(
            record.type, actor=record.signer, target=_target(record), log=record.log, sequence=record.sequence
        )

    async def close(self) -> None:
        """Wait for the appends that have begun."""
        if self._running:
            await asyncio.wait(self._running)

    async def _append_genesis(self, record: Record) -> Head:
        head = await self._append_directory(record)
        self._founded()
        return head

    async def _append_directory(self, record: Record) -> Head:
        books = self._books
        async with books.lock(DIRECTORY):
            if await self._is_repeat(record, books.directory.head):
                actions: Sequence[Action] = ()
            else:
                self._check_time(record)
                if isinstance(record.body, UserJoin):
                    # By this node's clock: the newcomer chooses the record's time, and could take five minutes more.
                    open_invite(books.directory, record.body.invite, int(self._clock()))
                books.directory.check(record)
                self._pace(record, entitled=books.directory.is_admin(record.signer))
                with self._audit_entry(record) as entry:
                    await books.extend(record, None, beside=(entry,))
                actions = after_directory(record, books.directory)
        await self._follow(record, actions)
        return record.head

    async def _append_room(self, record: Record, room: str, sealed: Mapping[str, bytes]) -> Head:
        books = self._books
        async with books.lock(record.log):
            state = await self._room_for(record, room)
            try:
                actions = await self._extend_room(record, state, sealed)
            except HeadConflictError:
                if not isinstance(record.body, RoomCreate) or state.head.sequence == 0:
                    raise
                # The room was there. Its maker may say so again; for whoever is not in it there is no such room.
                actions = await self._extend_room(record, await books.room(room), sealed)
        await self._follow(record, actions)
        return record.head

    async def _extend_room(self, record: Record, state: Room, sealed: Mapping[str, bytes]) -> Sequence[Action]:
        """Append `record`; the actions that follow. There are none if it was in the log already."""
        books = self._books
        if await self._is_repeat(record, state.head):
            return ()
        self._check_member(record, state)
        self._check_time(record)
        self._check_rules(record, state)
        check_sealed_keys(state, record, sealed, books.directory)
        self._pace(record, entitled=state.roles.get(record.signer) == "owner")
        marks = marks_of(record, state)
        with self._audit_entry(record) as entry:
            await books.extend(record, state, attachments=sealed, marks=marks, beside=(entry,))
        return after_room(record, state, books.directory, sealed)

    async def _room_for(self, record: Record, room: str) -> Room:
        bus = self._books.directory.bus
        if bus is None:
            raise ConstraintError("this bus has no users yet")
        if isinstance(record.body, RoomCreate) and not self._books.holds(room):
            return Room(bus, room)  # the store finds out whether it is there, and nothing is read for that
        return await self._books.room(room)

    async def _is_repeat(self, record: Record, head: Head) -> bool:
        # Its entry in the trail came with it, in one step. Another each time would let anybody fill the disk.
        if record.sequence > head.sequence:
            return False
        found = await self._store.entries(record.log, record.sequence - 1, 1)
        return bool(found) and found[0].value == record.raw

    def _pace(self, record: Record, *, entitled: bool) -> None:
        """Raise RateLimitedError if somebody who is not `entitled` to more signs too many records that need no right.

        Each record forces others, who signed on the head before it, to sign again. Somebody who renames themselves all
        the time could so keep an admin from revoking them. Raises InvalidInputError if such a record is padded: all who are
        connected would have to fetch it.
        """
        if not entitled and isinstance(record.body, UserRename | RoomRotate):
            if record.padded:
                raise InvalidInputError("this record is longer than it needs to be: write its JSON without blanks")
            wait = self._own.wait(f"{record.log} {record.signer}", self._monotonic())
            if wait:
                raise RateLimitedError("you change this too often: go on in a second", retry_after=round(wait, 3))

    def _check_time(self, record: Record) -> None:
        if abs(record.at - self._clock()) > CLOCK_TOLERANCE:
            raise InvalidInputError(
                "the record's time is over five minutes off this node's clock: set one of them right"
            )

    def _check_member(self, record: Record, state: Room) -> None:
        if not self._books.directory.active(record.signer):
            raise UnknownUserError
        # Before anything else about the room: its head is no business of whoever is not, or no longer, in it.
        if state.head.sequence and record.signer not in state.roles:
            raise NotFoundError("there is no such room for you")

    def _check_rules(self, record: Record, state: Room) -> None:
        directory = self._books.directory
        try:
            state.check(record, directory)
        except LogForkedError as error:
            # A client says so of a server. Seen from here it is the record that names a directory nobody has.
            raise _directory_moved(directory) from error
        # A room's record must know of every revocation, or it would seal the new key to somebody who is out.
        if record.directory is None or record.directory.sequence < directory.last_revocation:
            raise _directory_moved(directory)

    async def _follow(self, record: Record, actions: Sequence[Action]) -> None:
        await perform(actions, self._effects)
        taken = taken_by(actions)
        # Whoever was asked first may have ended before the other nodes had followed, so a repeated record waits, too.
        if taken or (not actions and takes_away(record.raw)):
            await self._effects.took_effect(record.log, record.sequence, taken)


def _target(record: Record) -> str | None:
    target: str | None = getattr(record.body, "user", None) or getattr(record.body, "invite", None)
    if target is None and record.card is not None and record.card.user != record.signer:
        return record.card.user  # whom an admin lets in
    return target


def _directory_moved(directory: Directory) -> HeadConflictError:
    head = directory.head
    return HeadConflictError(
        "the directory has moved on: fetch what is new and sign again",
        log=DIRECTORY,
        sequence=head.sequence,
        hash=head.hash,
    )


def check_bootstrap(token: str, wanted: str | None, audit: Audit, action: str) -> None:
    """Return if `token` is the bootstrap token `wanted`; None means that there is none. Raises BootstrapTokenError."""
    # A header's bytes that are no UTF-8 arrive as surrogates, which only "surrogatepass" encodes.
    given = token.encode("utf-8", "surrogatepass")
    if wanted is None or not hmac.compare_digest(given, wanted.encode()):
        refusal = BootstrapTokenError()
        audit.refused(action, refusal, actor=NOBODY)
        raise refusal


def check_sealed_keys(state: Room, record: Record, sealed: Mapping[str, bytes], directory: Directory) -> None:
    """Check that `sealed` are the keys that `record` commits to, for exactly the right recipients.

    `record` is not applied to `state` yet. Raises ConstraintError, InvalidInputError.
    """
    check_sealed(state, record, sealed, directory)
    if any(len(key) != SEALED_BYTES for key in sealed.values()):
        raise InvalidInputError(f"a sealed key has {SEALED_BYTES} bytes")
    committed = getattr(record.body, "sealed", None)
    if committed is not None and sealed_digest(sealed) != unb64u(committed):
        raise ConstraintError("the sealed keys are not those that the record was signed for")


def marks_of(record: Record, state: Room) -> dict[str, bytes | None]:
    """The marks that a room's record changes."""
    match record.body:
        case RoomCreate():
            return {member_mark(record.signer, state.id): b"owner"}
        case RoomAdd(user=user, role=role) | RoomSetRole(user=user, role=role):
            return {member_mark(user, state.id): role.encode()}
        case RoomRemove(user=user):
            return {member_mark(user, state.id): None}
        case RoomRetention() as body:
            kept = body.model_dump_json().encode() if body.seconds or body.bytes else None
            return {retention_mark(state.id): kept}
        case RoomLeave(successor=successor):
            left: dict[str, bytes | None] = {member_mark(record.signer, state.id): None}
            return left | ({member_mark(successor, state.id): b"owner"} if successor else {})
        case _:
            return {}
