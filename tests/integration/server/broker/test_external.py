"""An external nats-server: preflight checks, status, outages and restarts."""

import asyncio
import json
import os
import signal
import socket
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.broker.external import (
    ConfigBlock,
    create_broker,
    external_harness,
    jetstream_config,
    modified_config,
    valid_config,
)
from tests.support.broker.harness import (
    ROOM,
    TIMEOUT,
    BrokerHarness,
    LogRecorder,
    Member,
    TablePolicy,
    build_broker,
    can_connect,
    connect_options,
    login_of,
    try_login,
)
from tests.support.nats_server import nats_server
from tests.support.polling import eventually
from tests.support.processes import freeze
from unibus._errors import StartupError
from unibus.model.subjects import STREAM
from unibus.server.broker.settings.keys import BrokerKeys
from unibus.server.broker.settings.options import BrokerOptions, BusAuth, ExternalOptions

pytestmark = [pytest.mark.slow, pytest.mark.deadlines("real")]

SERVER_DOWN = "nats-server is down"
SERVER_RESTARTED = "nats-server restarted"


async def startup_error(
    tmp_path: Path, port: int, keys: BrokerKeys, mode: BusAuth = BusAuth.ENFORCE, **options: object
) -> str:
    """Return the error with which the broker fails to start."""
    external = ExternalOptions("127.0.0.1", port, keys, **options)  # type: ignore[arg-type]  # untyped overrides
    broker = build_broker(BrokerOptions(tmp_path, mode=mode, external=external), TablePolicy(), LogRecorder().logger)
    with pytest.raises(StartupError) as excinfo:
        await broker.start()
    await broker.stop()
    return excinfo.value.message


async def test_only_members_can_connect(tmp_path: Path) -> None:
    async with external_harness(tmp_path) as (harness, server):
        alice, bob = harness.member(ROOM), harness.member(ROOM)
        async with harness.connect(alice) as alice_conn, harness.connect(bob) as bob_conn:
            delivery = await bob_conn.read()
            assert (await alice_conn.publish(data=b"hello"))["seq"] == 1
            assert await delivery.bodies(1) == [b"hello"]
            await alice_conn.client.publish(bob.sender(), b"forged")
            assert "permissions violation" in await alice_conn.next_error()
        assert not await can_connect(harness, Member())
        status = harness.broker.status()
        assert harness.broker.client_port == server.port
    fields = ("kind", "ready", "auth", "jetstream", "durable", "sync_interval", "reason")
    assert {name: getattr(status, name) for name in fields} == {
        "kind": "external",
        "ready": True,
        "auth": "enforce",
        "jetstream": True,
        "durable": True,
        "sync_interval": "always",
        "reason": None,
    }
    assert not (tmp_path / "run").exists()


async def test_delayed_sync_is_not_durable(tmp_path: Path) -> None:
    async with external_harness(tmp_path, sync='"2m"') as (harness, _):
        status = harness.broker.status()
    assert (status.ready, status.durable, status.sync_interval) == (True, False, "120s")


async def test_operator_stream_limit_is_preserved(tmp_path: Path) -> None:
    keys = BrokerKeys.generate(os.urandom)
    async with external_harness(tmp_path, keys) as (harness, server):
        assert harness.broker.status().reserve is False
        core = await harness.broker.supervisor.connect()
        try:
            config = (await core.jetstream().stream_info(STREAM)).config
            await core.jetstream().update_stream(config.evolve(max_bytes=1 << 30))
        finally:
            await core.close()
        policy, log = TablePolicy(), LogRecorder()
        await harness.broker.stop()
        restarted = create_broker(tmp_path, server, keys, policy, log)
        await restarted.start()
        try:
            core = await restarted.supervisor.connect()
            try:
                assert (await core.jetstream().stream_info(STREAM)).config.max_bytes == 1 << 30
            finally:
                await core.close()
        finally:
            await restarted.stop()


def _no_callout(block: ConfigBlock) -> None:
    del block["authorization"]["auth_callout"]


def _share_the_api(block: ConfigBlock) -> None:
    block["accounts"]["CORE"]["exports"].append({"service": "$JS.API.>", "accounts": ["BUS"]})
    block["accounts"]["BUS"]["imports"].append({"service": {"account": "CORE", "subject": "$JS.API.>"}})


def _share_with_all(block: ConfigBlock) -> None:
    del block["accounts"]["CORE"]["exports"][0]["accounts"]


