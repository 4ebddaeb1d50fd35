"""Breaks each link between a sender and a phone, and repairs it. The small disk needs root."""

import asyncio
import os
import signal
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
import pytest_asyncio

from tests.support.directories import find_files
from tests.support.pki import HOUR
from tests.support.processes import nats_server_pids
from tests.support.proxies import ProxyState
from tests.support.push_service import Subscriber
from tests.system.serve.small_disk import MIB, leave_free
from tests.system.serve.watched_server import WatchedServer, prepare_server
from unibus import Client, connect
from unibus._util.tasks import cancel_tasks
from unibus.client._logs import changes
from unibus.crypto.roomkey import EpochRef, seal_to
from unibus.profiles import load_identity

pytestmark = [pytest.mark.timeout(600), pytest.mark.asyncio(loop_scope="module")]
ALL_CLEAR = "Alerts can arrive again"
UNREACHABLE = "Sources cannot reach the server"
NO_BUS = "No connection to the message server"
GATEWAY_DOWN = "The server is not accepting alerts"
ROOM_LOST = "Sources cannot send to one of your rooms"


@dataclass(frozen=True)
class Household:
    """A server and its phones. Of the two hosted users, only `member` is in a room with a check."""

    watched: WatchedServer
    owner: Subscriber
    member: Subscriber
    bystander: Subscriber


def connect_as(watched: WatchedServer, key: str) -> AbstractAsyncContextManager[Client]:
    return connect(watched.server.layout.node_url, load_identity(watched.server.shell.identity.with_name(key)))


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def shared_household(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Household]:
    async with prepare_server(tmp_path_factory.mktemp("self-test")) as watched:
        await watched.start()
        async with connect_as(watched, "identity.nk") as ada:
            invites = [await ada.admin.invite_user(handle=handle, host=watched.origin) for handle in ("bob", "eve")]
            member, bystander = [await watched.host_user(invite.text) for invite in invites]
            jobs = await ada.create_room("jobs")
            await jobs.add("bob")
            await jobs.add("gateway")
        await watched.run("gateway", "token", "add", "nightly", "--write", "jobs", "--expect", "1d")
        yield Household(watched, await watched.pair_owner(), member, bystander)


@pytest_asyncio.fixture(loop_scope="module")
async def household(shared_household: Household) -> Household:
    """The shared server, healthy and without earlier notifications."""
    await shared_household.watched.wait_for_pings()
    for phone in (shared_household.owner, shared_household.member, shared_household.bystander):
        await take_pushes(phone)
    return shared_household


async def take_pushes(phone: Subscriber) -> list[Any]:
    return [await phone.receive() for _ in range(phone.inbox.qsize())]


def select_pages(pushes: list[Any]) -> list[Any]:
    return [push for push in pushes if push["requireInteraction"]]


@asynccontextmanager
async def paging_early(watched: WatchedServer) -> AsyncIterator[None]:
    watched.page_early_file.touch()
    try:
        yield
    finally:
        watched.page_early_file.unlink()


@asynccontextmanager
async def expire_certificate(watched: WatchedServer) -> AsyncIterator[None]:
    watched.proxy.replace_certificate(expires_in=-HOUR)
    try:
        yield
    finally:
        watched.proxy.replace_certificate(expires_in=24 * HOUR)


@asynccontextmanager
async def stop_outer_proxy(watched: WatchedServer) -> AsyncIterator[None]:
    await watched.proxy.set_state(ProxyState.DISCONNECTED)
    try:
        yield
    finally:
        await watched.proxy.set_state(ProxyState.OPEN)


@asynccontextmanager
async def fill_disk(watched: WatchedServer, free: int = 0) -> AsyncIterator[None]:
    try:
        with suppress(OSError):  # the server has written something since the free space was measured
            leave_free(watched.disk, free + MIB)
            leave_free(watched.disk, free)
        yield
    finally:
        (watched.disk / "filler").unlink()


