"""The core endpoints: bus creation, invites, the directory, room logs and sealed keys."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass

from aiohttp import web

from unibus.crypto.encoding import b64u, unb64u
from unibus.crypto.heads import Head
from unibus.errors import (
    BootstrapTokenError,
    ConstraintError,
    ForbiddenError,
    HeadConflictError,
    InviteExpiredError,
    InviteRevokedError,
    InviteUnknownError,
    InviteUsedError,
    MalformedRecordError,
    NameInvalidError,
    NotFoundError,
    StorageUnavailableError,
    UnknownUserError,
    WrongBusError,
)
from unibus.model.names import check_room_id
from unibus.model.wire import (
    AppendRequest,
    BusView,
    FoundRequest,
    HeadView,
    JoinRequest,
    JoinView,
    KeysPage,
    RecordsPage,
    RoomsPage,
    SealedKey,
)
from unibus.server.http.auth import Authenticator, bootstrap_token
from unibus.server.http.body import answer, read_body, read_model
from unibus.server.http.limits import Limits
from unibus.server.http.operations import Answer, Asker, Operation
from unibus.server.http.parameters import AFTER, AFTER_ROOM, LIMIT, MAX_SEQUENCE, ROOM, number, page_size
from unibus.server.services.authorizer import Authorizer
from unibus.server.services.membership import Membership
from unibus.server.services.queries import LogPage, Reading

_APPENDING = (
    MalformedRecordError,
    NameInvalidError,
    WrongBusError,
    ForbiddenError,
    UnknownUserError,
    HeadConflictError,
    ConstraintError,
    StorageUnavailableError,
)
_INVITE = (InviteUsedError, InviteExpiredError, InviteRevokedError)


def _page(request: web.Request) -> tuple[int, int]:
    return number(request.query, "after", 0, MAX_SEQUENCE), page_size(request.query)


def _head(head: Head) -> HeadView:
    return HeadView(sequence=head.sequence, hash=head.hash)


def _to_append(body: AppendRequest) -> tuple[bytes, Mapping[str, bytes]]:
    return body.record.encode(), {user: unb64u(key) for user, key in body.sealed.items()}


def _records(page: LogPage) -> web.Response:
    return answer(
        RecordsPage(records=[record.decode("ascii", "replace") for record in page.records], head=_head(page.head))
    )


@dataclass(frozen=True, slots=True)
class NatsPlace:
    """The NATS address advertised to clients. If `host` is None, they use the host of their HTTP request."""

    host: str | None
    port: int
    tls: bool = False
    ws_port: int | None = None
    private: bool = False


class Api:
    """The bus, directory and room endpoints.

    `clock` returns Unix seconds. `limit_appends` counts records against a user's rate limit and raises if it is
    exceeded.
    """

    def __init__(
        self,
        authenticator: Authenticator,
        invited: Authenticator,
        membership: Membership,
        reading: Reading,
        gate: Authorizer,
        nats: Callable[[], NatsPlace],
        clock: Callable[[], float],
        limits: Limits | None = None,
        *,
        pace_append: Callable[[str, int], None] = lambda _user, _records: None,
        nodes: Callable[[], list[str]] = list,
    ) -> None:
        self._nodes = nodes
        self._pace_append = pace_append
        self._limits = limits or Limits()
        self._authenticator = authenticator
        self._invited = invited
        self._membership = membership
        self._reading = reading
        self._gate = gate
        self._nats = nats
        self._clock = clock

    def operations(self) -> list[Operation]:
        """Return the operation declarations."""
        head = Answer(201, "The log's new head", HeadView)
        records = Answer(200, "A page of records and the log's current head", RecordsPage)
        return [
            Operation(
                "GET",
                "/v1/bus",
                self.bus,
                Asker.ANYBODY,
                [Answer(200, "Bus information", BusView)],
                problems=(StorageUnavailableError,),
                tagged=True,
                head=True,
            ),
            Operation(
                "POST",
                "/v1/bus",
                self.found,
                Asker.FOUNDER,
                [head],
                takes=FoundRequest,
                problems=(BootstrapTokenError, *_APPENDING),
            ),
            Operation(
                "GET",
                "/v1/join",
                self.invitation,
                Asker.INVITED,
                [Answer(200, "The invite is valid", JoinView)],
                problems=_INVITE,
                tagged=True,
            ),
            Operation(
                "POST",
                "/v1/join",
                self.join,
                Asker.INVITED,
                [head],
                takes=JoinRequest,
                problems=(*_APPENDING, *_INVITE),
            ),
            Operation(
                "GET",
                "/v1/directory/records",
                self.directory_records,
                Asker.USER,
                [records],
                parameters=(AFTER, LIMIT),
                tagged=True,
            ),
            Operation(
                "POST",
                "/v1/directory/records",
                self.append_directory,
                Asker.USER,
                [head],
                takes=AppendRequest,
                problems=(*_APPENDING, InviteUnknownError, *_INVITE),
            ),
            Operation(
                "GET",
                "/v1/rooms",
                self.rooms,
                Asker.USER,
                [Answer(200, "A page of room ids", RoomsPage)],
                parameters=(AFTER_ROOM, LIMIT),
                tagged=True,
            ),
            Operation(
                "GET",
                "/v1/rooms/{room}/records",
                self.room_records,
                Asker.USER,
                [records],
                parameters=(ROOM, AFTER, LIMIT),
                problems=(NotFoundError,),
                tagged=True,
            ),
            Operation(
                "POST",
                "/v1/rooms/{room}/records",
                self.append_room,
                Asker.USER,
                [head],
                takes=AppendRequest,
                parameters=(ROOM,),
                problems=(*_APPENDING, NotFoundError),
            ),
            Operation(
                "GET",
                "/v1/rooms/{room}/keys",
                self.room_keys,
                Asker.USER,
                [Answer(200, "A page of sealed keys", KeysPage)],
                parameters=(ROOM, AFTER, LIMIT),
                problems=(NotFoundError,),
                tagged=True,
            ),
        ]

    async def bus(self, _request: web.Request) -> web.Response:
        """Get the bus id and the NATS endpoint.

        Clients must compare the id with the one they expect before trusting anything else.
        """
        genesis = await self._reading.genesis()
        nats = self._nats()
        return answer(
            BusView(
                bus=self._reading.bus_id(),
                genesis=genesis.decode("ascii") if genesis else None,
                nats_host=nats.host,
                nats_port=nats.port,
                nats_tls=nats.tls,
                nats_ws_port=nats.ws_port,
                nats_private=nats.private,
                nodes=self._nodes(),
            )
        )

    async def found(self, request: web.Request) -> web.Response:
        """Create the bus from its first record. Requires the bootstrap token."""
        token = bootstrap_token(request)
        self._membership.check_token(token)  # before reading the body
        body = read_model(FoundRequest, await read_body(request, self._limits.record_body, self._limits.body_seconds))
        return answer(_head(await self._membership.found(token, body.record.encode())), 201)

    async def invitation(self, request: web.Request) -> web.Response:
        """Get the details of the invite that signed the request."""
        caller = await self._invited.authenticate(request)
        invite, head = self._reading.invitation(caller.user, int(self._clock()))
        return answer(JoinView(head=_head(head), handle=invite.handle))

    async def join(self, request: web.Request) -> web.Response:
        """Join the bus with an invite."""
        caller = await self._invited.authenticate(request, self._limits.record_body)
        self._pace_append(caller.user, 1)
        body = read_model(JoinRequest, caller.body)
        return answer(_head(await self._membership.join(caller.user, body.record.encode())), 201)

    async def directory_records(self, request: web.Request) -> web.Response:
        """List the directory's records."""
        caller = await self._authenticator.authenticate(request)
        return _records(await self._reading.directory(caller.user, *_page(request)))

    async def append_directory(self, request: web.Request) -> web.Response:
        """Append a directory record, to add, revoke, rename or invite a user.

        Idempotent: resending a stored record returns the original response.
        """
        caller = await self._authenticator.authenticate(request, self._limits.record_body)
        self._pace_append(caller.user, 1)
        body = read_model(AppendRequest, caller.body)
        return answer(_head(await self._membership.append_directory(caller.user, *_to_append(body))), 201)

    async def rooms(self, request: web.Request) -> web.Response:
        """List the ids of the caller's rooms."""
        caller = await self._authenticator.authenticate(request)
        limit = page_size(request.query)
        after = request.query.get("after", "")
        if after:
            check_room_id(after)
        found = await self._gate.rooms(caller.user, after, limit + 1)
        more = len(found) > limit
        return answer(RoomsPage(rooms=found[:limit], next=found[limit - 1] if more else None))

    async def room_records(self, request: web.Request) -> web.Response:
        """List a room's records. Former members see them up to their removal."""
        caller = await self._authenticator.authenticate(request)
        return _records(await self._reading.room(caller.user, request.match_info["room"], *_page(request)))

    async def append_room(self, request: web.Request) -> web.Response:
        """Append a room record with the sealed keys it commits to. The first record creates the room.

        Idempotent: resending a stored record returns the original response.
        """
        caller = await self._authenticator.authenticate(request, self._limits.sealed_body)
        # Sealed keys are stored permanently too, so a large body counts as several records.
        self._pace_append(caller.user, max(1, len(caller.body) // self._limits.record_body))
        room = check_room_id(request.match_info["room"])
        body = read_model(AppendRequest, caller.body)
        return answer(_head(await self._membership.append_room(caller.user, room, *_to_append(body))), 201)

    async def room_keys(self, request: web.Request) -> web.Response:
        """List the room keys sealed to the caller."""
        caller = await self._authenticator.authenticate(request)
        found = await self._reading.keys(caller.user, request.match_info["room"], *_page(request))
        return answer(KeysPage(keys=[SealedKey(sequence=key.position, sealed=b64u(key.value)) for key in found]))