def _cross_imports(block: ConfigBlock) -> None:
    block["accounts"]["BUS"]["imports"][0]["to"] = "elsewhere.>"


def _allow_anonymous(block: ConfigBlock) -> None:
    block["accounts"]["OTHER"] = {"users": [{"user": "x", "password": "x"}]}
    block["authorization"]["auth_callout"]["auth_users"].append("x")
    block["no_auth_user"] = "x"


def _swap_logins(block: ConfigBlock) -> None:
    accounts = block["accounts"]
    accounts["AUTH"]["users"], accounts["CORE"]["users"] = accounts["CORE"]["users"], accounts["AUTH"]["users"]


def _move_ingest_into_core(block: ConfigBlock) -> None:
    block["accounts"]["CORE"]["users"].append(block["accounts"]["BUS"]["users"].pop())


def _let_members_kick(block: ConfigBlock) -> None:
    block["accounts"]["SYS"]["exports"] = [{"service": "$SYS.REQ.SERVER.*.KICK", "accounts": ["BUS"]}]
    block["accounts"]["BUS"]["imports"].append({"service": {"account": "SYS", "subject": "$SYS.REQ.SERVER.*.KICK"}})


def _share_the_callout(block: ConfigBlock) -> None:
    block["accounts"]["AUTH"]["exports"] = [{"service": "$SYS.REQ.USER.AUTH"}]


def _import_into_core(block: ConfigBlock) -> None:
    block["accounts"]["OTHER"] = {"exports": [{"service": "other"}]}
    block["accounts"]["CORE"]["imports"] = [{"service": {"account": "OTHER", "subject": "other"}}]


def _map_in_members(block: ConfigBlock) -> None:
    block["accounts"]["BUS"]["mappings"] = {"room.*.sig.*.*": "room.$1.msg.$2"}


def _map_in_core(block: ConfigBlock) -> None:
    block["accounts"]["CORE"]["mappings"] = {"room.*.msg.*": "$JS.API.STREAM.PURGE.ROOMS"}


OTHER_KEYS = BrokerKeys.generate(os.urandom)
MISCONFIGURATIONS: list[tuple[Callable[[ConfigBlock], object], str]] = [
    (lambda block: block["accounts"]["CORE"].pop("jetstream"), "has JetStream disabled in the account CORE"),
    (lambda block: block["accounts"]["BUS"].update(jetstream="enabled"), "enabled in the members' account"),
    (_share_the_api, "exports the wrong subjects from the account CORE"),
    (_share_with_all, "exports the wrong subjects from the account CORE"),
    (_let_members_kick, "imports the wrong subjects into the account BUS"),
    (_import_into_core, "imports the wrong subjects into the account CORE"),
    (_share_the_callout, "exports subjects from the account AUTH"),
    (_map_in_members, "has subject mappings in the account BUS"),
    (_map_in_core, "has subject mappings in the account CORE"),
    (lambda block: block.update(leafnodes={"listen": "127.0.0.1:-1"}), "listens for leafnodes"),
    (lambda block: block.update(mqtt={"listen": "127.0.0.1:-1"}, server_name="here"), "listens for mqtt"),
    (lambda block: block["accounts"]["BUS"]["imports"].pop(), "imports the wrong subjects into the account BUS"),
    (_cross_imports, "imports the wrong subjects into the account BUS"),
    (_no_callout, "does not send this daemon auth callout requests"),
    (_allow_anonymous, "does not require authentication"),
    (_move_ingest_into_core, "has the daemon's login for BUS in the account CORE"),
    (_swap_logins, "has the daemon's login for CORE in the account AUTH"),
    (lambda block: block["authorization"]["auth_callout"].update(issuer=OTHER_KEYS.issuer.public), "wrong audience"),
    (
        lambda block: block["authorization"]["auth_callout"].update(xkey=OTHER_KEYS.curve_public),
        "is not encrypted for this",
    ),
    (lambda block: block["authorization"]["auth_callout"].pop("xkey"), "request is not encrypted)"),
    (lambda block: block["authorization"]["auth_callout"].update(account="CORE"), "does not send this daemon"),
    (lambda block: block["authorization"].update(timeout=5), "timeout of 5 s, but at most 2 s"),
    (lambda block: block.update(max_payload=65536), "max_payload 65536, but at least 1048576"),
    (lambda block: block.update(max_control_line=4096), "max_control_line 4096, but at least 16384"),
]


