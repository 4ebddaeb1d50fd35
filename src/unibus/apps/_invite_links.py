"""Invites someone who has only a browser, through a web host. The command line and the web interface share this."""

import asyncio
import json
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress

from yarl import URL

from unibus import Client, Room
from unibus._errors import UnreachableError
from unibus._util.addresses import try_parse_base_url
from unibus.admin import Admin, InviteToken
from unibus.apps import outbound
from unibus.errors import AccessError, ConstraintError, ForbiddenError, InvalidInputError, UnibusError

LINK_TTL = 7 * 86400  # seconds
_HOST_TIMEOUT = 60  # seconds
_JOIN_TIMEOUT = 2  # seconds for the host's join to reach our node
_MAX_RESPONSE_BYTES = 1024
_HISTORY = {"shared": "everything, including all earlier messages and files", "since-join": "what is sent from now on"}
TakeToken = Callable[[InviteToken], Awaitable[str | None]]
"""Has the host join with a token, and returns why that failed, if it did."""


def parse_origin(text: str) -> URL:
    """Parse the address of a web interface or a push service."""
    url = try_parse_base_url(text)
    if url is None or url.scheme != "https" or url.path != "/":
        raise InvalidInputError(f"invalid URL {text!r}: expected https://NAME or https://NAME:PORT, with no path")
    return url.origin()


async def open_own_rooms(client: Client, names: Iterable[str]) -> list[Room]:
    """Open the rooms that a new user is to be added to, each once."""
    rooms = {}
    for name in names:
        room = await client.room(name)
        if room.role != "owner" or room.archived or room.is_direct:
            raise ForbiddenError(f"cannot add members to {name!r}: choose a room that you own, not archived or direct")
        rooms[room.id] = room
    return list(rooms.values())


def describe_link(handle: str, host: URL, rooms: list[Room]) -> list[str]:
    """Say what the host will be able to do and to read. Have this confirmed before `create_link`."""
    return [
        f"{host} will hold the keys of {handle}. Whoever controls it can write and approve as {handle}, "
        "and read their direct messages and every room that they are added to.",
        *map(describe_history, rooms),
    ]


def describe_history(room: Room) -> str:
    """Say how much of a room a new member's host can read."""
    return f"In {room.name}, it can read {_HISTORY[room.history_policy]}."


async def create_link(
    client: Client, handle: str, host: URL, rooms: list[Room], ttl: int = LINK_TTL, take_token: TakeToken | None = None
) -> tuple[str, list[str]]:
    """Have the host join as the new user, and add the rooms. Return the link, and what went wrong after the join.

    A host that is this very process passes `take_token`, since it may not reach its own public address.
    """
    if any(user.handle == handle and user.host for user in await client.users()):  # an interrupted attempt, perhaps
        advice = f"for a new link, ask the host's operator to reset {handle}, and add any missing rooms as usual"
        raise ConstraintError(f"{handle} already has an account: {advice}")
    token = await client.admin.invite_user(ttl=ttl, handle=handle, include_ca=False, host=str(host))
    refusal = await (take_token(token) if take_token else _send_token(str(host), token))
    if not await _has_joined(client.admin, token, expected=refusal is None):
        reason = refusal or "it responded but did not use the invite, so check the address"
        raise ConstraintError(f"{host} did not create the user {handle}: {reason}. Nobody was added: try again")
    problems = []
    if refusal:
        problems.append(f"{host} created the user but then failed, so check that the link opens: {refusal}")
    problems += await add_to_rooms(handle, rooms)
    return f"{host}/#invite={token.text}", problems


async def add_to_rooms(handle: str, rooms: Iterable[Room]) -> list[str]:
    """Add a link's user to rooms. Return the failures instead of raising, because the link must not be lost."""
    problems = []
    for room in rooms:
        try:
            await room.add(handle)
        except UnibusError as error:
            problems.append(f"{handle} was not added to {room.name}, so add them later: {error.message}")
    return problems


async def _has_joined(admin: Admin, token: InviteToken, *, expected: bool) -> bool:
    """Ask the directory, because a response can be lost or come from any web server. Withdraw an unused invite."""
    if expected:  # a needless withdrawal would be audited as a refused request
        with suppress(TimeoutError, AccessError):
            async with asyncio.timeout(_JOIN_TIMEOUT):
                return bool(await admin.wait_for_join(token))
    with suppress(AccessError):  # either this fails, or a join that is still under way does
        await admin.withdraw_invite(token)
    with suppress(AccessError):
        return bool(await admin.wait_for_join(token))
    return False


async def _send_token(host: str, token: InviteToken) -> str | None:
    """Ask the host to join, and return why that failed, if it did."""
    headers = {"X-Invite": token.text, "Origin": host, "X-Requested-With": "unibus"}
    url = URL(f"{host}/api/host")
    try:
        async with outbound.request("POST", url, timeout=_HOST_TIMEOUT, headers=headers) as response:
            if response.status == 200:
                return None
            if response.status in {401, 404, 405}:  # the route exists only with hosting
                return "it does not host users, so ask its operator to turn hosting on"
            with suppress(ValueError, LookupError, TypeError, RecursionError):
                return str(json.loads(await response.content.read(_MAX_RESPONSE_BYTES))["message"])
            return f"it answered with HTTP status {response.status}, so check that unibus ui runs there"
    except UnreachableError as error:
        return f"it cannot be reached ({error.message})"
