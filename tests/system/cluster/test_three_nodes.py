"""A three-node cluster: healthy, with one node down, and without a quorum."""

import asyncio
import os
import signal
import subprocess
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from io import BytesIO
from pathlib import Path

import pytest
from yarl import URL

from tests.support.builders import identity
from tests.support.captured_requests import CapturedRequest, tls_session
from tests.support.cli import UNIBUS
from tests.support.clients import tail
from tests.support.cluster import Cluster, ClusterNode
from tests.support.daemon import run_until_exit
from tests.support.direct_rooms import write_at_once
from tests.support.load import assert_delivered_once_in_order, send_numbered
from tests.support.processes import nats_server_pids
from tests.system.cluster.workload import add_users_until
from unibus._errors import BootstrapTokenError, NoQuorumError, StorageUnavailableError
from unibus.client._http.session import SignedSession
from unibus.client.setup.bootstrap import create_bus
from unibus.crypto.httpsig import NONCE_HEADER
from unibus.deploy.ports import free_nodes
from unibus.errors import NotFoundError, UnibusError, UnknownUserError

pytestmark = pytest.mark.asyncio(loop_scope="module")

MESSAGES = 6_000


async def test_unused_bootstrap_tokens_are_invalidated(shared_cluster: Cluster) -> None:
    with pytest.raises(BootstrapTokenError):
        await create_bus(
            shared_cluster["n1"].url, identity("mallory"), shared_cluster.used_token, "mallory", tls=shared_cluster.tls
        )
    assert not any(shared_cluster.token_path(node.name).exists() for node in shared_cluster.nodes)


async def test_history_is_complete_on_every_node(shared_cluster: Cluster) -> None:
    async with shared_cluster.connect_as("ada") as writer:
        room, sent = await writer.create_room("history"), []
        assert await room.history() == []
        for node in shared_cluster.nodes:
            async with shared_cluster.connect_as("ada", node.name, only=True) as reader:
                view = await reader.room(room.id)
                sent += [await room.send(bytes(size)) for size in (1, 2, 999_000)]
                assert [message.position for message in await view.history(2)] == sent[-2:]
                assert (await view.latest())["ada"].position == sent[-1]
                assert [message.position async for message in view.messages("start", follow=False)] == sent


@pytest.mark.slow
async def test_simultaneous_first_direct_messages(shared_cluster: Cluster) -> None:
    async with (
        shared_cluster.connect_as("carol", "n1", only=True) as carol,
        shared_cluster.connect_as("dave", "n2", only=True) as dave,
        shared_cluster.connect_as("dave", "n3", only=True) as elsewhere,
    ):
        await write_at_once([dave, elsewhere, carol], rounds=5)


async def test_removal_disconnects_reader_on_another_node(shared_cluster: Cluster) -> None:
    async with AsyncExitStack() as stack:
        ada = await stack.enter_async_context(shared_cluster.connect_as("ada", "n1"))
        bob = await stack.enter_async_context(shared_cluster.connect_as("bob", "n2", only=True))
        room = await ada.create_room("removal")
        await room.add("bob")
        reader = await stack.enter_async_context(tail(await bob.room("removal")))
        await room.send("with bob")
        await reader.wait_for(1)
        await room.remove("bob")
        await room.send("without bob")
        assert isinstance(await reader.wait_error(), NotFoundError)
        assert reader.texts == ["with bob"]
        with pytest.raises(NotFoundError):
            await bob.room("removal")


@pytest.mark.changes_bus
async def test_revocation_disconnects_user_on_another_node(shared_cluster: Cluster) -> None:
    async with AsyncExitStack() as stack:
        ada = await stack.enter_async_context(shared_cluster.connect_as("ada", "n1"))
        dave = await stack.enter_async_context(shared_cluster.connect_as("dave", "n3", only=True))
        room = await ada.create_room("revocation")
        await room.add("dave")
        reader = await stack.enter_async_context(tail(await dave.room("revocation")))
        await room.send("with dave")
        await reader.wait_for(1)
        await ada.admin.revoke_user("dave")
        await room.send("without dave")
        assert isinstance(await reader.wait_error(), UnknownUserError | NotFoundError)
        assert reader.texts == ["with dave"]
    for node in shared_cluster.nodes:
        with pytest.raises(UnknownUserError):
            async with shared_cluster.connect_as("dave", node.name, only=True):
                pass


