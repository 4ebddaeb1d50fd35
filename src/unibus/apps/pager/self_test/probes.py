"""Collects the evidence about a whole server: its public address, its certificate, its disk and its gateway."""

import asyncio
import shutil
import time
from collections.abc import Callable, Iterable
from contextlib import suppress

from pydantic import BaseModel, ValidationError
from yarl import URL

from unibus import profiles
from unibus._machine.disk_reserve import reserve_size
from unibus._machine.server_layout import GATEWAY_NAME, ServerLayout
from unibus.apps import outbound
from unibus.apps._public_address import probe_address
from unibus.apps._server import has_gateway
from unibus.apps._sources.checks import OWN_ROOM_SUFFIX
from unibus.apps._sources.management import LocalGateway
from unibus.apps._sources.tokens import open_tokens
from unibus.apps.pager.rooms.feed import RoomFeed
from unibus.apps.pager.rooms.kinds import is_gateway_check
from unibus.apps.pager.self_test.certificate import read_validity
from unibus.apps.pager.self_test.verdict import Evidence, ServerEvidence, find_failure
from unibus.errors import UnibusError

# In seconds.
INTERVAL = 120.0
RETRY_INTERVAL = 20.0  # after a failure, so that only repeated failures page
GATEWAY_TIMEOUT = 10.0


class _GatewayHealth(BaseModel):
    """The body of the gateway's `/v1/health`."""

    healthy: bool
    reason_codes: frozenset[str] = frozenset({"other"})


class ServerProbes:
    """Probes the server at `origin`, once for all users whom it serves.

    Attributes:
        evidence: The latest results, or None before the first.
        check_rooms: The ids of the rooms in which the gateway watches a source's check.
        lost_rooms: By room id, why the gateway cannot use a room, as of when it could last use the bus.
    """

    def __init__(self, origin: str, layout: ServerLayout) -> None:
        self.evidence: ServerEvidence | None = None
        self.check_rooms: set[str] = set()
        self.lost_rooms: dict[str, str] = {}
        self._origin = origin
        self._layout = layout
        self._had_gateway = False  # at the latest probe

    @property
    def watches_gateway(self) -> bool:
        """Whether the server has a gateway. A new gateway counts at once, so its heartbeat never pages by itself."""
        return self._had_gateway or has_gateway()

    async def run(self, on_result: Callable[[], None]) -> None:
        """Probe until cancelled."""
        while True:
            self._read_gateway_files()
            address, reasons = await asyncio.gather(probe_address(self._origin, self._layout), self.ask_gateway())
            validity = read_validity(self._layout)
            has_expired = validity is not None and validity.expires_at <= time.time()
            self.evidence = ServerEvidence(
                address=address,
                has_certificate_expired=has_expired,
                gateway_reasons=reasons,
                is_disk_full=_is_disk_full(self._layout),
                are_tokens_missing=_are_tokens_missing(),
                has_unused_gateway=_has_unused_gateway(),
            )
            self._update_lost_rooms(reasons)
            on_result()
            failure = find_failure(Evidence(server=self.evidence))
            await asyncio.sleep(RETRY_INTERVAL if failure or self.lost_rooms else INTERVAL)

    def _read_gateway_files(self) -> None:
        self._had_gateway = has_gateway()
        if not self._had_gateway:
            return
        with suppress(UnibusError):  # the gateway fails on the same file, and that is reported
            profile = profiles.load_profile(GATEWAY_NAME)
            self.check_rooms = {token.first_room_id() for token in open_tokens(profile).list() if token.heartbeat}

    def _update_lost_rooms(self, reasons: frozenset[str] | None) -> None:
        """Read the details from the gateway's status file, because its health report names no room."""
        if reasons == frozenset():
            self.lost_rooms = {}
        elif reasons == frozenset({"room-lost"}):
            saved = {}
            with suppress(UnibusError):
                saved = LocalGateway(profiles.load_profile(GATEWAY_NAME)).status.load().lost_rooms
            self.lost_rooms = saved or self.lost_rooms or {"unknown": "the server's log names the room"}

    async def ask_gateway(self) -> frozenset[str] | None:
        """Return the reasons for which the gateway is unhealthy at this moment, or None if it does not respond."""
        if not has_gateway():
            return frozenset()
        url = URL(self._layout.gateway_url) / "v1/health"
        with suppress(UnibusError, ValidationError):
            async with outbound.request("GET", url, timeout=GATEWAY_TIMEOUT) as response:
                report = _GatewayHealth.model_validate_json(await response.read())
                return frozenset() if report.healthy else report.reason_codes
        return None


def _is_disk_full(layout: ServerLayout) -> bool:
    with suppress(OSError):  # a server beside a remote node has no data directory
        usage = shutil.disk_usage(layout.data_dir)
        return layout.has_live_bus() and usage.free < reserve_size(usage.total)
    return False


def _are_tokens_missing() -> bool:
    """A server starts its gateway only once the token file exists, and no command deletes only that file."""
    with suppress(UnibusError):  # there is no gateway, or the gateway reports the error itself
        gateway = LocalGateway(profiles.load_profile(GATEWAY_NAME))
        return gateway.status.load().in_server and not has_gateway()
    return False


def _has_unused_gateway() -> bool:
    """Whoever ran `unibus gateway init --name` here, and never started that gateway, expects the server to run it."""
    if has_gateway():
        return False
    with suppress(UnibusError):  # a damaged profile says nothing about this server
        gateways = map(LocalGateway, profiles.list_profiles())
        return any(gateway.tokens.list() and not gateway.has_run for gateway in gateways)
    return False


def measure_heartbeat_age(feeds: Iterable[RoomFeed], gateway: str | None) -> float | None:
    """Return the seconds since the last heartbeat of the user `gateway`, or None if these rooms expect none."""
    ages = []
    for feed in feeds:
        room = feed.room
        if not room.name.endswith(OWN_ROOM_SUFFIX) or not room.role or room.archived:
            continue
        for check in feed.state.items.checks.values():
            sender = check.message.sender_id
            is_expected = check.is_active or room.may_write(sender)  # a member's Resolve alone is no repair
            if sender == gateway and is_gateway_check(check.message) and is_expected:
                ages.append(time.time() - max(check.heard_at.timestamp(), feed.blocked_at))
    return min(ages, default=None)
