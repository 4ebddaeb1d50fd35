"""A device's revocation on one node takes effect on the others, and a thief cannot use them to starve a recovery."""

import asyncio
import socket
from contextlib import ExitStack

import pytest
from nats.aio.client import Client as NatsClient
from nats.errors import Error as NatsError

from tests.support.captured_requests import CapturedRequest, tls_session
from tests.support.clients import tail
from tests.support.cluster import Cluster
from tests.support.devices import race_recovery, stage_theft
from tests.support.held_socket import build_backlog, is_open, log_in, wait_reset
from tests.support.internals import context_of, directory_of
from tests.support.removals import race_removal
from unibus import Client, connect
from unibus._errors import http_status
from unibus.admin import new_recovery_code
from unibus.crypto.recovery import recovery_identity
from unibus.errors import UnknownUserError
from unibus.model.subjects import room_signals

pytestmark = pytest.mark.asyncio(loop_scope="module")


async def can_log_in(cluster: Cluster, port: int, device: Client) -> bool:
    client, login = NatsClient(), context_of(device).identity.nats_login(cluster.bus_id, device.user_id)
    try:
        await client.connect(
            f"tls://127.0.0.1:{port}",
            tls=cluster.tls,
            tls_handshake_first=True,
            nkeys_seed_str=login.seed,
            token=login.token(),
            allow_reconnect=False,
            max_reconnect_attempts=1,
        )
    except NatsError as error:
        assert "Authorization" in str(error)  # noqa: PT017 - both outcomes are expected
        return False
    finally:
        await client.close()
    return True


@pytest.mark.parametrize("first", [True, False], ids=["first", "later"])
async def test_revocation_is_effective_on_every_node(shared_cluster: Cluster, first: bool) -> None:
    cluster = shared_cluster
    async with (
        cluster.connect_as("ada", "n3") as ada,
        stage_theft(ada, cluster["n1"].url, cluster["n2"].url, first=first, ca=cluster.ca) as theft,
        tail(theft.thief_room) as stolen,
        tls_session(cluster.tls) as session,
    ):
        await theft.admin_room.send("before")
        await stolen.wait_for(1)
        assert (await cluster["n2"].health())["broker"]["consumers"] >= 1
        await theft.revoke()
        assert (await cluster["n2"].health())["broker"]["consumers"] == 0

        for node in cluster.nodes:
            for device, status in ((theft.thief, http_status(UnknownUserError)), (theft.owner, 200)):
                assert (
                    await CapturedRequest.create(context_of(device).identity, cluster.bus_id).send(session, node.url)
                    == status
                )
                assert await can_log_in(cluster, node.spec.nats_port, device) == (status == 200)
        await theft.admin_room.send("after")
        assert isinstance(await stolen.wait_error(), UnknownUserError)
        assert stolen.texts == ["before"]
        assert [message.text for message in await theft.owner_room.history()] == ["before", "after"]


async def test_revoked_device_keeps_no_socket_on_any_node(shared_cluster: Cluster) -> None:
    cluster = shared_cluster
    async with (
        cluster.connect_as("ada", "n3") as ada,
        stage_theft(ada, cluster["n1"].url, cluster["n2"].url, first=False, ca=cluster.ca) as theft,
    ):
        user = theft.thief.user_id
        login = context_of(theft.thief).identity.nats_login(cluster.bus_id, user)
        backlog = build_backlog(room_signals(theft.thief_room.id, user, user))
        with ExitStack() as stack:
            sockets = []
            for node in cluster.nodes:
                connection = socket.create_connection(("127.0.0.1", node.spec.nats_port))
                sockets.append(stack.enter_context(await asyncio.to_thread(log_in, connection, login, tls=True)))
                await asyncio.to_thread(sockets[-1].sendall, backlog)
            await theft.owner_room.send("gives the backlogs the time to build up")
            assert all(map(is_open, sockets))
            await theft.revoke()
            for connection in sockets:
                await asyncio.to_thread(wait_reset, connection)


async def test_thief_cannot_starve_a_recovery_through_other_nodes(
    shared_cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster, code = shared_cluster, new_recovery_code()
    urls = [node.url for node in cluster.nodes]
    async with (
        cluster.connect_as("ada") as ada,
        stage_theft(ada, urls[0], urls[0], first=True, ca=cluster.ca) as theft,
    ):
        await theft.owner.devices.set_recovery_code(code)
        async with connect(urls[0], recovery_identity(code, cluster.bus_id), ca=cluster.ca) as recovery:
            winners = await race_recovery(recovery, context_of(theft.thief).identity, urls, monkeypatch, cluster.ca)
            assert len(set(winners)) > 1
            assert [device.name for device in directory_of(recovery).active_devices(recovery.user_id)] == ["recovered"]


async def test_member_cannot_starve_their_removal_through_other_nodes(
    shared_cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster, urls = shared_cluster, [node.url for node in shared_cluster.nodes]
    async with (
        cluster.connect_as("ada") as ada,
        stage_theft(ada, urls[0], ",".join(urls), first=True, ca=cluster.ca) as theft,
    ):
        room = theft.admin_room
        await room.set_role(theft.handle, "member")
        winners = await race_removal(ada, lambda: room.remove(theft.handle), theft.thief, room.id, urls, monkeypatch)
        assert len(set(winners)) > 1
        assert theft.handle not in room.members