async def test_replay_is_rejected_cluster_wide(shared_cluster: Cluster) -> None:
    """The signed URL is valid for all nodes, as behind a load balancer."""
    async with shared_cluster.connect_as("bob") as bob, tls_session(shared_cluster.tls) as http:
        captured = CapturedRequest.create(identity("bob"), bob.id)
        statuses = await asyncio.gather(*(captured.send(http, node.url) for node in shared_cluster.nodes * 3))
    assert sorted(statuses) == [200] + [401] * 8


async def test_server_nonce_is_valid_only_on_its_node(shared_cluster: Cluster) -> None:
    """The signed URL is valid for all nodes, as behind a load balancer."""
    async with shared_cluster.connect_as("bob") as bob, tls_session(shared_cluster.tls) as http:
        async with http.get(f"{shared_cluster['n2'].url}/v1/bus") as response:
            server_nonce = response.headers[NONCE_HEADER]
        captured = CapturedRequest.create(identity("bob"), bob.id, server_nonce=server_nonce)
        statuses = await asyncio.gather(*(captured.send(http, node.url) for node in shared_cluster.nodes * 3))
        assert sorted(statuses) == [200] + [401] * 8
        assert [statuses[index] for index, node in enumerate(shared_cluster.nodes * 3) if node.name != "n2"] == [
            401
        ] * 6


async def test_stale_node_does_not_serve(shared_cluster: Cluster) -> None:
    """This must hold even if the nonce is claimed in memory, without contacting other nodes."""
    leader = await shared_cluster.leader()
    stale_node = next(node for node in shared_cluster.nodes if node is not leader)
    async with (
        shared_cluster.connect_as("ada", leader.name, only=True) as ada,
        open_exchange(shared_cluster, "erin") as exchange,
    ):

        async def head() -> int:
            async with exchange.request(
                URL(stale_node.url), "GET", URL("/v1/directory/records?after=0"), bus=ada.id
            ) as response:
                return int((await response.json())["head"]["sequence"])

        before = await head()
        servers = nats_server_pids(stale_node.data_dir)
        assert servers
        try:
            for server in servers:
                os.kill(server, signal.SIGSTOP)
            await ada.admin.add_user("fresh", identity("fresh").card())
            with pytest.raises(StorageUnavailableError):
                await head()
        finally:
            for server in servers:
                os.kill(server, signal.SIGCONT)
        await shared_cluster.wait_healthy()
        assert await head() == before + 1


async def test_a_blob_is_fetched_from_another_node(shared_cluster: Cluster, tmp_path: Path) -> None:
    content = os.urandom(3_000_000)
    async with (
        shared_cluster.connect_as("ada", "n1", only=True) as ada,
        shared_cluster.connect_as("carol", "n3", only=True) as carol,
    ):
        room = await ada.create_room("blobs")
        await room.add("carol")
        blob = await room.put_blob(BytesIO(content), "a file")
        await (await carol.room("blobs")).get_blob(blob, tmp_path / "copy")
    assert (tmp_path / "copy").read_bytes() == content


def run_posture(shared_cluster: Cluster, *urls: str) -> subprocess.CompletedProcess[str]:
    command = [str(UNIBUS), "--ca", str(shared_cluster.ca), "cluster", "posture", *urls]
    return subprocess.run(command, capture_output=True, text=True, timeout=30, check=False)


