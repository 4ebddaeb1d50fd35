"""Devices and the recovery code. Tokens and codes travel only in POST bodies, and nothing here keeps them."""

import asyncio
from datetime import datetime

from unibus.admin import Revocation, new_recovery_code
from unibus.apps.ui.routes.fields import Address
from unibus.apps.ui.routes.table import Audience, Call, Params, RouteTable
from unibus.apps.ui.views.devices import (
    DeviceRevocationView,
    DeviceTokenView,
    DeviceView,
    device_token_view,
    device_view,
)
from unibus.crypto.invites import read_token
from unibus.crypto.recovery import read_recovery_code
from unibus.errors import InvalidInputError

LONG_POLL_TIMEOUT = 20.0  # seconds; browsers give up on a request before a token expires
routes = RouteTable()


class _Owner(Params):
    handle: str | None = None


@routes.get("/api/devices")
async def _list_devices(call: Call, params: _Owner) -> list[DeviceView]:
    return [device_view(call.client, device) for device in await call.client.devices.list(params.handle)]


@routes.get("/api/devices/revoked", Audience.PAIRED)
async def _name_revoked_devices(call: Call) -> dict[str, str]:
    directory = call.client.admin.directory
    return {device: directory.devices[device].name for device in directory.revoked_devices}


class _Notice(Params):
    id: str


@routes.post("/api/devices/confirm")
async def _confirm(call: Call, params: _Notice) -> None:
    await call.client.devices.confirm(*(item.id for item in call.client.devices.unconfirmed if item.id == params.id))


class _Device(Params):
    name: str


class _NewDevice(_Device):
    url: Address | None = None


@routes.post("/api/devices/invite")
async def _invite(call: Call, params: _NewDevice) -> DeviceTokenView:
    return device_token_view(await call.client.devices.invite(params.name, url=params.url or None))


class _Token(Params):
    token: str


@routes.post("/api/devices/wait")
async def _wait_for_request(call: Call, params: _Token) -> bool:
    try:
        async with asyncio.timeout(LONG_POLL_TIMEOUT):
            await call.client.devices.wait_for_request(read_token(params.token))
    except TimeoutError:
        return False
    return True


@routes.post("/api/devices/withdraw")
async def _withdraw(call: Call, params: _Token) -> None:
    await call.client.admin.withdraw_invite(read_token(params.token))


class _Approval(_Device, _Token):
    digits: str


@routes.post("/api/devices/approve")
async def _approve(call: Call, params: _Approval) -> None:
    await call.client.devices.approve(read_token(params.token), params.name, params.digits)


@routes.get("/api/devices/suspects")
async def _list_suspects(call: Call, params: _Device) -> list[DeviceView]:
    """List the devices that would be revoked together with a lost one."""
    await call.client.devices.list()  # the plan is as of the last sync
    plan = call.client.devices.plan_revocation(params.name)
    return [device_view(call.client, device) for device in plan if device.name != params.name]


class _Revocation(Params):
    names: list[str]
    keep: tuple[str, ...] = ()


@routes.post("/api/devices/revoke")
async def _revoke(call: Call, params: _Revocation) -> DeviceRevocationView:
    client = call.client
    revocation = await client.devices.revoke(*params.names, keep=params.keep)
    suspect = client.devices.suspect_recovery_key(revocation)
    return DeviceRevocationView(
        revocation=revocation, suspect_code_at=suspect.added_at.timestamp() if suspect else None
    )


class _Review(Params):
    names: list[str]
    since: datetime | None = None


@routes.post("/api/devices/review")
async def _review(call: Call, params: _Review) -> Revocation:
    return await call.client.devices.review(*params.names, since=params.since)


class _Lock(Params):
    recovery_code: str | None = None
    handle: str
    keep: tuple[str, ...] = ()


@routes.post("/api/devices/lock")
async def _lock(call: Call, params: _Lock) -> list[str]:
    locked = await call.client.devices.lock(params.handle, keep=params.keep, recovery_code=params.recovery_code)
    return [device.name for device in locked]


class _CurrentCode(Params):
    current: str | None = None


@routes.post("/api/recovery-code/generate")
async def _generate_code(call: Call, params: _CurrentCode) -> str:
    """Check the code to replace first, so that nobody writes down a new one that cannot be registered."""
    if params.current is not None and not call.client.devices.is_recovery_code(params.current):
        raise InvalidInputError("this is not your current recovery code: the list of devices shows its date")
    return new_recovery_code()


class _NewCode(_CurrentCode):
    code: str
    retyped: str


@routes.post("/api/recovery-code/register")
async def _register_code(call: Call, params: _NewCode) -> None:
    if read_recovery_code(params.retyped) != read_recovery_code(params.code):
        raise InvalidInputError("this is not the new code: type the one that you have just written down")
    await call.client.devices.set_recovery_code(params.code, current=params.current)
