"""Tokens with a period, their ping URLs, and the gateway's own check."""

import asyncio
import json
from contextlib import aclosing
from functools import partial
from pathlib import Path
from unittest.mock import patch

import pytest

from tests.support.bus import run_bus
from tests.support.checks import HOUR, add_source
from tests.support.clients import TIMEOUT
from tests.support.gateway import AppBus, serve_gateway
from unibus import Profile, Room, connect
from unibus._machine.profile_files import ProfileFile
from unibus.apps._rendering.summary import excerpt_failure
from unibus.apps._sources import checks
from unibus.apps._sources.diagnosis import diagnose_gateways
from unibus.apps.gateway import health
from unibus.apps.gateway.bus import Bus
from unibus.apps.gateway.heartbeats import OwnCheck
from unibus.client._config.identity_file import save_identity
from unibus.client._logs import changes
from unibus.crypto.roomkey import seal_to
from unibus.errors import VerificationError


@pytest.mark.changes_bus
async def test_ping_url(app_bus: AppBus, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("unibus.apps._sources.check_rules.FAILURE_INTERVAL", 0)
    async with connect(app_bus.url, app_bus.ada) as ada:
        source = await add_source(app_bus, ada)
        path, room = source.ping_path, source.name
        async with serve_gateway(app_bus, source.secret) as http:
            # Its secret and the token do not replace each other.
            as_token = {"Authorization": f"Bearer {path.rpartition('/')[2]}"}
            for method, target in (("POST", room), ("GET", f"{room}/json?poll=1"), ("POST", f"v1/ask/{room}")):
                assert (await http.request(method, f"/{target}", headers=as_token)).status == 401
            assert (await http.get(f"/v1/ping/{source.secret}")).status == 401

            # Only the secret of a test that is under way sends a test, and it does nothing else.
            with source.gateway.tokens.allow_test(source.name) as secret:
                as_test = {"Authorization": f"Bearer {secret}"}
                assert (await http.post(f"/{room}", headers=as_test)).status == 401
                assert (await http.post("/v1/test")).status == 401
                assert (await http.post("/v1/test", headers=as_test)).status == 200
            assert (await http.post("/v1/test", headers=as_test)).status == 401
            for target in (f"{path}/start", f"{path}/log", f"/{room}/json?poll=1"):
                assert (await http.get(target)).status == 200
            assert (await http.post(path, json={"groupKey": "{}", "status": "resolved"})).status == 200
            assert source.report().state == "new"

            for method, suffix in (("HEAD", ""), ("GET", "/"), ("POST", "/0")):
                assert (await http.request(method, path + suffix)).status == 200
            assert [result.outcome for result in source.report().results] == ["start", "success", "success", "success"]

            assert await (await http.post(f"{path}/2", data=b"x" * 20_000 + b"no space\xff")).text() == "OK"
            (failure,) = await source.open_alerts()
            assert failure.message.headers["priority"] == "5"
            assert failure.message.text.endswith("no spaceÿ\n\nExit status 2")
            await failure.message.reply("ack")
            await http.post(f"{path}/fail", data="other output")

        async with serve_gateway(app_bus, source.secret) as http:  # a restart does not forget the failure
            assert (await http.post(f"/{room}", data="the log")).status == 200
            (failure,) = await source.open_alerts()
            assert (failure.message.text.startswith("other output"), bool(failure.acknowledgement)) == (True, True)
            await http.get(path)
            assert await source.open_alerts() == []

            events = map(json.loads, (await (await http.get(f"/{room}/json?poll=1")).text()).splitlines())
            shown = [event.get("title") for event in events if event["event"] == "message"]
            assert shown == [f"Test of {room}", f"{room} failed", None, f"{room} failed", None, f"{room} works again"]
        source.gateway.tokens.revoke(source.name)


async def test_any_status_but_up_is_a_failure(app_bus: AppBus) -> None:
    async with connect(app_bus.url, app_bus.ada) as ada:
        source = await add_source(app_bus, ada)
        async with serve_gateway(app_bus, source.secret) as http:
            for suffix in ("?status=down", "?status=error", "?status=", "/0?status=down", "?status=up&status=down"):
                assert (await http.get(f"{source.ping_path}{suffix}&msg=disk+full&ping=")).status == 200
                (failure,) = await source.open_alerts()
                assert failure.message.text.startswith("disk full")

                await http.get(f"{source.ping_path}?status=up&msg=OK&ping=")
                assert await source.open_alerts() == []

            await http.get(f"{source.ping_path}/fail?status=up")
            assert len(await source.open_alerts()) == 1
        source.gateway.tokens.revoke(source.name)


async def test_a_signal_is_a_failure_and_output_is_never_parsed(app_bus: AppBus) -> None:
    reports = [
        ("TERM", "application/x-www-form-urlencoded", "status=up&msg=a+b%20c"),
        ("SIGKILL", "application/json", '{"groupKey": "{}", "status": "resolved", "size": 1.10}'),
        ("RTMIN+3", "text/markdown", "# rm *.tmp *.bak __init__.py <b> [a](b)"),
        ("USR1", "text/plain", "step 1\nExit status 0\nstep 2"),
    ]
    async with connect(app_bus.url, app_bus.ada) as ada:
        source = await add_source(app_bus, ada)
        async with serve_gateway(app_bus, source.secret) as http:
            for signal, content_type, output in reports:
                await http.post(f"{source.ping_path}/{signal}", data=output, headers={"Content-Type": content_type})
                (failure,) = await source.open_alerts()
                assert failure.message.text == f"{output}\n\nExit status {signal}"
                assert failure.message.content_type in {None, "text/plain"}
                excerpt = excerpt_failure(failure.message) or ""
                assert output in excerpt
                assert f"Exit status {signal}" in excerpt
                await http.get(source.ping_path)
            assert (await http.get(f"{source.ping_path}/OK")).status == 404

            await http.post(f"/{source.name}", data="first try\nexit status 1\nsecond try\ndone")
            assert excerpt_failure((await source.messages())[-1]) is None
        source.gateway.tokens.revoke(source.name)


async def test_publishing_counts_and_resolves_nothing(app_bus: AppBus) -> None:
    async with connect(app_bus.url, app_bus.ada) as ada:
        source = await add_source(app_bus, ada)
        async with serve_gateway(app_bus, source.secret) as http:
            await http.post(f"/{source.name}/{source.name}?priority=5", data="failed")
        (alert,) = await source.messages()
        assert [state.message.id for state in await source.open_alerts()] == [alert.id]
        (listed,) = (row for row in app_bus.app.run_json("gateway", "token", "list") if row["name"] == source.name)
        assert (listed["state"], listed["expect"]) == ("ok", HOUR)
        assert listed["last_message_at"] == pytest.approx(listed["due_at"] - HOUR, abs=60)
        source.gateway.tokens.revoke(source.name)


@pytest.mark.changes_bus
async def test_a_dead_gateway_is_overdue_in_its_own_room_only(
    app_bus: AppBus, ops: Room, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.setattr(checks, "OWN_PERIOD", 1)
    monkeypatch.setattr(health, "CHECK_INTERVAL", 0.2)
    save_identity(app_bus.ada, tmp_path / "ada.nk")
    profile = Profile("ada", app_bus.url, tmp_path / "ada.nk")
    token = app_bus.add_token("idle", "--write", "ops")
    status_path = ProfileFile.GATEWAY_STATUS.beside(Profile("app", app_bus.url, app_bus.app.identity).state_path)
    status_path.unlink(missing_ok=True)
    last_in_ops = await ops.send("before")
    async with connect(app_bus.url, app_bus.ada) as ada:
        room = await ada.create_room("app-heartbeat")
        await room.add("app")
        try:
            async with serve_gateway(app_bus, token):
                pings = [message async for message in room.messages("start", limit=2)]
            assert [ping.source for ping in pings] == [None, None]
            assert (await ops.history(1))[0].id == last_in_ops.id
            assert not status_path.exists()

            await asyncio.sleep(checks.OWN_PERIOD)
            ((status, detail),) = await diagnose_gateways(profile)
            assert (status, "its alerts cannot arrive" in detail) == ("fail", True)
            (overdue,) = (await room.open_items()).alerts.values()
            await overdue.message.reply("resolved")
            assert [status for status, _ in await diagnose_gateways(profile)] == ["warn"]
        finally:
            await room.archive()
        assert await diagnose_gateways(profile) == []


async def test_a_wrong_key_in_another_admins_room_does_not_stop_the_heartbeat(tmp_path: Path) -> None:
    async with (
        run_bus(tmp_path, users=("ada", "bob", "eve")) as bus,
        bus.connect_as("ada") as ada,
        bus.connect_as("eve") as eve,
        aclosing(Bus(partial(bus.connect_as, "bob"), TIMEOUT)) as gateway,
    ):
        await ada.admin.set_role("eve", "admin")
        await eve.users()
        rooms = [await admin.create_room("bob-heartbeat") for admin in (ada, eve)]
        for room in rooms:
            await room.add("bob")
        decoy, real = sorted(rooms, key=lambda room: room.id)  # the order in which the gateway pings
        with patch.object(changes, "seal_to", lambda key, *recipient: seal_to(bytes(len(key)), *recipient)):
            await decoy.rotate()

        check = OwnCheck(gateway)
        await check.ping_if_due()
        assert isinstance(check.error, VerificationError)
        assert len(await real.history(1)) == 1
