"""The gateway over time: people leave, the bus fails, and certificates are renewed."""

import asyncio
import io
import json
import signal
import ssl
from pathlib import Path
from unittest.mock import patch

import aiohttp
import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from yarl import URL

from tests.support.builders import first_identity, identity
from tests.support.bus import run_bus
from tests.support.clients import TIMEOUT
from tests.support.gateway import AppBus, populate, serve_gateway
from tests.support.pki import LocalCA
from tests.support.polling import eventually
from tests.support.users import add_moved_user
from unibus import connect
from unibus._errors import BrokerUnavailableError
from unibus.apps.gateway import health
from unibus.apps.gateway.heartbeats import OwnCheck
from unibus.server.broker.consumers.manager import ConsumerManager
from unibus.server.broker.indexes.loading_gate import LoadingGate

pytestmark = pytest.mark.changes_bus


async def test_token_works_only_where_its_user_is_a_member(app_bus: AppBus) -> None:
    async with connect(app_bus.url, app_bus.ada) as ada:
        await ada.admin.add_user("leaver", identity("leaver").card())
        rooms = left, kept = [await ada.create_room(name) for name in ("left", "kept")]
        files = {}
        for room in rooms:
            await room.add("app")
            await room.add("leaver")
            files[room] = await room.put_blob(io.BytesIO(b"secret"), "file")
        refused = app_bus.app.run_error("gateway", "token", "add", "wide", "--user=leaver", "--read=ops")
        assert "is for leaver, who has no read access to 'ops'" in refused
        token = app_bus.add_token(
            "phone", "--user=leaver", "--read=left", "--read=kept", "--write=left", "--write=kept"
        )
        assert "leaver" in app_bus.app.run_ok("gateway", "token", "list")

        async def statuses(name: str) -> list[list[int]]:
            """Return the statuses of all ways to read, and of all ways to publish."""
            room = await ada.room(name)
            position = await room.send("text")
            paths = (
                f"/{name}/auth",
                f"/{name}/json?poll=1",
                f"/file/{name}/{files[room].id}",
                f"/file/{name}/{position}",
            )
            reads = [await http.get(path) for path in paths]
            posts = f"/{name}", f"/{name}?filename=a", f"/{name}/slack", f"/{name}/message", "/"
            writes = [await http.post(path, json={"topic": name, "message": "a", "text": "a"}) for path in posts]
            for response in (*reads, *writes):
                await response.read()
            return [sorted({response.status for response in responses}) for responses in (reads, writes)]

        async with serve_gateway(app_bus, token) as http:
            assert await statuses("left") == [[200], [200]]
            await left.set_role("leaver", "reader")
            assert await statuses("left") == [[200], [403]]
            for room, remove in ((left, left.remove), (kept, ada.admin.revoke_user)):
                assert (await statuses(room.name))[0] == [200]
                async with http.get(f"/{room.name}/sse") as stream:
                    await remove("leaver")
                    await room.send("after the removal")
                    events = await stream.text()
                assert ("after the removal" in events, "is for leaver" in events) == (False, True)
                assert await statuses(room.name) == [[403], [403]]


async def test_token_reads_no_further_back_than_its_user(app_bus: AppBus) -> None:
    async with connect(app_bus.url, app_bus.ada) as ada:
        await ada.admin.add_user("latecomer", identity("latecomer").card())
        room = await ada.create_room("recent", "since-join")
        await room.add("app")
        positions = [await room.send("before")]
        await room.add("latecomer")
        positions.append(await room.send("after"))
    async with serve_gateway(app_bus, app_bus.add_token("late", "--user=latecomer", "--read=recent")) as http:
        assert await (await http.get("/recent/raw?poll=1")).text() == "after\n"
        assert [(await http.get(f"/file/recent/{position}")).status for position in positions] == [404, 200]


async def test_token_stops_while_its_user_is_locked(app_bus: AppBus) -> None:
    kept = first_identity("desktop of victim")
    async with connect(app_bus.url, app_bus.ada) as ada:
        await add_moved_user(ada, "victim", first_identity("victim"), identity("victim"))
        await (await ada.room("ops")).add("victim")
        async with connect(app_bus.url, identity("victim")) as victim:
            await victim.devices.add("desktop", kept)
        async with serve_gateway(app_bus, app_bus.add_token("stolen", "--user=victim", "--read=ops")) as http:
            assert (await http.get("/ops/auth")).status == 200
            await ada.devices.lock("victim", keep=["desktop"])
            assert "who is locked" in await (await http.get("/ops/auth")).text()


async def test_a_whole_server_shows_its_metrics_only_on_its_own_machine(app_bus: AppBus) -> None:
    proxied = {"X-Forwarded-For": "198.51.100.7"}
    async with serve_gateway(app_bus, "", server_origin="https://home.example") as http:
        for path in ("/metrics", "/metrics/", "/metrics//", "/%6detrics"):
            url = URL(path, encoded=True)
            assert (await http.get(url)).status == 200, path
            assert (await http.get(url, headers=proxied)).status == 404, path
    async with serve_gateway(app_bus, "") as http:
        assert (await http.get("/metrics", headers=proxied)).status == 200