@pytest.mark.parametrize(("modify", "message"), MISCONFIGURATIONS, ids=[message for _, message in MISCONFIGURATIONS])
async def test_misconfigured_server_is_rejected(
    tmp_path: Path, modify: Callable[[ConfigBlock], object], message: str
) -> None:
    keys, home = BrokerKeys.generate(os.urandom), tmp_path / "operator"
    async with nats_server(home, modified_config(home, keys, modify)) as server:
        assert message in await startup_error(tmp_path, server.port, keys)


@pytest.mark.parametrize("mode", list(BusAuth))
@pytest.mark.parametrize(
    ("configuration", "message"),
    [
        (jetstream_config, "does not require authentication"),
        (lambda home: valid_config(home, OTHER_KEYS), "the daemon cannot log in"),
    ],
)
async def test_unconfigured_server_is_rejected_in_every_mode(
    tmp_path: Path, mode: BusAuth, configuration: Callable[[Path], str], message: str
) -> None:
    home = tmp_path / "operator"
    async with nats_server(home, configuration(home)) as server:
        reason = await startup_error(tmp_path, server.port, BrokerKeys.generate(os.urandom), mode)
    assert message in reason
    assert "unibus nats-config" in reason


async def test_server_without_jetstream_is_rejected(tmp_path: Path) -> None:
    keys, home = BrokerKeys.generate(os.urandom), tmp_path / "operator"
    block = modified_config(home, keys, lambda block: block["accounts"]["CORE"].pop("jetstream"))
    async with nats_server(home, block.partition("\n")[2]) as server:
        assert "has JetStream disabled: add jetstream" in await startup_error(tmp_path, server.port, keys)


async def test_unreachable_server_is_reported(tmp_path: Path) -> None:
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        port = free.getsockname()[1]
        reason = await startup_error(tmp_path, port, OTHER_KEYS)
    assert f"the nats-server at nats://127.0.0.1:{port} cannot be reached" in reason


