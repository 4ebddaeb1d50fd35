"""Back up a running bus and restore it. Data is preserved, and used credentials stay invalid."""

import asyncio
import os
import re
import stat
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from yarl import URL

from tests.support.archives import tar_members
from tests.support.builders import identity, user, with_flipped_bit
from tests.support.bus import RunningBus, run_bus
from tests.support.clients import BusEndpoint, join_bus, tail
from tests.support.internals import context_of
from tests.support.load import assert_delivered_once_in_order, send_numbered
from tests.support.node_options import node_options
from tests.support.restore import restore_backdated
from unibus._errors import (
    BootstrapTokenError,
    DataDamagedError,
    InviteRevokedError,
    InviteUsedError,
    LogRolledBackError,
    SignatureStaleError,
    StartupError,
    UnreachableError,
)
from unibus.client._admin.backup import fetch_backup, read_progress
from unibus.client._http.api import ControlApi
from unibus.client.setup.bootstrap import create_bus
from unibus.crypto import httpsig
from unibus.crypto.encoding import b64u
from unibus.crypto.invites import read_token
from unibus.errors import ForbiddenError, InvalidInputError, LimitReachedError
from unibus.model.records import DIRECTORY
from unibus.server.daemon.node import Node, open_node
from unibus.server.store.sqlite.snapshot import read_snapshot


def list_names(directory: Path) -> list[str]:
    return sorted(path.name for path in directory.iterdir())


def ignore_progress(*_: object) -> None:
    """Discard progress updates."""


@asynccontextmanager
async def run_restored_node(data_dir: Path) -> AsyncIterator[BusEndpoint]:
    """Run a node on a restored directory and wait for the cooldown to pass."""
    async with run_bus(data_dir) as endpoint:
        async with endpoint.connect_as("ada"):
            pass
        yield endpoint


async def dump_store(node: Node) -> dict[str, Any]:
    """Return the store's contents, except for the audit, restore and migration logs."""
    unsigned = ("audit/", "restores", "migrations")
    logs = [log for log in await node.state.store.logs("", "", 1000) if not log.startswith(unsigned)]
    return {
        "logs": {log: await node.state.store.entries(log, 0, 10_000) for log in logs},
        "keys": {
            (log, user): await node.state.store.attachments(log, user, 0, 1000)
            for log in logs
            for user in node.state.cache.directory.users
        },
        "index_entries": await node.state.store.index_entries("", "", 1000),
    }


async def test_backup_under_load_is_consistent(server: Node, endpoint: BusEndpoint, tmp_path: Path) -> None:
    await endpoint.bootstrap("bob", "eve")
    data = os.urandom(300_000)
    (tmp_path / "source").write_bytes(data)
    async with endpoint.connect_as("ada", tmp_path / "ada.state") as ada:
        room = await ada.create_room("ops")
        await room.add("bob")
        blob = await room.put_blob(tmp_path / "source", "plan")
        sender = asyncio.create_task(send_numbered(room, 3000))
        room_creator = asyncio.create_task(_create_rooms(endpoint))
        async with tail(room) as reader:
            await reader.wait_for(200)
            delivered = len(reader.messages)
            await fetch_backup(context_of(ada), tmp_path / "backup", ignore_progress)
            acknowledged = await sender
            await reader.wait_for(3000)
            assert_delivered_once_in_order(acknowledged, reader)
            positions = reader.positions
        await room_creator
    before = await dump_store(server)
    assert stat.S_IMODE((tmp_path / "backup").stat().st_mode) == 0o600
    assert list_names(tmp_path) == ["ada.state", "ada.state.cache", "ada.state.lock", "backup", "data", "source"]
    assert not (endpoint.data_dir / "backup").exists()

    await restore_backdated(tmp_path / "backup", tmp_path / "again")
    async with run_restored_node(tmp_path / "again") as new_endpoint, new_endpoint.connect_as("bob") as bob:
        bob_room = await bob.room("ops")
        await bob_room.get_blob(blob, tmp_path / "target")
        assert (tmp_path / "target").read_bytes() == data
        async with tail(bob_room) as reader:
            await reader.wait_for(delivered)
            assert reader.positions == positions[: len(reader.messages)]
            assert reader.rejected == []
        assert await bob_room.send("on") > reader.positions[-1]
    async with open_node(node_options(tmp_path / "again")) as new_node:
        after = await dump_store(new_node)
    for log, entries in after["logs"].items():
        assert entries == before["logs"][log][: len(entries)]
    assert after["logs"]["directory"]


async def _create_rooms(endpoint: BusEndpoint) -> None:
    async with endpoint.connect_as("ada") as ada:
        for number in range(10):
            await ada.create_room(f"room-{number}")