@asynccontextmanager
async def exhaust_quota(watched: WatchedServer) -> AsyncIterator[None]:
    """The gateway's user stores more than will be free beyond the node's reserve of 32 MiB."""
    async with connect_as(watched, "gateway.nk") as gateway:
        room = await gateway.create_room("bulk")
        for _ in range(120):
            await room.send(os.urandom(MIB // 4))
    async with fill_disk(watched, free=52 * MIB):
        yield


@asynccontextmanager
async def signal_part(part: str, number: int, watched: WatchedServer) -> AsyncIterator[None]:
    """The part stays dead or frozen, because its supervisor is frozen too."""
    supervisor = watched.server.process
    assert supervisor is not None
    pid = watched.server.pids()[part]
    supervisor.send_signal(signal.SIGSTOP)
    await asyncio.to_thread(os.waitid, os.P_PID, supervisor.pid, os.WSTOPPED)  # or it could still reap the part
    try:
        os.kill(pid, number)
        yield
    finally:
        os.kill(pid, signal.SIGCONT)
        supervisor.send_signal(signal.SIGCONT)


@asynccontextmanager
async def signal_broker(number: int, watched: WatchedServer) -> AsyncIterator[None]:
    """Also signal each nats-server that the node starts in place of the first."""

    def send(number: int) -> None:
        for pid in nats_server_pids(watched.server.layout.data_dir):
            with suppress(ProcessLookupError):
                os.kill(pid, number)

    async def repeat() -> None:
        while True:
            send(number)
            await asyncio.sleep(0.05)

    task = asyncio.create_task(repeat())
    try:
        yield
    finally:
        await cancel_tasks(task)
        send(signal.SIGCONT)


@asynccontextmanager
async def remove_gateway(name: str, watched: WatchedServer) -> AsyncIterator[None]:
    async with connect_as(watched, "identity.nk") as ada:
        room = await ada.room(name)
        await room.remove("gateway")
        try:
            yield
        finally:
            await room.add("gateway")


@asynccontextmanager
async def lose_token_file(watched: WatchedServer) -> AsyncIterator[None]:
    (path,) = find_files(watched.disk, "*.gateway-tokens")
    moved = path.rename(watched.disk / "moved-aside")
    try:
        yield
    finally:
        moved.rename(path)


@asynccontextmanager
async def seal_wrong_key(name: str, victim: str, watched: WatchedServer) -> AsyncIterator[None]:
    """Another member rotates the room's key: first with a wrong key for `victim`, and then correctly."""

    def seal(key: bytes, ref: EpochRef, user: str, public_key: Any) -> bytes:
        is_victim = user == member.find_user(victim).id
        return seal_to(os.urandom(len(key)) if is_victim else key, ref, user, public_key)

    async with connect_as(watched, "identity.nk" if victim == "gateway" else "gateway.nk") as member:
        room = await member.room(name)
        with patch.object(changes, "seal_to", seal):
            await room.rotate()
        try:
            yield
        finally:
            await room.rotate()


@asynccontextmanager
async def refuse_pushes(watched: WatchedServer) -> AsyncIterator[None]:
    watched.push_service.status = 403
    try:
        await watched.send_alert()
        await watched.wait_until(lambda: watched.fetch_health()["self_test"]["cause"] == "push")
        yield
    finally:
        watched.push_service.status = None


@dataclass(frozen=True)
class Link:
    """How to break a link, and what must follow. Without a `page`, only the outside monitor can tell the owner."""

    broken: Callable[[WatchedServer], AbstractAsyncContextManager[None]]
    page: str | None
    words: str = ""
    all_clear: str | None = ALL_CLEAR
    stops_pings: bool = True
    pages_member: bool = False


def room_link(broken: Callable[[WatchedServer], AbstractAsyncContextManager[None]], page: str, words: str) -> Link:
    return Link(broken, page, words, all_clear=f"Resolved: {page}", stops_pings=False)


LINKS = {
    "expired certificate": Link(expire_certificate, UNREACHABLE, "certificate has expired"),
    "dead outer proxy": Link(stop_outer_proxy, UNREACHABLE, "connection refused"),
    "full disk": Link(fill_disk, "The server's disk is full", "Free up disk space", pages_member=True),
    "exhausted quota": Link(exhaust_quota, "Your sources have used up their space", "retention", pages_member=True),
    "lost token file": Link(lose_token_file, "The server has lost its list of sources", "token file is missing"),
    "dead caddy": Link(partial(signal_part, "caddy", signal.SIGKILL), UNREACHABLE),
    "frozen caddy": Link(partial(signal_part, "caddy", signal.SIGSTOP), UNREACHABLE, "timed out"),
    "dead gateway": Link(partial(signal_part, "gateway", signal.SIGKILL), GATEWAY_DOWN, pages_member=True),
    "frozen gateway": Link(partial(signal_part, "gateway", signal.SIGSTOP), GATEWAY_DOWN, pages_member=True),
    "dead node": Link(partial(signal_part, "node", signal.SIGKILL), NO_BUS),
    "frozen node": Link(partial(signal_part, "node", signal.SIGSTOP), NO_BUS),
    "dead broker": Link(partial(signal_broker, signal.SIGKILL), NO_BUS),
    "frozen broker": Link(partial(signal_broker, signal.SIGSTOP), NO_BUS),
    "dead interface": Link(partial(signal_part, "interface", signal.SIGKILL), None, all_clear=None),
    "frozen interface": Link(partial(signal_part, "interface", signal.SIGSTOP), None, all_clear=None),
    "lost room": room_link(partial(remove_gateway, "ops"), ROOM_LOST, "in ops"),
    "gateway's wrong key": room_link(partial(seal_wrong_key, "ops", "gateway"), ROOM_LOST, "'ops': ada sealed"),
    "owner's wrong key": room_link(
        partial(seal_wrong_key, "ops", "ada"), "You are locked out of ops", "gateway sealed"
    ),
    "lost heartbeat": Link(
        partial(remove_gateway, "gateway-heartbeat"), "Alerts are not reaching their rooms", pages_member=True
    ),
    "refused pushes": Link(refuse_pushes, None, all_clear="unibus"),  # its body is "Notifications work again."
}


@pytest.mark.parametrize("link", LINKS.values(), ids=LINKS)
async def test_a_broken_link_is_reported_and_recovers(household: Household, link: Link) -> None:
    watched = household.watched
    pushes = []
    async with link.broken(watched):
        if link.page:
            async with paging_early(watched):
                pushes += await watched.receive_until(household.owner, link.page)
                if link.pages_member:
                    await watched.receive_until(household.member, link.page)
            assert link.words in pushes[-1]["body"]
        if link.stops_pings:
            await watched.assert_no_pings()
        else:
            await watched.wait_for_pings()

    if link.all_clear:
        pushes += await watched.receive_until(household.owner, link.all_clear)
    if link.pages_member:
        await watched.receive_until(household.member, ALL_CLEAR)
        assert link.page not in [push["title"] for push in await take_pushes(household.bystander)]
    await watched.wait_for_pings()
    pushes += await watched.receive_until(household.owner, await watched.send_alert())
    # With these short intervals, a symptom can page before its cause is known. The cause then replaces that page.
    pages = select_pages(pushes)
    assert len({page["tag"] for page in pages}) == (1 if link.page else 0), pages


async def test_a_hosted_user_is_paged_for_a_wrong_key(household: Household) -> None:
    watched = household.watched
    async with seal_wrong_key("jobs", "bob", watched):
        assert select_pages(await watched.receive_until(household.member, "You are locked out of jobs"))
    await watched.receive_until(household.member, "Resolved: You are locked out of jobs")


@pytest.mark.parametrize(
    ("victim", "page"), [("gateway", ROOM_LOST), ("ada", "You are locked out of gateway-heartbeat")]
)
async def test_a_wrong_key_for_heartbeats_stops_no_pings(household: Household, victim: str, page: str) -> None:
    watched = household.watched
    async with seal_wrong_key("gateway-heartbeat", victim, watched):
        await watched.receive_until(household.owner, page)
        await asyncio.sleep(11)  # until the heartbeat is late
        await watched.wait_for_pings()
    await watched.receive_until(household.owner, f"Resolved: {page}")


async def test_a_lost_room_hides_no_other_problem(household: Household) -> None:
    watched = household.watched
    async with connect_as(watched, "identity.nk") as ada:
        room = await ada.create_room("attic")
        await room.add("gateway")
        await watched.run("gateway", "token", "add", "old", "--write", "attic")
        await room.archive()
    try:
        *_, first = await watched.receive_until(household.owner, ROOM_LOST)
        assert "attic: the room is archived" in first["body"]
        async with remove_gateway("jobs", watched):
            *_, second = await watched.receive_until(household.owner, ROOM_LOST)
            assert "in jobs" in second["body"]
            await watched.wait_until(lambda: "its sources in jobs" in watched.server.log)
        *_, all_clear = await watched.receive_until(household.owner, f"Resolved: {ROOM_LOST}")
        assert all_clear["tag"] == second["tag"] != first["tag"]

        async with stop_outer_proxy(watched), paging_early(watched):
            await watched.receive_until(household.owner, UNREACHABLE)
        await watched.receive_until(household.owner, ALL_CLEAR)
        await watched.wait_until(lambda: watched.fetch_health()["self_test"]["cause"] == "room")
        assert "attic" not in str(watched.fetch_health())
        doctor = await asyncio.to_thread(watched.server.shell.run, "--json", "doctor")
        assert "attic: the room is archived" in str(doctor.json)
        assert "cannot deliver" not in str(doctor.json)
    finally:
        await watched.run("gateway", "token", "revoke", "old")
    await watched.receive_until(household.owner, f"Resolved: {ROOM_LOST}")


@pytest.mark.slow
async def test_a_failed_address_outlasts_a_restart_and_stops_no_upgrade(household: Household) -> None:
    watched = household.watched
    await watched.stop()
    async with stop_outer_proxy(watched):
        await watched.start()
        await watched.assert_no_pings()
        async with paging_early(watched):
            await watched.receive_until(household.owner, UNREACHABLE)
        parts = dict.fromkeys(("node", "gateway", "interface"), "ok")  # which is all that an upgrade reads
        await watched.wait_until(lambda: watched.server.health() == (503, parts))
        await watched.wait_until(lambda: watched.server.request("GET", "/readyz").status == 200)
        assert "connection refused" in (await watched.run_doctor())["fail"]
    await watched.receive_until(household.owner, ALL_CLEAR)


async def test_a_reboot_pages_nobody(household: Household) -> None:
    watched = household.watched
    await watched.stop()
    await watched.assert_no_pings()
    await watched.start(GATEWAY_START_DELAY="8")  # so the pager first reads an overdue heartbeat
    await watched.wait_for_pings()
    pushes = await watched.receive_until(household.owner, await watched.send_alert())
    assert select_pages(pushes + await take_pushes(household.member)) == []


@pytest.mark.slow
async def test_an_address_that_has_never_answered_pages_nobody(tmp_path: Path) -> None:
    async with prepare_server(tmp_path) as watched, stop_outer_proxy(watched):
        await watched.start()
        phone = await watched.pair_owner()
        await watched.wait_for_pings()
        async with paging_early(watched):
            await asyncio.sleep(7)
        await watched.wait_for_pings()
        assert UNREACHABLE not in [push["title"] for push in await take_pushes(phone)]
        findings = await watched.run_doctor()
        assert findings.keys() == {"ok", "skip"}
        assert "cannot be checked from here" in findings["skip"]


@pytest.mark.slow
async def test_an_archived_heartbeat_room_is_reported_and_hides_no_full_disk(tmp_path: Path) -> None:
    async with prepare_server(tmp_path) as watched:
        await watched.start()
        phone = await watched.pair_owner()
        await watched.wait_until(lambda: any(find_files(watched.disk, "backup-status.json")))
        async with remove_gateway("gateway-heartbeat", watched):
            assert "cannot test whether alerts arrive" in str(await watched.run("pending"))
        await watched.run("room", "archive", "gateway-heartbeat")
        assert "cannot test whether alerts arrive" in str(await watched.run("pending"))
        async with fill_disk(watched, free=20 * MIB), paging_early(watched):
            await watched.receive_until(phone, "The server's disk is full")
            await watched.assert_no_pings()
        await watched.wait_until(lambda: watched.server.health()[0] == 200)

        await watched.run("room", "leave", "gateway-heartbeat")
        await watched.run("gateway", "init", "--room=ops")
        assert "cannot test whether alerts arrive" not in str(await watched.run("pending"))
        await watched.wait_until(lambda: "gateway last pinged" in watched.server.shell.run("doctor").out)
