"""The core endpoints: bus creation, invites, the directory, room logs and sealed keys."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass

from aiohttp import web

from unibus._errors import (
    BootstrapTokenError,
    HeadConflictError,
    InviteExpiredError,
    InviteRevokedError,
    InviteUnknownError,
    InviteUsedError,
    MalformedRecordError,
    NameInvalidError,
    RecoveryCodeRequiredError,
    StorageUnavailableError,
    WrongBusError,
)
from unibus.crypto.encoding import b64u, unb64u
from unibus.crypto.heads import Head
from unibus.errors import ConstraintError, ForbiddenError, LimitReachedError, NotFoundError, UnknownUserError
from unibus.model.api.schemas import (
    MAX_REQUEST_BYTES,
    AppendRequest,
    AppendView,
    BusView,
    CreateBusRequest,
    HeadView,
    InvitationList,
    InvitationView,
    JoinRequest,
    JoinView,
    KeysPage,
    RecordsPage,
    RoomsPage,
    SealedKey,
)
from unibus.model.names import check_room_id
from unibus.server.http.auth import Authenticator, bootstrap_token
from unibus.server.http.body import json_response, parse_model, read_body
from unibus.server.http.forwarding import PUBLIC_URL
from unibus.server.http.limits import HttpLimits
from unibus.server.http.operations import Auth, Operation, ResponseSpec
from unibus.server.http.parameters import (
    AFTER,
    AFTER_ROOM,
    FORMER_ROOMS,
    LIMIT,
    MAX_SEQUENCE,
    ROOM,
    ROOM_NAME,
    page_size,
    query_int,
)
from unibus.server.services.authorizer import Authorizer
from unibus.server.services.membership import Appended, MembershipService
from unibus.server.services.queries import QueryService, RawLogPage

_APPEND_ERRORS = (
    MalformedRecordError,
    NameInvalidError,
    WrongBusError,
    ForbiddenError,
    UnknownUserError,
    HeadConflictError,
    ConstraintError,
    StorageUnavailableError,
)
_INVITE_ERRORS = (InviteUsedError, InviteExpiredError, InviteRevokedError)


def _page_params(request: web.Request) -> tuple[int, int]:
    return query_int(request.query, "after", 0, MAX_SEQUENCE), page_size(request.query)


def _head_view(head: Head) -> HeadView:
    return HeadView(sequence=head.sequence, hash=head.hash)


def _append_response(appended: Appended) -> web.Response:
    head = appended.head
    return json_response(AppendView(sequence=head.sequence, hash=head.hash, unconfirmed=appended.unconfirmed), 201)


def _decode_append(body: AppendRequest) -> tuple[bytes, Mapping[str, bytes]]:
    return body.record.encode(), {user: unb64u(key) for user, key in body.sealed.items()}


def _records_response(page: RawLogPage) -> web.Response:
    return json_response(
        RecordsPage(records=[record.decode("ascii", "replace") for record in page.records], head=_head_view(page.head))
    )


@dataclass(frozen=True, slots=True)
class NatsEndpoint:
    """The NATS address advertised to clients. If `host` is None, they use the host of their HTTP request."""

    host: str | None
    port: int
    tls: bool = False
    private: bool = False
    relay: bool = False


class RecordsApi:
    """The bus, directory and room endpoints.

    `clock` returns Unix seconds. `limit_appends` counts records against a user's rate limit and raises if it is
    exceeded.
    """

    def __init__(
        self,
        authenticator: Authenticator,
        invite_authenticator: Authenticator,
        membership: MembershipService,
        queries: QueryService,
        authorizer: Authorizer,
        nats_endpoint: Callable[[], NatsEndpoint],
        clock: Callable[[], float],
        limits: HttpLimits | None = None,
        *,
        limit_appends: Callable[[str, int], None] = lambda _user, _records: None,
        node_urls: Callable[[], list[str]] = list,
    ) -> None:
        self._node_urls = node_urls
        self._limit_appends = limit_appends
        self._limits = limits or HttpLimits()
        self._authenticator = authenticator
        self._invite_authenticator = invite_authenticator
        self._membership = membership
        self._queries = queries
        self._authorizer = authorizer
        self._nats_endpoint = nats_endpoint
        self._clock = clock

    def operations(self) -> list[Operation]:
        """Return the operation declarations."""
        head = ResponseSpec(201, "The log's new head", AppendView)
        records = ResponseSpec(200, "A page of records and the log's current head", RecordsPage)
        return [
            Operation(
                "GET",
                "/v1/bus",
                self.get_bus,
                Auth.NONE,
                [ResponseSpec(200, "Bus information", BusView)],
                errors=(StorageUnavailableError,),
                allow_head=True,
            ),
            Operation(
                "POST",
                "/v1/bus",
                self.create_bus,
                Auth.BOOTSTRAP,
                [head],
                request_body=CreateBusRequest,
                errors=(BootstrapTokenError, *_APPEND_ERRORS),
            ),
            Operation(
                "GET",
                "/v1/join",
                self.get_invite,
                Auth.INVITE,
                [ResponseSpec(200, "The invite is valid", JoinView)],
                errors=_INVITE_ERRORS,
            ),
            Operation(
                "POST",
                "/v1/join",
                self.join,
                Auth.INVITE,
                [head],
                request_body=JoinRequest,
                errors=(*_APPEND_ERRORS, *_INVITE_ERRORS),
            ),
            Operation(
                "GET",
                "/v1/directory/records",
                self.list_directory_records,
                Auth.USER,
                [records],
                parameters=(AFTER, LIMIT),
            ),
            Operation(
                "POST",
                "/v1/directory/records",
                self.append_directory,
                Auth.USER,
                [head],
                request_body=AppendRequest,
                errors=(
                    *_APPEND_ERRORS,
                    RecoveryCodeRequiredError,
                    LimitReachedError,
                    InviteUnknownError,
                    *_INVITE_ERRORS,
                ),
            ),
            Operation(
                "GET",
                "/v1/rooms",
                self.list_rooms,
                Auth.USER,
                [ResponseSpec(200, "A page of room ids", RoomsPage)],
                parameters=(AFTER_ROOM, LIMIT, ROOM_NAME, FORMER_ROOMS),
            ),
            Operation(
                "GET",
                "/v1/invitations",
                self.list_invitations,
                Auth.USER,
                [ResponseSpec(200, "The unanswered invitations", InvitationList)],
            ),
            Operation(
                "GET",
                "/v1/rooms/{room}/records",
                self.list_room_records,
                Auth.USER,
                [records],
                parameters=(ROOM, AFTER, LIMIT),
                errors=(NotFoundError,),
            ),
            Operation(
                "POST",
                "/v1/rooms/{room}/records",
                self.append_room,
                Auth.USER,
                [head],
                request_body=AppendRequest,
                parameters=(ROOM,),
                errors=(*_APPEND_ERRORS, NotFoundError, LimitReachedError),
            ),
            Operation(
                "GET",
                "/v1/rooms/{room}/keys",
                self.list_room_keys,
                Auth.USER,
                [ResponseSpec(200, "A page of sealed keys", KeysPage)],
                parameters=(ROOM, AFTER, LIMIT),
                errors=(NotFoundError,),
            ),
        ]

    async def get_bus(self, request: web.Request) -> web.Response:
        """Get the bus id and the NATS endpoint.

        Clients must compare the id with the one they expect before trusting anything else.
        """
        await self._queries.sync_if_uninitialized()
        nats_endpoint = self._nats_endpoint()
        return json_response(
            BusView(
                bus=self._queries.bus_id(),
                nats_host=nats_endpoint.host,
                nats_port=nats_endpoint.port,
                nats_tls=nats_endpoint.tls,
                nats_private=nats_endpoint.private,
                nats_relay=nats_endpoint.relay,
                public_url=request.get(PUBLIC_URL),
                nodes=self._node_urls(),
            )
        )

    async def create_bus(self, request: web.Request) -> web.Response:
        """Create the bus from its first record. Requires the bootstrap token."""
        token = bootstrap_token(request)
        self._membership.check_token(token)  # before reading the body
        body = parse_model(
            CreateBusRequest, await read_body(request, self._limits.record_body, self._limits.body_timeout)
        )
        return _append_response(await self._membership.create_bus(token, body.record.encode()))

    async def get_invite(self, request: web.Request) -> web.Response:
        """Get the details of the invite that signed the request."""
        caller = await self._invite_authenticator.authenticate(request)
        invite, head, linked = self._queries.get_invite(caller.user, int(self._clock()))
        device = invite.request.device.nkey if invite.request else None
        return json_response(JoinView(head=_head_view(head), handle=invite.handle, requested_by=device, linked=linked))

    async def join(self, request: web.Request) -> web.Response:
        """Redeem an invite, to join the bus or to ask to be linked as a device."""
        caller = await self._invite_authenticator.authenticate(request, self._limits.record_body)
        self._limit_appends(caller.device.nkey, 1)
        body = parse_model(JoinRequest, caller.body)
        return _append_response(await self._membership.join(caller.user, body.record.encode()))

    async def list_directory_records(self, request: web.Request) -> web.Response:
        """List the directory's records."""
        caller = await self._authenticator.authenticate(request)
        return _records_response(await self._queries.get_directory_page(caller.user, *_page_params(request)))

    async def append_directory(self, request: web.Request) -> web.Response:
        """Append a directory record, to change users, their devices or invites.

        Idempotent: resending a stored record returns the same head.
        """
        caller = await self._authenticator.authenticate(request, self._limits.record_body)
        self._limit_appends(caller.device.nkey, 1)
        body = parse_model(AppendRequest, caller.body)
        return _append_response(await self._membership.append_directory(caller.user, *_decode_append(body)))

    async def list_rooms(self, request: web.Request) -> web.Response:
        """List the ids of the caller's accepted rooms."""
        caller = await self._authenticator.authenticate(request)
        limit = page_size(request.query)
        after = request.query.get("after", "")
        if after:
            check_room_id(after)
        name, former = request.query.get("name"), bool(query_int(request.query, "former", 0, 1))
        room_ids = await self._authorizer.list_rooms(caller.user, after, limit + 1, name, former=former)
        has_more = len(room_ids) > limit
        return json_response(RoomsPage(rooms=room_ids[:limit], next=room_ids[limit - 1] if has_more else None))

    async def list_invitations(self, request: web.Request) -> web.Response:
        """List the caller's unanswered invitations to rooms, except those whose inviter was revoked."""
        caller = await self._authenticator.authenticate(request)
        records = await self._queries.get_invitations(caller.user)
        views = [InvitationView(create=create.decode("ascii"), add=add.decode("ascii")) for create, add in records]
        return json_response(InvitationList(invitations=views))

    async def list_room_records(self, request: web.Request) -> web.Response:
        """List a room's records. Former members see them up to their removal."""
        caller = await self._authenticator.authenticate(request)
        return _records_response(
            await self._queries.get_room_page(caller.user, request.match_info["room"], *_page_params(request))
        )

    async def append_room(self, request: web.Request) -> web.Response:
        """Append a room record with the sealed keys it commits to. The first record creates the room.

        Idempotent: resending a stored record returns the same head.
        """
        caller = await self._authenticator.authenticate(request, MAX_REQUEST_BYTES)
        # Sealed keys are stored permanently too, so a large body counts as several records.
        self._limit_appends(caller.device.nkey, max(1, len(caller.body) // self._limits.record_body))
        room, body = check_room_id(request.match_info["room"]), parse_model(AppendRequest, caller.body)
        return _append_response(await self._membership.append_room(caller.user, room, *_decode_append(body)))

    async def list_room_keys(self, request: web.Request) -> web.Response:
        """List the room keys sealed to the caller."""
        caller = await self._authenticator.authenticate(request)
        keys = await self._queries.get_sealed_keys(caller.user, request.match_info["room"], *_page_params(request))
        return json_response(KeysPage(keys=[SealedKey(sequence=key.position, sealed=b64u(key.value)) for key in keys]))
