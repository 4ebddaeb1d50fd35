"""The gateway watches deadlines itself, and sends only changes: through outages, faults, upgrades and restores."""

import asyncio
import json
import shutil
import time
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.support.checks import HOUR, HOURLY, CheckClock, Source, add_source
from tests.support.gateway import AppBus, serve_gateway
from tests.support.internal_errors import fail_once
from tests.support.polling import eventually
from unibus import Alert, Client, Profile, connect
from unibus._machine.profile_files import ProfileFile, list_for_backup
from unibus.apps._public_address import AddressResult
from unibus.apps._sources.checks import check_name
from unibus.apps._sources.schedule import Schedule, build_schedule
from unibus.apps._sources.status import Activity
from unibus.apps.gateway.checks import TokenChecks
from unibus.apps.gateway.health import HealthMonitor

pytestmark = pytest.mark.changes_bus

DAY = 24 * HOUR
NO_BUS = "http://127.0.0.1:1"


@pytest.fixture(autouse=True)
def clock(monkeypatch: pytest.MonkeyPatch) -> CheckClock:
    return CheckClock(monkeypatch)


@pytest.fixture
async def ada(app_bus: AppBus) -> AsyncIterator[Client]:
    async with connect(app_bus.url, app_bus.ada) as client:
        yield client


@pytest.fixture
async def source(app_bus: AppBus, ada: Client) -> Source:
    return await add_source(app_bus, ada)


def locate(app_bus: AppBus, file: ProfileFile) -> Path:
    return file.beside(Profile("app", app_bus.url, app_bus.app.identity).state_path)


def delete_gateway_files(app_bus: AppBus) -> None:
    shutil.rmtree(locate(app_bus, ProfileFile.GATEWAY_CHECKS), ignore_errors=True)
    for file in (ProfileFile.GATEWAY_CHECKS, ProfileFile.GATEWAY_STATUS, ProfileFile.GATEWAY_TOKENS):
        locate(app_bus, file).unlink(missing_ok=True)


def read_version(app_bus: AppBus) -> object:
    return json.loads(locate(app_bus, ProfileFile.GATEWAY_TOKENS).read_text())["version"]


async def test_pings_store_nothing_whatever_the_retention(app_bus: AppBus, source: Source) -> None:
    await source.room.set_retention(max_age=30 * DAY, max_bytes=None)
    source.gateway.set_schedule(source.name, Schedule(period=32 * DAY))
    async with serve_gateway(app_bus, source.secret) as http:
        responses = await asyncio.gather(*(http.get(source.ping_path) for _ in range(120)))
        assert {response.status for response in responses} == {200}
        assert (source.report().state, len(source.report().results)) == ("ok", 100)
    assert await source.messages() == []


async def test_a_dead_job_is_an_ordinary_alert_until_its_check_is_removed(
    app_bus: AppBus, source: Source, clock: CheckClock
) -> None:
    async with serve_gateway(app_bus, source.secret) as http:
        await clock.skip(source.gateway, HOUR)
        (overdue,) = await source.wait_for_messages(1)
        event = json.loads(await (await http.get(f"/{source.name}/json?poll=1")).text())
        assert (event["title"], event["priority"]) == (f"{source.name} heartbeat is overdue", 5)

        await overdue.reply("resolved")
        await clock.skip(source.gateway, DAY)
        await source.wait_for_messages(3)
        (again,) = await source.open_alerts()  # as a newcomer finds it, who has seen no ping
        assert f"unibus gateway token pause {source.name}" in again.message.text

    source.gateway.remove_check(source.name)
    async with serve_gateway(app_bus, source.secret) as http:
        assert (await http.get(source.ping_path)).status == 401
        await eventually(lambda: not source.gateway.checks.list_keys())
    assert await source.open_alerts() == []