async def test_idle_backup_restores_identical_state(server: Node, endpoint: BusEndpoint, tmp_path: Path) -> None:
    await endpoint.bootstrap("bob")
    state = tmp_path / "bob.state"
    async with endpoint.connect_as("ada") as ada:
        room = await ada.create_room("ops")
        await room.add("bob")
        positions = [await room.send(str(number)) for number in range(5)]
        async with endpoint.connect_as("bob", state) as bob:
            await bob.room("ops")
        await fetch_backup(context_of(ada), tmp_path / "backup", ignore_progress)
        before = await dump_store(server)
    summary = await restore_backdated(tmp_path / "backup", tmp_path / "again")
    assert (summary.bus, summary.handle, summary.rooms, summary.messages) == (
        server.state.cache.directory.bus,
        "ada",
        1,
        5,
    )
    async with (
        run_restored_node(tmp_path / "again") as new_endpoint,
        new_endpoint.connect_as("bob", state) as bob,
        tail(await bob.room("ops"), positions[1]) as reader,
    ):
        assert await reader.wait_for(3) == ["2", "3", "4"]
        assert reader.positions == positions[2:]
    async with open_node(node_options(tmp_path / "again")) as new_node:
        assert await dump_store(new_node) == before
        assert new_node.state.initialized
        assert not new_node.state.data_dir.token_path.exists()


async def test_client_with_newer_state_detects_the_rollback(endpoint: BusEndpoint, tmp_path: Path) -> None:
    await endpoint.bootstrap()
    async with endpoint.connect_as("ada", tmp_path / "ada.state") as ada:
        await fetch_backup(context_of(ada), tmp_path / "backup", ignore_progress)
        await ada.admin.add_user("bob", identity("bob").card())
    await restore_backdated(tmp_path / "backup", tmp_path / "again")
    async with run_restored_node(tmp_path / "again") as new_endpoint:
        with pytest.raises(LogRolledBackError):
            async with new_endpoint.connect_as("ada", tmp_path / "ada.state"):
                pytest.fail("the rollback was not detected")


async def test_used_signatures_and_bootstrap_token_stay_invalid(
    server: Node, endpoint: RunningBus, tmp_path: Path
) -> None:
    token = endpoint.token
    await endpoint.bootstrap("bob")
    async with endpoint.connect_as("ada") as ada:
        await fetch_backup(context_of(ada), tmp_path / "backup", ignore_progress)
        bus_id = ada.id
    port = server.http_port
    url = f"http://127.0.0.1:{port}/v1/directory/records?after=0"

    def sign(created: float, nonce: int) -> dict[str, str]:
        key = identity("ada").signing
        return httpsig.sign(key, "GET", url, b"", bus=bus_id, created=int(created), nonce=b64u(bytes([nonce]) * 16))

    now = time.time()
    slow, on_time, fast = sign(now - 30, 1), sign(now, 2), sign(now + 30, 3)
    async with aiohttp.ClientSession() as session:

        async def send(headers: dict[str, str]) -> str:
            async with session.get(url, headers=headers) as response:
                body = await response.json(content_type=None)
                return "accepted" if response.status == 200 else str(body["type"]).rpartition(":")[2]

        assert [await send(headers) for headers in (slow, on_time, fast)] == ["accepted"] * 3
        await endpoint.stop()
        await restore_backdated(tmp_path / "backup", tmp_path / "soon", ago=0)
        async with open_node(replace(node_options(tmp_path / "soon"), http_port=port)) as cooling_node:
            replayed = [await send(headers) for headers in (slow, on_time, fast, sign(time.time(), 4))]
            assert replayed == ["restore-cooldown"] * 4
            for (reason,) in ((await cooling_node.health.report()).reasons, cooling_node.health.readiness_errors()):
                assert re.search("just restored or migrated; retry in [1-6][0-9] s", reason)
        await restore_backdated(tmp_path / "backup", tmp_path / "later")
        async with open_node(replace(node_options(tmp_path / "later"), http_port=port)) as ready_node:
            number = 10
            while await send(sign(time.time(), number := number + 1)) != "accepted":  # noqa: ASYNC110 - polling
                await asyncio.sleep(0.1)
            assert [await send(headers) for headers in (slow, on_time)] == ["signature-stale"] * 2
            with pytest.raises(BootstrapTokenError):
                await create_bus(f"http://127.0.0.1:{port}", identity("eve"), token, "eve")
            assert not ready_node.state.data_dir.token_path.exists()