async def test_leader_crash_under_load(shared_cluster: Cluster) -> None:
    leader = await shared_cluster.leader()
    async with AsyncExitStack() as stack:
        ada = await stack.enter_async_context(shared_cluster.connect_as("ada", leader.name))
        carol = await stack.enter_async_context(shared_cluster.connect_as("carol", leader.name))
        room = await ada.create_room("load")
        await room.add("carol")
        reader = await stack.enter_async_context(tail(await carol.room("load")))
        stop = asyncio.Event()
        add_task = asyncio.create_task(add_users_until(ada, stop))
        send_task = asyncio.create_task(send_numbered(room, MESSAGES))
        await reader.wait_for(MESSAGES // 10)
        await leader.kill()
        positions = await send_task
        stop.set()
        handles = await add_task
        await reader.wait_for(MESSAGES)
        assert_delivered_once_in_order(positions, reader)
        assert {user.handle for user in await ada.users()} >= set(handles)
        assert len(handles) > 1
        urls = [node.url for node in shared_cluster.nodes]
        degraded = await asyncio.to_thread(run_posture, shared_cluster, *urls)
        assert (degraded.returncode, "unreachable" in degraded.stdout) == (1, True)
        await leader.start()
        await shared_cluster.wait_healthy()
        async with shared_cluster.connect_as("carol", leader.name, only=True) as reconnected:
            assert {user.handle for user in await reconnected.users()} >= set(handles)
            async with tail(await reconnected.room("load")) as second_reader:
                await second_reader.wait_for(MESSAGES)
                assert_delivered_once_in_order(positions, second_reader)
    healthy = await asyncio.to_thread(run_posture, shared_cluster, *urls)
    assert (healthy.returncode, healthy.stderr) == (0, "")


@asynccontextmanager
async def open_exchange(shared_cluster: Cluster, name: str) -> AsyncIterator[SignedSession]:
    """Open a signing HTTP client without failover."""
    exchange = SignedSession(identity(name).signing, time.time, 10.0, shared_cluster.tls)
    await exchange.open(URL(shared_cluster.nodes[0].url))
    try:
        yield exchange
    finally:
        await exchange.close()


async def request_errors(shared_cluster: Cluster, node: ClusterNode, bus: str) -> list[UnibusError | None]:
    """Send one request without a server nonce and one with, and return their errors."""

    async def attempt(*, with_server_nonce: bool) -> UnibusError | None:
        async with open_exchange(shared_cluster, "ada") as exchange:
            if with_server_nonce:
                with suppress(UnibusError):
                    async with exchange.request(URL(node.url), "GET", URL("/v1/bus"), bus=None):
                        pass
            try:
                async with exchange.request(URL(node.url), "GET", URL("/v1/directory/records?after=0"), bus=bus):
                    return None
            except UnibusError as error:
                return error

    return list(await asyncio.gather(attempt(with_server_nonce=False), attempt(with_server_nonce=True)))


async def test_quorum_loss_fails_closed_and_recovers(shared_cluster: Cluster) -> None:
    survivor, *lost = shared_cluster.nodes
    async with shared_cluster.connect_as("ada", "n1") as ada:
        room = await ada.create_room("quorum")
        await asyncio.gather(*(node.kill() for node in lost))
        try:
            errors = await request_errors(shared_cluster, survivor, ada.id)
            assert all(isinstance(error, NoQuorumError | StorageUnavailableError) for error in errors), errors
            reason = "the broker is down: waiting for the cluster: 1 of 3 nodes"
            await shared_cluster.wait_for(
                lambda health: not health["store"]["quorum"] and reason in health["reasons"], [survivor]
            )
            assert (await survivor.health())["status"] == "degraded"
            assert all(
                isinstance(error, NoQuorumError) for error in await request_errors(shared_cluster, survivor, ada.id)
            )
            assert (await asyncio.to_thread(run_posture, shared_cluster, survivor.url)).returncode == 1
            send_task = asyncio.create_task(room.send("waits"))
        finally:
            await asyncio.gather(*(node.start() for node in lost))
            await shared_cluster.wait_healthy()
        await send_task
        assert await request_errors(shared_cluster, survivor, ada.id) == [None, None]


async def startup_error(node: ClusterNode, *flags: str, status: int = 1) -> str:
    """Start a node that must exit, and return its last line of output."""
    daemon = await node.spawn(*flags)
    assert await daemon.wait() == status
    return daemon.stderr.splitlines()[-1]


async def test_mismatched_settings_prevent_startup(shared_cluster: Cluster) -> None:
    node = shared_cluster["n3"]
    assert await node.stop() == 0
    environment, tls_names = node.env, ("UNIBUS_TLS", "UNIBUS_PUBLIC_URL")
    try:
        node.env = {name: value for name, value in environment.items() if not name.startswith(tls_names)}
        assert "tls is off here and on on n" in await startup_error(node)
        assert "--bus-auth enforce" in await startup_error(node, "--bus-auth", "off", status=78)
        status, text = await run_until_exit(node.data_dir, "--store", "kv")  # without its cluster flags
        assert (status, "belongs to a cluster node" in text) == (78, True)
    finally:
        node.env = environment
        await node.start()
        await shared_cluster.wait_healthy()


async def test_duplicate_node_name_is_rejected(shared_cluster: Cluster) -> None:
    (free,) = free_nodes(1)
    duplicate = ClusterNode(
        shared_cluster.base, [node.spec for node in shared_cluster.nodes], shared_cluster["n2"].spec
    )
    duplicate.data_dir = shared_cluster.base / "another"
    duplicate.env |= {
        "UNIBUS_DATA_DIR": str(duplicate.data_dir),
        "UNIBUS_HTTP_BIND": f"127.0.0.1:{free.http_port}",
        "UNIBUS_NATS_BIND": f"127.0.0.1:{free.nats_port}",
        "UNIBUS_CLUSTER_BIND": f"127.0.0.1:{free.route_port}",
    }
    try:
        assert "called n2" in await startup_error(duplicate)
    finally:
        await duplicate.close()
    await shared_cluster.wait_healthy()