@pytest.mark.parametrize(
    ("greeting", "message"),
    [
        (b"HTTP/1.1 400 Bad Request\r\n", "there is no nats-server at"),
        (b"", "there is no nats-server at"),
        (b"INFO []\r\n", "there is no nats-server at"),
        (b"x" * 100_000, "cannot be reached"),
        (b'INFO {"server_id":"N","server_name":"n","version":"2.12.5"}\r\n', "is version 2.12.5, but 2.12.6 or newer"),
        (b'INFO {"server_id":"N","server_name":"n","version":"odd"}\r\n', "is version odd, but"),
        (
            b'INFO {"server_id":"N","server_name":"n","version":"2.15.1","tls_required":true}\r\n',
            "requires TLS: use tls://",
        ),
        (b'INFO {"server_id":"N","server_name":"n","version":"2.15.1"}\r\n', "does not require authentication"),
    ],
)
async def test_unsuitable_info_is_rejected(tmp_path: Path, greeting: bytes, message: str) -> None:
    async def greet(_reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(greeting)
        writer.close()

    listener = await asyncio.start_server(greet, "127.0.0.1", 0)
    async with listener:
        assert message in await startup_error(tmp_path, listener.sockets[0].getsockname()[1], OTHER_KEYS)


async def test_outage_is_reported_and_recovered(tmp_path: Path) -> None:
    async with external_harness(tmp_path) as (harness, server):
        alice = harness.member(ROOM)
        async with harness.connect(alice) as alice_conn:
            await alice_conn.publish(data=b"acknowledged")
            await server.kill()
            await alice_conn.closed.wait()
        await harness.log.wait_for(SERVER_DOWN)
        await harness.log.wait_for("nats-server restart failed")
        status = harness.broker.status()
        assert (status.ready, status.jetstream) == (False, False)
        assert "cannot be reached" in str(status.reason)
        await harness.broker.disconnect(Member().user)
        await server.start()
        await harness.log.wait_for(SERVER_RESTARTED, timeout=30)
        assert harness.broker.status().ready is True
        async with harness.connect(alice) as reconnected:
            assert await (await reconnected.read()).bodies(1) == [b"acknowledged"]
        assert not await can_connect(harness, Member())


async def test_failed_revocation_is_applied_on_recovery(tmp_path: Path) -> None:
    async with external_harness(tmp_path) as (harness, server):
        alice, bob = harness.member(ROOM), harness.member(ROOM)
        async with harness.connect(alice) as alice_conn, harness.connect(bob) as bob_conn:
            delivery = await alice_conn.read()
            freeze(server.pid)
            del harness.policy.rooms[alice.user]
            await harness.broker.disconnect(alice.user)
            await harness.log.wait_for("revocation delayed until nats-server responds")
            await harness.log.wait_for(SERVER_DOWN)
            assert harness.broker.status().ready is False
            server.send_signal(signal.SIGCONT)
            await harness.log.wait_for(SERVER_RESTARTED, timeout=30)
            assert await asyncio.wait_for(alice_conn.closed.wait(), TIMEOUT)
            assert await asyncio.wait_for(bob_conn.closed.wait(), TIMEOUT)
            assert delivery.pending == 0
        assert not await can_connect(harness, alice)
        assert await can_connect(harness, bob)


async def test_existing_connections_are_reauthorized(tmp_path: Path) -> None:
    keys, policy, home = BrokerKeys.generate(os.urandom), TablePolicy(), tmp_path / "operator"
    alice, bob = Member(), Member()
    policy.rooms |= {alice.user: {ROOM}, bob.user: {ROOM}}
    async with nats_server(home, valid_config(home, keys)) as server:
        first = create_broker(tmp_path, server, keys, policy, LogRecorder())
        await first.start()
        harness = BrokerHarness(first, policy, LogRecorder())
        async with harness.connect(alice) as alice_conn:
            delivery = await alice_conn.read()
            await first.stop()
            assert not alice_conn.closed.is_set()
            policy.rooms[alice.user] = set()  # still a user, but removed from the room
            second = create_broker(tmp_path, server, keys, policy, LogRecorder())
            await second.start()
            try:
                await asyncio.wait_for(alice_conn.closed.wait(), TIMEOUT)
                harness = BrokerHarness(second, policy, LogRecorder())
                async with harness.connect(alice) as reconnected, harness.connect(bob) as bob_conn:
                    # Unless it was deleted, the old consumer would stay active for a minute.
                    leaked = await reconnected.client.subscribe(f"dlv.{alice.user}.{delivery.token}")
                    await reconnected.client.flush()
                    await bob_conn.publish(data=b"secret")
                    await reconnected.client.flush()
                    assert leaked.pending_msgs == 0
            finally:
                await second.stop()


async def test_connection_expires_with_lease(tmp_path: Path) -> None:
    # The expiry is in whole seconds, so a lease of 1 s can end during the login.
    async with external_harness(tmp_path, lease=3) as (harness, _):
        async with harness.connect(harness.member(ROOM)) as alice_conn:
            await asyncio.wait_for(alice_conn.closed.wait(), TIMEOUT)
        await eventually(lambda: harness.broker.status().connections == 0)


async def test_changed_config_is_checked_again(tmp_path: Path) -> None:
    keys = BrokerKeys.generate(os.urandom)
    async with external_harness(tmp_path, keys) as (harness, server):
        server.configure(
            modified_config(server.home, keys, lambda block: block["accounts"]["BUS"].update(jetstream="enabled"))
        )
        server.send_signal(signal.SIGHUP)
        await harness.log.wait_for("nats-server restart failed", timeout=20)
        assert "enabled in the members' account" in str(harness.broker.status().reason)
        assert await try_login(server.port, login_of(harness.member(ROOM))) != "PONG"


async def test_static_user_in_member_account_is_disconnected(tmp_path: Path) -> None:
    keys, policy, log, home = BrokerKeys.generate(os.urandom), TablePolicy(), LogRecorder(), tmp_path / "operator"
    intruder = Member()

    def add(block: ConfigBlock) -> None:
        block["accounts"]["BUS"]["users"].append({"nkey": intruder.login.key.public})
        block["authorization"]["auth_callout"]["auth_users"].append(intruder.login.key.public)

    async with nats_server(home, modified_config(home, keys, add)) as server:
        broker = create_broker(tmp_path, server, keys, policy, log)
        await broker.start()
        # The daemon can close the connection before a NATS client has finished its handshake, so use a raw socket.
        reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
        try:
            async with asyncio.timeout(TIMEOUT):
                info = json.loads((await reader.readline()).removeprefix(b"INFO "))
                options = connect_options(intruder, info["nonce"])
                writer.write(f"CONNECT {json.dumps(options)}\r\n".encode())
                received_until_closed = await reader.read()
            assert b"-ERR" not in received_until_closed  # nats-server itself accepted the login
        finally:
            writer.close()
            await broker.stop()
