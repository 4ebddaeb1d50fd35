"""Ways in which a server can tamper with a log, each with the error that the client must raise.

An attack modifies the server's copy of the bus. Forged records are correctly signed and chained unless stated
otherwise.
"""

from collections.abc import Callable
from dataclasses import dataclass

from tests.integration.client.hostile import Server, always
from tests.integration.client.world import World, otherwise
from tests.support.builders import ANY_DIGEST, AT, identity, user
from unibus.crypto.encoding import b64u
from unibus.crypto.heads import Head
from unibus.errors import LogForkedError, LogInvalidError, LogRolledBackError, UnibusError
from unibus.model.bodies import RoomAdd, Strict, UserAdmit, UserRevoke
from unibus.model.records import DIRECTORY, room_log, write_record
from unibus.model.wire import HeadView, RecordsPage


@dataclass(frozen=True)
class Lie:
    """`apply` tampers with a server; the client must raise `error` with a message that matches `pattern`."""

    name: str
    tell: Callable[[Server, str], None]
    error: type[UnibusError]
    words: str

    def __str__(self) -> str:
        return self.name


def rolled_back(log: str, records: int) -> Callable[[Server, str], None]:
    def tell(server: Server, plans: str) -> None:
        del server.world.logs[log.format(plans)][records:]

    return tell


def forked(*, longer: bool) -> Callable[[Server, str], None]:
    def tell(server: Server, plans: str) -> None:
        server.world = otherwise()
        if longer:
            server.world.admit("dan")
            server.world.rotate(plans)

    return tell


def head(log: str, more: int) -> Callable[[Server, str], None]:
    """Return no records, and a false head that is `extra` records ahead."""

    def tell(server: Server, plans: str) -> None:
        named = log.format(plans)
        path = f"/v1/rooms/{plans}/records" if named != DIRECTORY else "/v1/directory/records"
        view = HeadView(sequence=len(server.world.logs[named]) + more, hash=b64u(b"\1" * 32))
        server.answers[path] = always(200, RecordsPage(records=[], head=view).model_dump_json().encode())

    return tell


def directory_record(by: str, body: Strict, *, bus: str | None = None) -> Callable[[Server, str], None]:
    def tell(server: Server, _plans: str) -> None:
        world = server.world
        last = world.directory.head
        raw = write_record(identity(by).signing, bus or world.bus, DIRECTORY, last, body, at=AT)
        world.logs[DIRECTORY].append(raw)

    return tell


def ghost(by: str, *, knows: int | None = None, other_directory: bool = False) -> Callable[[Server, str], None]:
    """Add dan without a new epoch, as if an owner had sealed the current key to him."""

    def tell(server: Server, plans: str) -> None:
        world = server.world
        world.admit("dan")
        known = world.directory.head if knows is None else world.directory.head_at(knows)
        if other_directory:
            known = Head(world.directory.head.sequence, bytes(32))
        body = RoomAdd(user=user("dan"), role="member", sealed=ANY_DIGEST)
        last = world.rooms[plans].head
        raw = write_record(identity(by).signing, world.bus, room_log(plans), last, body, at=AT, directory=known)
        world.logs[room_log(plans)].append(raw)

    return tell


def spoiled(log: str, change: Callable[[bytes], bytes]) -> Callable[[Server, str], None]:
    """Append a valid record, then corrupt it with `change`."""

    def tell(server: Server, plans: str) -> None:
        world: World = server.world
        world.admit("dan")
        world.rotate(plans)
        records = world.logs[log.format(plans)]
        records[-1] = change(records[-1])

    return tell


def other_signature(raw: bytes) -> bytes:
    return raw[:-10] + (b"A" if raw[-10:-9] != b"A" else b"B") + raw[-9:]


def garbage(_raw: bytes) -> bytes:
    return b"garbage"


def admission(name: str, handle: str) -> UserAdmit:
    return UserAdmit(handle=handle, role="admin", card=identity(name).card())


ROOM = "room/{}"
REWRITTEN = {
    log: [
        Lie("rolled back by one", rolled_back(log, -1), LogRolledBackError, "were verified"),
        Lie("emptied", rolled_back(log, 0), LogRolledBackError, "were verified"),
        Lie("forked", forked(longer=False), LogForkedError, "does not match its records|differs from the verified log"),
        Lie("forked and longer", forked(longer=True), LogForkedError, "log"),
    ]
    for log in (DIRECTORY, ROOM)
}
MADE_UP = {
    log: [
        Lie("another hash for the head", head(log, 0), LogForkedError, "does not match its records"),
        Lie("head beyond the returned records", head(log, 3), LogInvalidError, "but returned"),
        Lie("a signature with a bit changed", spoiled(log, other_signature), LogInvalidError, "is invalid"),
        Lie("garbage", spoiled(log, garbage), LogInvalidError, "is invalid"),
        Lie("trailing newline", spoiled(log, lambda raw: raw + b"\n"), LogInvalidError, "is invalid"),
    ]
    for log in (DIRECTORY, ROOM)
}
AGAINST_DIRECTORY = [
    Lie(
        "user added by a non-admin",
        directory_record("bob", admission("dan", "dan")),
        LogInvalidError,
        "only an admin",
    ),
    Lie(
        "user added by themselves",
        directory_record("dan", admission("dan", "dan")),
        LogInvalidError,
        "not an active user",
    ),
    Lie(
        "admitted by a revoked user", directory_record("cyd", admission("dan", "dan")), LogInvalidError, "not an active"
    ),
    Lie(
        "a revoked user revived",
        directory_record("ada", admission("cyd", "cyd")),
        LogInvalidError,
        "permanently revoked",
    ),
    Lie("a handle taken over", directory_record("ada", admission("dan", "bob")), LogInvalidError, "is taken"),
    Lie("the last admin revoked", directory_record("ada", UserRevoke(user=user("ada"))), LogInvalidError, "last admin"),
    Lie(
        "a record of another bus",
        directory_record("ada", admission("dan", "dan"), bus=b64u(b"\1" * 32)),
        LogInvalidError,
        "another bus",
    ),
]
AGAINST_ROOM = [
    Lie("added by a non-owner", ghost("bob"), LogInvalidError, "only an owner"),
    Lie("added by themselves", ghost("dan"), LogInvalidError, "only an owner"),
    Lie("added by a revoked owner", ghost("cyd"), LogInvalidError, "not on the bus"),
    Lie("added by an owner before their revocation", ghost("cyd", knows=4), LogInvalidError, "older directory head"),
    Lie(
        "added under another directory",
        ghost("ada", other_directory=True),
        LogForkedError,
        "not in the known directory",
    ),
]