async def test_request_signed_during_the_cooldown_is_signed_again(endpoint: RunningBus, tmp_path: Path) -> None:
    await endpoint.bootstrap()
    async with endpoint.connect_as("ada") as ada:
        await fetch_backup(context_of(ada), tmp_path / "backup", ignore_progress)
        bus_id = ada.id
    await restore_backdated(tmp_path / "backup", tmp_path / "again")

    async def read_directory(url: str, first_lag: float) -> None:
        lags = iter(list[float]())
        api = ControlApi(url, identity("ada").signing, lambda: time.time() - next(lags, 0))
        api.bus = bus_id
        await api.open()
        lags = iter([first_lag])
        try:
            assert (await api.get_records(DIRECTORY, 0)).records
        finally:
            await api.close()

    async with run_restored_node(tmp_path / "again") as restored:
        await read_directory(restored.url, first_lag=httpsig.MAX_CLOCK_SKEW / 2)
        with pytest.raises(SignatureStaleError, match="synchronize"):
            await read_directory(restored.url, first_lag=httpsig.MAX_CLOCK_SKEW + 1)


async def test_backup_contains_no_nonces(server: Node, endpoint: BusEndpoint, tmp_path: Path) -> None:
    await endpoint.bootstrap()
    secret = os.urandom(16).hex()
    assert await server.state.store.claim(f"nonce/{secret}", 2**40)
    async with endpoint.connect_as("ada") as ada:
        await fetch_backup(context_of(ada), tmp_path / "backup", ignore_progress)
    assert secret.encode() not in (tmp_path / "backup").read_bytes()
    (tmp_path / "store").write_bytes(tar_members(tmp_path / "backup")["store.sqlite3"])
    with read_snapshot(tmp_path / "store") as snapshot:
        assert "directory" in [log for log, _, _ in snapshot.heads()]


async def test_backup_is_admin_only_and_exclusive(server: Node, endpoint: BusEndpoint, tmp_path: Path) -> None:
    await endpoint.bootstrap("bob")
    async with endpoint.connect_as("bob") as bob, endpoint.connect_as("ada") as ada:
        with pytest.raises(ForbiddenError):
            await fetch_backup(context_of(bob), tmp_path / "bob", ignore_progress)
        outcomes = await asyncio.gather(
            *(fetch_backup(context_of(ada), tmp_path / name, ignore_progress) for name in ("first", "second")),
            return_exceptions=True,
        )
        assert sorted(map(type, outcomes), key=str) == sorted([int, LimitReachedError], key=str)
        with pytest.raises(InvalidInputError, match="already"):
            await fetch_backup(context_of(ada), tmp_path / "first", ignore_progress)
        audit_log = await server.state.audit.read(0, 100)
    first, *concurrent = [(entry.outcome, entry.actor) for entry in audit_log if "backup" in entry.action]
    assert first == ("rejected", user("bob"))
    assert sorted(concurrent) == [("ok", user("ada")), ("rejected", user("ada"))]
    assert list_names(tmp_path) == ["data", "first"]


async def test_revocation_aborts_a_running_backup(endpoint: BusEndpoint, tmp_path: Path) -> None:
    await endpoint.bootstrap()
    async with endpoint.connect_as("ada") as ada:
        await ada.admin.add_user("ann", identity("ann").card(), "admin")
        room = await ada.create_room("ops")
        (tmp_path / "source").write_bytes(bytes(64 * 2**20))
        await room.put_blob(tmp_path / "source", "zeros")
        async with endpoint.connect_as("ann") as ann, context_of(ann).api.stream("GET", URL("/v1/backup")) as response:
            await read_progress(response, ignore_progress)
            await response.content.readexactly(2**16)
            await ada.admin.revoke_user("ann")
            with pytest.raises(aiohttp.ClientPayloadError):
                await response.read()
    assert not (endpoint.data_dir / "backup").exists()


async def test_damaged_blob_fails_the_backup(endpoint: BusEndpoint, tmp_path: Path) -> None:
    await endpoint.bootstrap()
    async with endpoint.connect_as("ada") as ada:
        (tmp_path / "source").write_bytes(os.urandom(100_000))
        blob = await (await ada.create_room("ops")).put_blob(tmp_path / "source", "noise")
        (data,) = endpoint.data_dir.glob(f"blobs/committed/*/{blob.id}/data")
        data.write_bytes(with_flipped_bit(data.read_bytes(), 0))
        with pytest.raises(DataDamagedError):
            await fetch_backup(context_of(ada), tmp_path / "backup", ignore_progress)
    assert list_names(tmp_path) == ["data", "source"]
    assert not (endpoint.data_dir / "backup").exists()