@pytest.mark.parametrize(
    ("owner", "method"), [(TokenChecks, "_tick"), (TokenChecks, "_deliver"), (HealthMonitor, "_check")]
)
async def test_a_dead_job_pages_after_an_internal_error(
    app_bus: AppBus, source: Source, clock: CheckClock, monkeypatch, caplog, owner: type, method: str
) -> None:
    fail_once(monkeypatch, owner, method)
    async with serve_gateway(app_bus, source.secret) as http:
        await clock.skip(source.gateway, HOUR)
        (overdue,) = await source.wait_for_messages(1)
        assert "overdue" in overdue.headers["title"]
        assert "RuntimeError: injected" in caplog.text
        assert await (await http.get("/v1/health")).json() == {"healthy": False, "reason_codes": ["task-failed"]}
        assert 'unibus_gateway_unhealthy{reason="task-failed"} 1' in await (await http.get("/metrics")).text()
        monkeypatch.setattr("unibus._util.tasks.FAILURE_WINDOW", 0)
        assert (await http.get("/v1/health")).status == 200


async def test_a_hung_job_and_a_pause(app_bus: AppBus, source: Source, clock: CheckClock) -> None:
    source.gateway.set_schedule(source.name, build_schedule(period=DAY, grace=HOUR))
    async with serve_gateway(app_bus, source.secret) as http:
        await clock.wait_for(source.gateway)
        await http.get(f"{source.ping_path}/start")
        await clock.skip(source.gateway, HOUR)
        (hung,) = await source.wait_for_messages(1)
        assert "did not finish" in hung.text

        source.gateway.set_schedule(source.name, HOURLY)
        source.gateway.pause(source.name, clock.now() + 7 * DAY)
        await source.wait_for_messages(2)
        await http.get(f"{source.ping_path}/fail")
        assert source.report().state == "paused"
        await clock.skip(source.gateway, 7 * DAY)
        await eventually(lambda: not source.gateway.tokens.get(source.name).heartbeat.paused_until)
        assert await source.open_alerts() == []

        await clock.skip(source.gateway, HOUR)
        await source.wait_for_messages(3)
        assert len(await source.open_alerts()) == 1


@pytest.mark.parametrize("cause", ["stopped", "restored", "suspended"])
async def test_downtime_pages_only_for_the_job_that_died(
    app_bus: AppBus, ada: Client, source: Source, clock: CheckClock, monkeypatch: pytest.MonkeyPatch, cause: str
) -> None:
    dead = await add_source(app_bus, ada)
    async with serve_gateway(app_bus, source.secret) as http:
        await http.get(source.ping_path)
        await clock.wait_for(source.gateway)
        backup = {path: path.read_bytes() for path in list_for_backup(source.gateway.profile.state_path)}
        if cause == "suspended":
            with monkeypatch.context() as patch:
                patch.setattr("unibus.apps.gateway.outages.MAX_GAP", HOUR)
                await clock.skip(source.gateway, 8 * HOUR)
    if cause != "suspended":
        clock.offset += 8 * HOUR
    if cause == "restored":
        delete_gateway_files(app_bus)
        for path, content in backup.items():
            path.parent.mkdir(exist_ok=True)
            path.write_bytes(content)

    async with serve_gateway(app_bus, source.secret) as http:
        await clock.skip(source.gateway, HOUR / 2)
        await http.get(source.ping_path)
        assert await dead.open_alerts() == []
    async with serve_gateway(app_bus, source.secret) as http:  # this restart is a second outage
        await clock.skip(source.gateway, HOUR / 2)
        assert dead.report().state == "new"
        await http.get(source.ping_path)
        await clock.skip(source.gateway, HOUR / 2)
        _, overdue = await dead.wait_for_messages(2)
    assert (overdue.headers["priority"], "could not take pings" in overdue.text) == ("5", True)
    (note,) = await source.messages()
    assert (note.headers["title"], note.headers["priority"]) == ("The server was off or unreachable", "2")
    assert [result.outcome for result in source.report().results] == ["success", "success", "success"]


