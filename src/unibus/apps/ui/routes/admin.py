"""Users, invites, the audit log and the nodes. The bus enforces the permissions."""

from collections import deque

import segno

from unibus import Role
from unibus.admin import Revocation
from unibus.apps._invite_links import create_link, describe_link, open_own_rooms, parse_origin
from unibus.apps.ui.routes.fields import Address
from unibus.apps.ui.routes.table import Audience, Call, Params, RouteTable
from unibus.apps.ui.views.devices import DeviceTokenView, device_token_view
from unibus.apps.ui.views.operations import AuditEntryView, AuditView, NodeView, RoomStorageView
from unibus.apps.ui.views.people import InviteView, UserView, invite_view, user_views
from unibus.apps.ui.views.rooms import retention_view

MAX_AUDIT_ENTRIES = 200
routes = RouteTable()


@routes.get("/api/users", Audience.PAIRED)
async def _list_users(call: Call) -> list[UserView]:
    return user_views(call.client, call.session.preferences.verified)


class _AdminChange(Params):
    recovery_code: str | None = None


class _User(_AdminChange):
    handle: str


@routes.post("/api/directory/revoke_user")
async def _revoke_user(call: Call, params: _User) -> Revocation:
    return await call.client.admin.revoke_user(params.handle, recovery_code=params.recovery_code)


class _UserRole(_User):
    role: Role


@routes.post("/api/directory/set_role")
async def _set_role(call: Call, params: _UserRole) -> None:
    await call.client.admin.set_role(params.handle, params.role, recovery_code=params.recovery_code)


@routes.get("/api/invites")
async def _list_invites(call: Call) -> list[InviteView]:
    return [invite_view(invite) for invite in reversed(await call.client.admin.invites())]


class _NewInvite(_AdminChange):
    role: Role
    ttl: int
    handle: str | None = None
    url: Address | None = None
    rooms: tuple[str, ...] = ()


@routes.post("/api/invites")
async def _create_invite(call: Call, params: _NewInvite) -> DeviceTokenView:
    token = await call.client.admin.invite_user(
        params.role, ttl=params.ttl, handle=params.handle, url=params.url or None, recovery_code=params.recovery_code
    )
    if params.rooms:
        call.session.preferences.invite_rooms[token.id] = list(params.rooms)
    return device_token_view(token)


class _NewLink(Params, str_strip_whitespace=True):
    handle: str
    via: Address
    rooms: tuple[str, ...] = ()


@routes.post("/api/invites/describe_link")
async def _describe_link(call: Call, params: _NewLink) -> list[str]:
    return describe_link(params.handle, parse_origin(params.via), await open_own_rooms(call.client, params.rooms))


@routes.post("/api/invites/create_link")
async def _create_link(call: Call, params: _NewLink) -> dict[str, object]:
    rooms = await open_own_rooms(call.client, params.rooms)
    link, problems = await create_link(call.client, params.handle, parse_origin(params.via), rooms)
    qr_code = segno.make_qr(link).svg_data_uri(light="white", omitsize=True)
    return {"link": link, "qr_code": qr_code, "problems": problems}


@routes.post("/api/invites/{invite}/withdraw")
async def _withdraw_invite(call: Call) -> None:
    await call.client.admin.withdraw_invite(call.path("invite"))


class _AuditFilter(Params, str_strip_whitespace=True, str_to_lower=True):
    actor: str = ""
    text: str = ""
    outcome: str = ""

    def matches(self, entry: AuditEntryView) -> bool:
        searchable = (
            f"{entry.action} {entry.origin} {entry.actor} {entry.device} {entry.target} {entry.details}".lower()
        )
        return self.actor in entry.actor.lower() and self.outcome in entry.outcome and self.text in searchable


@routes.get("/api/audit")
async def _search_audit_log(call: Call, params: _AuditFilter) -> AuditView:
    matches: deque[AuditEntryView] = deque(maxlen=MAX_AUDIT_ENTRIES)
    after = total = 0
    while (entries := await call.client.admin.audit_log(after)) and entries[-1].number > after:
        after = entries[-1].number
        for entry in entries:
            details = {name: _label(call, str(value)) for name, value in entry.details.items()}
            signer, devices = details.pop("by", ""), details.pop("device", "")
            target = _label(call, entry.target or (entry.actor if devices else ""))
            view = AuditEntryView(
                number=entry.number,
                at=entry.at,
                actor=_label(call, entry.actor),
                device=signer,
                action=entry.action,
                target=", ".join(f"{target}/{name}" for name in devices.split(",")) if devices else target,
                outcome=entry.outcome,
                origin=entry.origin,
                details=", ".join(f"{name}: {value}" for name, value in details.items()),
            )
            if params.matches(view):
                matches.appendleft(view)
                total += 1
    return AuditView(entries=list(matches), total=total)


def _label(call: Call, value: str) -> str:
    """Replace a known user key, device key, invite key or room id with a short name."""
    directory = call.client.admin.directory
    if feed := call.session.feeds.get(value.removeprefix("room/")):
        return feed.room.name
    if user := directory.users.get(value):
        return user.handle
    if device := directory.devices.get(value):
        return f"{directory.users[device.user_id].handle}/{device.name}"
    if invite := directory.invites.get(value):
        return f"invite {value[:8]}… by {invite.inviter}"
    if handle := directory.device_invites.get(value):
        return f"device token {value[:8]}… by {handle}"
    return value


@routes.get("/api/nodes")
async def _list_nodes(call: Call) -> list[NodeView]:
    names = call.session.node_names
    nodes: dict[str, NodeView] = {}
    for node in await call.client.admin.health():
        if node.health:
            names[node.url] = node.health.node
        name = names.get(node.url, node.url)
        if node.health or name not in nodes:  # a node can have several URLs
            health = node.health.model_dump(mode="json") if node.health else None
            nodes[name] = NodeView(
                name=name, url=node.url, health=health, error=node.error.message if node.error else None
            )
    return [nodes[name] for name in sorted(nodes)]


@routes.get("/api/storage")
async def _list_room_storage(call: Call) -> list[RoomStorageView]:
    rooms = []
    for room in await call.client.rooms():
        sizes = [blob.size for blob in await room.blobs()]
        rooms.append(
            RoomStorageView(name=room.name, files=len(sizes), bytes=sum(sizes), retention=retention_view(room))
        )
    return rooms
