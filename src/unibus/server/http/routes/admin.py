"""The administrative endpoints: usage, backups, verification, abandoned rooms and the cluster."""

from contextlib import AsyncExitStack, aclosing

from aiohttp import web

from unibus._errors import BrokerUnavailableError, DataDamagedError, RecoveryCodeRequiredError, StorageUnavailableError
from unibus.errors import ConstraintError, ForbiddenError, LimitReachedError, NotFoundError
from unibus.model.api.backup import PartialBackupRequest
from unibus.model.api.progress import CONTENT_TYPE
from unibus.model.api.schemas import MAX_REQUEST_BYTES, NodeName, RemovedNodeView, ReplicaCount, ReplicaCountView
from unibus.model.api.usage import ConnectionList, RoomUsagePage
from unibus.model.names import check_room_id
from unibus.server.http.body import send_block
from unibus.server.http.operations import Parameter, ResponseSpec, RouteTable
from unibus.server.http.parameters import AFTER_ROOM, LIMIT, ROOM, page_size, query_int
from unibus.server.http.progress import ProgressStream
from unibus.server.http.routing import SignedCall

_BACKUP_TYPE = "application/octet-stream"
ALLOW_MESSAGE_LOSS = Parameter(
    "allow_message_loss",
    "query",
    "1 to create the backup even if messages have been lost",
    {"type": "integer", "minimum": 0, "maximum": 1, "default": 0},
)
_BACKUP_ERRORS = (ForbiddenError, NotFoundError, LimitReachedError, StorageUnavailableError, BrokerUnavailableError)
_CLUSTER_ERRORS = (ForbiddenError, ConstraintError, BrokerUnavailableError, StorageUnavailableError)

routes = RouteTable()


@routes.add(
    "GET",
    "/v1/usage/connections",
    ResponseSpec(200, "The connections", ConnectionList),
    errors=(ForbiddenError, BrokerUnavailableError),
)
async def list_connections(call: SignedCall) -> ConnectionList:
    """List the open NATS connections of all nodes. Requires an admin."""
    connections = await call.api.usage.list_connections(call.user)
    call.recheck_admin()
    return connections


@routes.add(
    "GET",
    "/v1/usage/rooms",
    ResponseSpec(200, "A page of rooms", RoomUsagePage),
    parameters=(AFTER_ROOM, LIMIT),
    errors=(ForbiddenError, BrokerUnavailableError),
)
async def list_room_usage(call: SignedCall) -> RoomUsagePage:
    """List what every room stores. Requires an admin."""
    query = call.request.query
    after = query.get("after", "")
    if after:
        check_room_id(after)
    page = await call.api.usage.list_rooms(call.user, after, page_size(query))
    call.recheck_admin()
    return page


@routes.add(
    "GET",
    "/v1/backup",
    ResponseSpec(200, "A progress stream whose result is the unsigned archive", _BACKUP_TYPE),
    parameters=(ALLOW_MESSAGE_LOSS,),
    errors=(*_BACKUP_ERRORS, DataDamagedError),
    long_running=True,
)
async def download_backup(call: SignedCall) -> web.StreamResponse:
    """Prepare and download a backup. Requires an admin or a backup user."""
    allow_loss = bool(query_int(call.request.query, ALLOW_MESSAGE_LOSS.name, 0, 1))
    return await _send_backup(call, allow_message_loss=allow_loss)


@routes.add(
    "POST",
    "/v1/backup",
    ResponseSpec(200, "A progress stream whose result is the unsigned archive", _BACKUP_TYPE),
    max_body=MAX_REQUEST_BYTES,
    errors=(*_BACKUP_ERRORS, DataDamagedError, ConstraintError),
    long_running=True,
)
async def download_partial_backup(call: SignedCall, body: PartialBackupRequest) -> web.StreamResponse:
    """Prepare and download a backup without some short-lived rooms' messages. Requires an admin or a backup user."""
    return await _send_backup(call, omitted=frozenset(body.omit.split()))


@routes.add(
    "GET",
    "/v1/backup/rooms",
    ResponseSpec(200, "A progress stream whose result has the rooms' sizes", CONTENT_TYPE),
    errors=_BACKUP_ERRORS,
    long_running=True,
)
async def measure_backup_rooms(call: SignedCall) -> web.StreamResponse:
    """Estimate the sizes of the rooms that a backup can leave out. Requires an admin or a backup user."""
    stream = ProgressStream(call.request)
    return await stream.finish(await stream.run(call.api.backups.measure_rooms(call.user)))


async def _send_backup(
    call: SignedCall, *, allow_message_loss: bool = False, omitted: frozenset[str] = frozenset()
) -> web.StreamResponse:
    stream = ProgressStream(call.request, _BACKUP_TYPE)
    async with AsyncExitStack() as stack:
        backup = call.api.backups.prepare(
            call.user, stream.update, allow_message_loss=allow_message_loss, omitted=omitted
        )
        prepared = await stream.run(stack.enter_async_context(backup))
        await stream.start_result(prepared.size)
        async with aclosing(call.api.user_auth.while_active(call.caller.device, prepared.blocks)) as blocks:
            async for block in blocks:
                await send_block(stream.response, block)
    return stream.response


@routes.add(
    "POST",
    "/v1/verify",
    ResponseSpec(200, "A progress stream whose result lists the damage", CONTENT_TYPE),
    errors=_BACKUP_ERRORS,
    long_running=True,
)
async def verify_storage(call: SignedCall) -> web.StreamResponse:
    """Verify all stored data and update the node's health. Requires an admin or a backup user."""
    stream = ProgressStream(call.request)
    return await stream.finish(await stream.run(call.api.backups.find_damage(call.user, stream.update)))


@routes.add(
    "DELETE",
    "/v1/rooms/{room}/content",
    ResponseSpec(204, "Deleted"),
    parameters=(ROOM,),
    errors=(ForbiddenError, RecoveryCodeRequiredError, NotFoundError, StorageUnavailableError, BrokerUnavailableError),
)
async def purge_room(call: SignedCall) -> None:
    """Delete the messages and blobs of a room with no active members. Requires an admin. Records are kept."""
    await call.api.abandoned.purge(call.caller.device, call.room)


@routes.add(
    "POST",
    "/v1/cluster/replicas",
    ResponseSpec(200, "The new replica count; replication may still be in progress", ReplicaCountView),
    errors=_CLUSTER_ERRORS,
)
async def set_replicas(call: SignedCall, body: ReplicaCount) -> ReplicaCountView:
    """Raise the replica count of records, messages and blobs, without downtime. Requires an admin."""
    await call.api.cluster.set_replicas(call.user, body.replicas)
    return ReplicaCountView(replicas=body.replicas)


@routes.add(
    "POST",
    "/v1/cluster/remove",
    ResponseSpec(200, "The removed node", RemovedNodeView),
    errors=(*_CLUSTER_ERRORS, NotFoundError),
)
async def remove_node(call: SignedCall, body: NodeName) -> RemovedNodeView:
    """Remove a permanently lost node. Requires an admin. A live node cannot be removed."""
    await call.api.cluster.remove(call.user, body.node)
    return RemovedNodeView(node=body.node)