async def test_health_gives_the_reason(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async def wait_for(reason: str | None) -> None:
        expected = [f'unibus_gateway_unhealthy{{reason="{reason}"}} 1'] if reason else []
        while True:
            report = await http.get("/v1/health")
            actual = report.status, await report.json()
            metrics = await (await http.get("/metrics")).text()
            assert "private" not in metrics
            if [line for line in metrics.splitlines() if line.endswith(" 1")] == expected and actual == (
                (503, {"healthy": False, "reason_codes": [reason]}) if reason else (200, {"healthy": True})
            ):
                forwarded = await http.get("/v1/health", headers={"X-Forwarded-For": "192.0.2.1"})
                assert (await forwarded.json()).keys() == {"healthy"}
                return
            await asyncio.sleep(0.05)

    monkeypatch.setattr(health, "CHECK_INTERVAL", 0.1)
    async with run_bus(tmp_path / "data", process=True) as node:
        bus = await populate(node.url, node.data_dir, tmp_path)
        bus.add_token("cron", "--read=ops", "--write=private")
        async with serve_gateway(bus, "", timeout=2) as http:
            await wait_for(None)
            await node.stop()
            await wait_for("bus-unreachable")
            await node.start()
            await wait_for(None)
            async with connect(bus.url, bus.ada) as ada:
                room = await ada.room("private")
                await room.remove("app")
                await wait_for("room-lost")
                await room.add("app")
                await wait_for(None)
                await room.set_role("app", "reader")
                await wait_for("room-lost")
                await ada.admin.revoke_user("app")
                await wait_for("revoked")
        async with serve_gateway(bus, "") as http:
            await wait_for("revoked")
    for text in ("unhealthy (bus-unreachable)", "healthy again", "its sources in private", "unhealthy (revoked)"):
        assert text in caplog.text


async def test_idle_health_checks_open_no_reader_but_notice_a_lost_broker(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def spy(owner: type, name: str):
        return patch.object(owner, name, autospec=True, side_effect=getattr(owner, name))

    monkeypatch.setattr(health, "CHECK_INTERVAL", 0.05)
    async with run_bus(tmp_path / "data") as node:
        bus = await populate(node.url, node.data_dir, tmp_path)
        await asyncio.to_thread(bus.add_token, "cron", "--write=ops")
        async with serve_gateway(bus, "", timeout=2) as http:

            async def wait_for_status(status: int) -> None:
                async with asyncio.timeout(TIMEOUT):
                    while (await http.get("/v1/health")).status != status:  # noqa: ASYNC110 - polling
                        await asyncio.sleep(0.05)

            await wait_for_status(200)
            with spy(ConsumerManager, "_create_consumer") as consumers, spy(OwnCheck, "ping_if_due") as checks:
                await eventually(lambda: checks.call_count >= 5)
                assert consumers.call_count == 0
                with monkeypatch.context() as later:
                    later.setattr(health, "READER_CHECK_INTERVAL", 0)
                    await eventually(lambda: consumers.called)
            await node.node.broker.stop()  # the HTTP port still responds
            await wait_for_status(503)


async def test_gateway_is_healthy_while_the_node_refuses_old_history(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def admit(_gate: LoadingGate, _room: str, after: int) -> int:
        if after < loaded_after:
            raise BrokerUnavailableError("the node is loading its message history")
        return after

    loaded_after = 0
    monkeypatch.setattr(LoadingGate, "admit", admit)
    async with run_bus(tmp_path / "data") as node:
        bus = await populate(node.url, node.data_dir, tmp_path)
        await asyncio.to_thread(bus.add_token, "cron", "--write=ops")
        async with bus.room() as room:
            loaded_after = (await room.send("an old alert")).sequence
        async with serve_gateway(bus, "", timeout=2) as http:
            assert await (await http.get("/v1/health")).json() == {"healthy": True}


@pytest.mark.parametrize("tls", [False, True])
async def test_sighup_reloads_the_certificate(app_bus: AppBus, tmp_path: Path, tls: bool) -> None:
    async def reload(expected: str) -> None:
        assert process.stderr is not None
        process.send_signal(signal.SIGHUP)
        while expected not in (line := (await asyncio.to_thread(process.stderr.readline)).decode()):
            assert line, "the gateway has exited"

    async def get_status(authority: LocalCA) -> int:
        async with http.get(url / "v1/account", ssl=ssl.create_default_context(cafile=authority.ca)) as response:
            return response.status

    old, new = LocalCA(tmp_path, "old"), LocalCA(tmp_path, "new")
    chain, key = old.server()
    token = app_bus.add_token(f"renewal-{tls}", "--read=ops")
    process = app_bus.app.start("--json", "gateway", "--port=0", *[f"--tls-cert={chain}", f"--tls-key={key}"] * tls)
    try:
        assert process.stdout is not None
        url = URL(json.loads(process.stdout.readline())["url"])
        async with (
            aiohttp.ClientSession(headers={"Authorization": f"Bearer {token}"}) as http,
            http.get(url / "ops/raw", ssl=ssl.create_default_context(cafile=old.ca)) as stream,
        ):
            key.write_bytes(new.server("other")[1].read_bytes())
            await reload("do not match" if tls else "nothing to renew")
            assert await get_status(old) == 200
            new.server(key=rsa.generate_private_key(65537, 2048))  # OpenSSL would keep a pair of another type
            await reload("certificate renewed" if tls else "nothing to renew")
            assert await get_status(new) == 200
            async with app_bus.room() as room:
                await room.send("still open")
            assert [await stream.content.readline() for _ in range(2)] == [b"\n", b"still open\n"]
    finally:
        process.terminate()
        assert app_bus.app.finish(process).status == 0