async def test_crash_during_backup_leaves_no_files(node: RunningBus, tmp_path: Path) -> None:
    daemon = await node.launch()
    await node.bootstrap()
    (tmp_path / "source").write_bytes(os.urandom(32 * 2**20))
    started = asyncio.Event()

    def progress(stage: str, *_: object) -> None:
        if stage == "downloading":
            started.set()

    async with node.connect_as("ada") as ada:
        await (await ada.create_room("ops")).put_blob(tmp_path / "source", "noise")
        download = asyncio.create_task(fetch_backup(context_of(ada), tmp_path / "backup", progress))
        await started.wait()
        await daemon.kill()
        with pytest.raises(UnreachableError):
            await download
    had_staging_dir = (daemon.data_dir / "backup").exists()
    assert list_names(tmp_path) == ["data", "source"]
    await node.launch()
    assert had_staging_dir
    assert not (daemon.data_dir / "backup").exists()


async def test_restore_rejects_a_locked_or_occupied_directory(endpoint: BusEndpoint, tmp_path: Path) -> None:
    await endpoint.bootstrap()
    async with endpoint.connect_as("ada") as ada:
        await fetch_backup(context_of(ada), tmp_path / "backup", ignore_progress)
    with pytest.raises(StartupError, match="uses"):
        await restore_backdated(tmp_path / "backup", endpoint.data_dir)
    await restore_backdated(tmp_path / "backup", tmp_path / "again")
    before = sorted(path.name for path in (tmp_path / "again").rglob("*"))
    with pytest.raises(StartupError, match="already contains a bus"):
        await restore_backdated(tmp_path / "backup", tmp_path / "again")
    assert sorted(path.name for path in (tmp_path / "again").rglob("*")) == before


@pytest.mark.parametrize("moved", [(), ("nats",), ("nats", "blobs"), ("nats", "blobs", "unibus.sqlite3")])
async def test_committed_restore_is_completed_at_startup(
    data_dir: Path, tmp_path: Path, moved: tuple[str, ...]
) -> None:
    async with run_bus(tmp_path / "first") as endpoint:
        await endpoint.bootstrap("bob")
        async with endpoint.connect_as("ada") as ada:
            await fetch_backup(context_of(ada), tmp_path / "backup", ignore_progress)
    await restore_backdated(tmp_path / "backup", data_dir)
    (data_dir / "restored").mkdir()
    for name in {"nats", "blobs", "unibus.sqlite3"} - set(moved):
        (data_dir / name).rename(data_dir / "restored" / name)
    async with run_bus(data_dir) as bus:
        assert bus.node.state.cache.directory.by_handle("bob") is not None
        assert not (data_dir / "restored").exists()


async def test_interrupted_restore_is_rolled_back_at_startup(data_dir: Path) -> None:
    (data_dir / "restoring" / "nats").mkdir(parents=True)
    (data_dir / "restoring" / "unibus.sqlite3").write_bytes(b"half of it")
    async with run_bus(data_dir) as bus:
        assert not bus.node.state.initialized
        assert not (data_dir / "restoring").exists()


async def test_a_used_invite_stays_used(endpoint: BusEndpoint, tmp_path: Path) -> None:
    await endpoint.bootstrap()
    async with endpoint.connect_as("ada") as ada:
        invite = await ada.admin.invite_user()
        await join_bus(invite, identity("bob"), "bob")
        await fetch_backup(context_of(ada), tmp_path / "backup", ignore_progress)
    await restore_backdated(tmp_path / "backup", tmp_path / "again")
    async with run_restored_node(tmp_path / "again") as new_endpoint:
        with pytest.raises(InviteUsedError):
            await join_bus(
                replace(read_token(invite.text), url=new_endpoint.url),
                identity("eve"),
                "eve",
            )


async def test_restore_revokes_open_invites(endpoint: BusEndpoint, tmp_path: Path) -> None:
    await endpoint.bootstrap()
    async with endpoint.connect_as("ada") as ada:
        invite = await ada.admin.invite_user()
        await fetch_backup(context_of(ada), tmp_path / "backup", ignore_progress)
        await join_bus(invite, identity("bob"), "bob")
    await restore_backdated(tmp_path / "backup", tmp_path / "again")
    async with run_restored_node(tmp_path / "again") as new_endpoint:
        with pytest.raises(InviteRevokedError, match="restored"):
            await join_bus(
                replace(read_token(invite.text), url=new_endpoint.url),
                identity("eve"),
                "eve",
            )
        async with new_endpoint.connect_as("ada") as ada:
            await asyncio.sleep(1.1)  # invite timestamps have one-second resolution
            fresh = await ada.admin.invite_user()
        assert (
            await join_bus(
                replace(read_token(fresh.text), url=new_endpoint.url),
                identity("eve"),
                "eve",
            )
            == "eve"
        )