async def test_a_damaged_check_file_costs_neither_the_deadline_nor_the_excuse(
    app_bus: AppBus, source: Source, clock: CheckClock, caplog: pytest.LogCaptureFixture
) -> None:
    async with serve_gateway(app_bus, source.secret) as http:
        await http.get(source.ping_path)
        await clock.wait_for(source.gateway)
    (path,) = locate(app_bus, ProfileFile.GATEWAY_CHECKS).iterdir()
    path.write_text("{")
    clock.offset += 8 * HOUR
    async with serve_gateway(app_bus, source.secret):
        await clock.skip(source.gateway, HOUR)
        *_, overdue = await source.wait_for_messages(3)
    assert ("Last heard" in overdue.text, "could not take pings" in overdue.text) == (True, True)
    assert f"{path} is damaged" in caplog.text
    assert [result.outcome for result in source.report().results] == ["overdue"]


async def test_a_damaged_status_file_is_replaced(app_bus: AppBus, source: Source, clock: CheckClock) -> None:
    locate(app_bus, ProfileFile.GATEWAY_STATUS).write_text("")
    assert source.report().state == "new"
    async with serve_gateway(app_bus, source.secret):
        await clock.wait_for(source.gateway)
    assert json.loads(locate(app_bus, ProfileFile.GATEWAY_STATUS).read_text())["available_at"] > 0


async def test_a_token_cannot_resolve_its_checks_failure(app_bus: AppBus, source: Source) -> None:
    async with serve_gateway(app_bus, source.secret) as http:
        await http.get(f"{source.ping_path}/fail")
        response = await http.delete(f"/{source.name}/{source.name} heartbeat")
        assert response.status == 400
        assert "request its ping URL" in await response.text()
    assert len(await source.open_alerts()) == 1


