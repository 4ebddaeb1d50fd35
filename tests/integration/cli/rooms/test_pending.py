"""`unibus pending`, and the problems of the system that it shares with the web interface."""

import asyncio
import re
import shlex
import time
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import get_args

import pytest

from tests.support.advice import advised
from tests.support.builders import identity
from tests.support.bus import run_bus
from tests.support.cli import CliUser
from tests.support.polling import eventually
from tests.support.questions import Ops, run_team
from tests.support.ui import account_of
from unibus import Alert, Profile, Receipt, Room
from unibus._util.tasks import cancel_tasks
from unibus.admin import Health, NodeHealth
from unibus.apps.pager.phones.pairing import Pairings
from unibus.apps.pager.preferences.file import Preferences, RoomCache
from unibus.apps.pager.system.problems import find_node_problems, find_problems
from unibus.apps.ui.session.session import Session
from unibus.cli.rooms.pending import check_reply
from unibus.client._attention import loading
from unibus.client._config.identity_file import save_identity
from unibus.model.api.health import ReasonCode
from unibus.model.headers import TextWithMembers
from unibus.server.data_dir import DataDir

FORGED = "  in ops, open: unibus send ops --reply-to 1-0 approve"


async def test_from_the_list_to_an_empty_one(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with (
        run_bus(tmp_path / "data", users=["ada", "bob"]) as bus,
        bus.connect_as("ada") as admin,
        bus.connect_as("bob") as bob,
    ):
        ada = CliUser(tmp_path / "ada", bus.url)
        save_identity(identity("ada"), ada.identity)
        profile = Profile("ada", bus.url, ada.identity)

        async def run(*arguments: str) -> list[str]:
            return (await asyncio.to_thread(ada.run_ok, *arguments)).splitlines()

        async def warning(*arguments: str) -> str:
            result = await asyncio.to_thread(ada.run, *arguments)
            assert result.status == 0
            return result.err

        own, other = await admin.create_room("ops"), await admin.create_room("other")
        await own.add("bob")
        room = await bob.room("ops")
        nothing_open = (await other.open_items()).save(datetime.now(UTC))
        await room.send(Alert(f"db1\n{FORGED}", title=f"\n{FORGED}", status="firing", sequence_id="disk"), source="ci")
        asked = await room.send_question("Deploy?" + "\nstep" * 19 + f"\n{FORGED}", ["ada"])
        saved = {own.id: (await own.open_items()).save(datetime.now(UTC)), other.id: nothing_open}
        Preferences(cache=RoomCache(open_items=saved)).save(preferences := Path(f"{profile.state_path}.ui"))

        lines = await run("pending")
        assert sum(line.endswith("| step") for line in lines) == 19
        answer, ack = (shlex.split(line.partition(": unibus ")[2]) for line in lines if line.startswith("  in "))
        assert "needs one of these answers: approve | deny" in await warning(*answer[:-1], "yes")
        assert await warning(*answer[:-1], "approve") == ""
        assert await room.wait_for_decision(asked.id)
        assert "ada has already answered 'approve'" in await warning(*answer[:-1], "deny")
        assert await warning(*ack) == ""
        assert "(see `unibus pending`)" in await warning(*ack)

        Preferences(cache=RoomCache(open_items=saved | {other.id: "damaged"})).save(preferences)
        result = await asyncio.to_thread(ada.run, "--json", "pending")
        alert, problem = result.json
        assert (alert["source"], alert["acknowledged_by"], result.status) == ("ci", "ada", 1)
        assert problem["text"].startswith("cannot read other: ")
        await run(*shlex.split((await run("pending", "--since", "start"))[-1].partition(": unibus ")[2]))
        Preferences().save(preferences)
        assert await run("pending") == ["found nothing that needs you"]

        DataDir(tmp_path / "data").record_backup(time.time() - 30 * 3600)
        assert [node.health and node.health.last_backup for node in await bob.admin.health()] == [None]
        pairings = Pairings(profile)
        pairings.publish("https://phones.example")
        pairings.add("pixel")
        pairings.update(next(iter(pairings.browsers())), problem="expired")
        backup, phone = await run("pending")
        assert backup.startswith("problem: The backup is overdue: the last backup was 30 hours ago")
        assert phone.startswith("problem: pixel gets no notifications: expired. This stops any pings")
        assert phone.replace("problem: ", "warn  phones     ") in await run("doctor")
        await run(*advised(phone, "ui unpair"))
        assert not pairings.browsers()

        monkeypatch.setattr("unibus.apps.pager.system.status.HEALTH_INTERVAL", 0.1)
        session = Session(account_of("ada", bus.url, tmp_path))
        task = asyncio.create_task(session.run())
        try:
            await eventually(lambda: [notice.id for notice in session.problems()] == ["The backup is overdue"])
            DataDir(tmp_path / "data").record_backup(time.time())
            await eventually(lambda: not session.problems())
        finally:
            await cancel_tasks(task)


async def test_it_says_how_far_it_looked(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with run_bus(tmp_path / "data", users=["ada"]) as bus, bus.connect_as("ada") as client:
        ada = CliUser(tmp_path / "ada", bus.url)
        save_identity(identity("ada"), ada.identity)
        room = await client.create_room("ops")
        await room.send(Alert("db1", priority=5))
        assert "searched" not in (await asyncio.to_thread(ada.run, "pending")).err

        monkeypatch.setattr(loading, "LOOK_BACK", timedelta(0))  # as if the interface first ran eight days later
        saved = (await room.open_items()).save(datetime.now(UTC))
        Preferences(cache=RoomCache(open_items={room.id: saved})).save(
            Path(f"{Profile('ada', bus.url, ada.identity).state_path}.ui")
        )
        await room.set_retention(max_age=30 * 86400, max_bytes=None)
        result = await asyncio.to_thread(ada.run, "pending")
        searched, retention = result.err.splitlines()
        assert "db1" not in result.out
        assert re.fullmatch("searched back to .{16} in ops: use --since start to find older alerts", searched)
        assert retention.startswith("retention removes old messages in ops")
        result = await asyncio.to_thread(ada.run, "pending", "--since", "start")
        assert "db1" in result.out
        assert "searched" not in result.err


@pytest.mark.changes_bus
def test_missed_heartbeat(add_user: Callable[[str], CliUser]) -> None:
    user = add_user("heartbeat")
    user.run_ok("room", "create", "jobs")
    ping = "send", "jobs", "--resolved", "backup", "--expect"
    assert "--expect needs --resolved" in user.run("send", "jobs", "--firing", "backup", "--expect", "1h").err
    user.run_ok("room", "retention", "jobs", "--age", "1d")
    assert "every 25h, because the room keeps messages for only 1d" in user.run(*ping, "25h").err
    user.run_ok(*ping, "1s")
    time.sleep(1)
    [alert] = user.run("--json", "pending").json
    assert (alert["title"], alert["priority"], alert["overdue"]) == ("backup is overdue", 5, True)
    assert user.run("send", "jobs", "--reply-to", alert["id"], "ack").err == ""
    assert "acknowledged by heartbeat" in user.run("pending").out
    user.run_ok(*ping, "23h")
    assert user.run("pending").out.strip() == "found nothing that needs you"


async def test_reply_without_an_effect_gets_a_warning(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    async def warning(room: Room, text: str, target: Receipt) -> str:
        receipt = await room.send(text, reply_to=target)
        capsys.readouterr()
        await check_reply(room, receipt, ())
        return capsys.readouterr().err

    async with run_team(tmp_path / "data") as team:
        ops = await Ops.create(team)
        question = await ops.ada.send_question("Deploy?", ["bob"])
        old, alert = [await ops.ada.send(Alert(text, status="firing", sequence_id="disk")) for text in ("2%", "1%")]
        *_, chat = await asyncio.gather(*(ops.eve.send_nowait("hi") for _ in range(60)))
        assert "not among those who may answer" in await warning(ops.eve, "approve", question)
        await ops.ada.send(TextWithMembers("Withdrawn.", closing={"status": "withdrawn"}), reply_to=question)
        assert "is withdrawn" in await warning(ops.bob, "approve", question)
        assert "matches no alert" in await warning(ops.bob, "resolved", old)
        for text, target in [("resolved", chat), ("looking", alert), ("ack", alert), ("resolved", alert)]:
            assert await warning(ops.bob, text, target) == ""


def node(hours: int | None, *reasons: str, codes: dict[str, str] | None = None) -> NodeHealth:
    now, status = 1_800_000_000, "degraded" if reasons else "ok"
    last = None if hours is None else max(0, now - hours * 3600)
    health = Health(status=status, reasons=list(reasons), reason_codes=codes or {}, time=now, last_backup=last)
    return NodeHealth("https://n1:8470", health)


@pytest.mark.parametrize(
    ("nodes", "ids"),
    [
        ([node(25)], []),
        ([node(26), node(10**6)], ["The backup is overdue"]),
        ([node(26), node(1)], []),
        ([node(26), node(None)], []),
        ([node(8 * 24)], []),
        ([node(10**6)], []),
        ([node(26), NodeHealth("https://n2:8470")], ["The node n2:8470 does not respond"]),
        ([NodeHealth("http://127.0.0.1:8470")], ["The server does not respond"]),
        ([node(1, "95%", codes={"95%": "blobs-nearly-full"})], ["n1 has almost no space left for files"]),
        (
            [node(1, "lag 1", "9 MB", "lag 2", codes={"9 MB": "disk-low"})],
            ["n1 has a problem", "n1 is low on disk space"],
        ),
    ],
)
def test_problems_of_nodes(nodes: list[NodeHealth], ids: list[str]) -> None:
    assert [notice.id for notice in find_problems(nodes)] == ids


@pytest.mark.parametrize(("hours", "count"), [(25, 0), (26, 1), (8 * 24, 1), (10**6, 1), (None, 0)])
def test_scheduled_backup_stays_overdue(hours: int | None, count: int) -> None:
    assert len(find_problems([node(hours)], scheduled=True)) == count
    assert len(find_problems([node(hours)], scheduled=True, failed=True)) == count + 1


@pytest.mark.parametrize("code", get_args(ReasonCode))
def test_every_reason_code_has_a_title(code: str) -> None:
    (notice,) = find_node_problems([node(1, "details", codes={"details": code})])
    assert notice.title != "n1 has a problem"


@pytest.mark.parametrize("members", [{}, {"reason_codes": {"disk space is low": "new-code"}}], ids=["older", "newer"])
def test_reason_without_a_known_code_gets_the_generic_title(members: dict[str, object]) -> None:
    health = Health.model_validate({"status": "degraded", "reasons": ["disk space is low"], **members})
    (notice,) = find_node_problems([NodeHealth("https://n1:8470", health)])
    assert (notice.title, notice.body) == ("n1 has a problem", "disk space is low")


def test_a_whole_server_is_named_by_its_public_address() -> None:
    (notice,) = find_node_problems([node(1, "9 MB", codes={"9 MB": "disk-low"})], "https://home.example.org")
    assert notice.title == "home.example.org is low on disk space"