async def test_a_failed_address_delays_an_alert_but_not_for_ever(
    app_bus: AppBus, source: Source, clock: CheckClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    result = AddressResult("never-answered")
    probes = []

    async def probe(*_arguments: object) -> AddressResult:
        probes.append(result.state)
        return result

    monkeypatch.setattr("unibus.apps.gateway.server.probe_address", probe)
    monkeypatch.setattr("unibus.apps.gateway.outages.PROBE_INTERVAL", 10 * DAY)  # only a deadline causes a probe
    monkeypatch.setattr("unibus.apps.gateway.outages.PROBE_RETRY_INTERVAL", 0)
    async with serve_gateway(app_bus, source.secret, server_origin="https://home.example"):
        await clock.wait_for(source.gateway)
        result = AddressResult("fails")
        clock.offset += 2 * HOUR
        await eventually(lambda: probes.count("fails") > 10)
        assert (source.report().results, await source.messages()) == ((), [])

        clock.offset += DAY
        (overdue,) = await source.wait_for_messages(1)
        assert "could not take pings" in overdue.text


async def test_reports_are_kept_while_the_bus_is_down(app_bus: AppBus, source: Source) -> None:
    async with serve_gateway(app_bus, source.secret, url=NO_BUS, timeout=0.5) as http:
        assert (await http.post(f"{source.ping_path}/3", data="secret output")).status == 200
        assert (await http.get(source.ping_path)).status == 200
    assert not any(b"secret output" in path.read_bytes() for path in list_for_backup(source.gateway.profile.state_path))
    async with serve_gateway(app_bus, source.secret):
        messages = await source.wait_for_messages(2)
    assert [message.text for message in messages] == ["Exit status 3", "Ping received."]


async def test_a_failure_that_cannot_be_saved_is_sent_or_refused(
    app_bus: AppBus, source: Source, caplog: pytest.LogCaptureFixture
) -> None:
    locate(app_bus, ProfileFile.GATEWAY_CHECKS).touch()  # in place of the directory
    async with serve_gateway(app_bus, source.secret) as http:
        assert (await http.get(f"{source.ping_path}/fail")).status == 200
        assert len(await source.open_alerts()) == 1
        assert (await http.get(source.ping_path)).status == 200
    assert "cannot save the check" in caplog.text
    async with serve_gateway(app_bus, source.secret, url=NO_BUS, timeout=0.5) as http:
        assert (await http.get(f"{source.ping_path}/fail")).status == 503


async def test_a_lost_room_is_retried_and_delays_no_other_check(
    app_bus: AppBus, ada: Client, source: Source, clock: CheckClock, caplog: pytest.LogCaptureFixture
) -> None:
    other = await add_source(app_bus, ada)
    await source.room.remove("app")
    async with serve_gateway(app_bus, other.secret):
        await clock.skip(source.gateway, HOUR)
        await other.wait_for_messages(1)
        await eventually(lambda: f"cannot report the check of {source.name!r}" in caplog.text)
        await source.room.add("app")
        await source.wait_for_messages(1)

        await other.room.archive()
        other.gateway.tokens.revoke(other.name)
        await eventually(lambda: len(other.gateway.checks.list_keys()) == 1)


async def leave_armed_in_room(source: Source, activity: Activity) -> None:
    gateway = source.gateway
    gateway.tokens.update_check_settings(
        source.name, lambda old: old.model_copy(update={"retired": False, "set_at": 1})
    )
    with gateway.status.edit() as status:
        status.activity[source.name] = activity
    async with gateway.connect() as client:
        room = await client.room(source.room.id)
        ping = Alert("Waiting.", sequence_id=check_name(source.name), status="resolved", expect=HOUR)
        await room.send(ping, source=source.name)


async def test_taking_over_stored_checks_keeps_deadlines_and_failures(app_bus: AppBus, ada: Client) -> None:
    healthy, overdue, failed = [await add_source(app_bus, ada) for _ in range(3)]
    gateway = healthy.gateway
    now = time.time()
    await leave_armed_in_room(healthy, Activity(ping_at=now - 600))
    await leave_armed_in_room(overdue, Activity(ping_at=now - 2 * HOUR))
    await leave_armed_in_room(failed, Activity(ping_at=now - 600, failed_at=now - 60))
    async with serve_gateway(app_bus, healthy.secret) as http:
        await healthy.wait_for_messages(2)
        assert await healthy.open_alerts(after_hours=99) == []
        assert healthy.report().due_at == now - 600 + HOUR
        for source, title in ((overdue, "is overdue"), (failed, "failed")):
            await source.wait_for_messages(3)
            (alert,) = await source.open_alerts(after_hours=99)
            assert (alert.message.headers["title"].endswith(title), alert.overdue) == (True, False)
        await http.get(failed.ping_path)
        await http.get(f"{healthy.ping_path}/fail")

    activity = gateway.status.load().activity
    assert (activity[failed.name].ping_at > now, activity[failed.name].failed_at) == (True, 0)
    assert activity[healthy.name].failed_at > now
    assert all(token.heartbeat and token.heartbeat.retired for token in gateway.tokens.list())


async def test_schedule_history_and_pause_commands(
    app_bus: AppBus, source: Source, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(app_bus.app.environment, "PYTHONTZPATH", "")  # like a host without time zone data
    monkeypatch.setitem(app_bus.app.environment, "PYTHONUNBUFFERED", "1")  # a fresh interpreter, which reads that
    expect = ("gateway", "token", "expect", source.name, "--zone=Asia/Tokyo")
    assert "bad hour" in app_bus.app.run_error(*expect, "30 25 * * 1")
    notes = app_bus.app.run(*expect, "30 2 * * 1", "--grace=20m").err
    assert (notes.count("02:30 JST"), "only while the gateway runs" in notes) == (3, True)
    async with serve_gateway(app_bus, source.secret) as http:
        await http.get(f"{source.ping_path}/start")
        await http.get(f"{source.ping_path}/7")
    start, failure = app_bus.app.run_json("gateway", "token", "history", source.name)
    (alert,) = await source.messages()
    assert (start["outcome"], failure["exit_status"], failure["position"]) == ("start", "7", str(alert.position))

    assert "in the future" in app_bus.app.run_error("gateway", "token", "pause", source.name, "2020-01-01")
    app_bus.app.run_ok("gateway", "token", "pause", source.name, "7d")
    (listed,) = app_bus.app.run_json("gateway", "token", "list")
    assert (listed["state"], listed["cron"], listed["grace"]) == ("paused", "30 2 * * 1", 1200)
    app_bus.app.run_ok("gateway", "token", "pause", source.name, "off")
    assert source.report().state == "new"
    assert read_version(app_bus) == 3
    assert "--grace 2h" in app_bus.app.run("gateway", "token", "expect", source.name, "8d").err
