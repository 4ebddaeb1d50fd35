"""Today's programs beside those of the previous release. Run by `make test-compat`."""

import asyncio
import io
import json
from contextlib import AsyncExitStack, ExitStack, aclosing
from pathlib import Path
from typing import Any

import pytest

from tests.frozen import scenario
from tests.frozen.scenario import CURRENT
from tests.support.bus import run_bus
from tests.support.cli import COMMAND_TIMEOUT
from tests.support.clients import tail
from tests.support.cluster import Cluster, open_cluster
from tests.support.hosted import serve_https
from tests.support.load import ParallelSenders, assert_delivered_once_in_order, count_batches
from tests.support.paths import ROOT
from tests.support.pki import LocalCA
from tests.support.polling import eventually, wait_until
from tests.system.compat.helpers import Traffic, create_room
from tests.system.compat.releases import command_prefix_of, launcher_of

pytestmark = [pytest.mark.release, pytest.mark.timeout(900)]


@pytest.mark.parametrize("daemon_is_old", [False, True], ids=["new daemon", "old daemon"])
def test_client_with_the_other_daemon(old: Path, daemon_is_old: bool, tmp_path: Path) -> None:
    daemon, client = (old, CURRENT) if daemon_is_old else (CURRENT, old)
    with scenario.run_node(tmp_path, daemon=daemon, clients=[client]) as home:
        scenario.create(home, open_items=daemon_is_old, spool=daemon_is_old)
        scenario.check_and_extend(home)
        scenario.check_programs(home)


@pytest.mark.parametrize("store", ["sqlite", "kv"])
def test_node_is_upgraded_while_both_clients_share_their_files(old: Path, store: str, tmp_path: Path) -> None:
    clients = [old, CURRENT] if store == "sqlite" else [CURRENT, old]  # so each runs every command once
    with scenario.run_node(tmp_path, f"--store={store}", daemon=old, clients=clients) as home:
        scenario.create(home)
    with scenario.run_node(tmp_path, clients=clients) as home:
        scenario.check_and_extend(home)
        scenario.check_programs(home)  # these keep running while the other version uses the same room or state file


def add_hosted_user(home: scenario.Home, joiner: scenario.Home) -> str:
    """Add gran, for whom the profile of that name stands in for the host. Return the host's origin."""

    def join(token: str) -> tuple[int, bytes]:
        joiner.run(f"join {token}", "gran")
        return 200, b"{}"

    authority, ada = LocalCA(home.path.parent / "pki"), home.user("ada")
    ada.environment["SSL_CERT_FILE"] = str(authority.ca)
    with serve_https(authority, join) as host:
        assert ada.run("user", "invite", "--handle=gran", f"--via={host}", "--yes").status == 0
    return host


@pytest.mark.parametrize("daemon_is_old", [False, True], ids=["new daemon", "old daemon"])
def test_old_programs_beside_questions_alerts_and_a_hosted_user(old: Path, daemon_is_old: bool, tmp_path: Path) -> None:
    with scenario.run_node(tmp_path, daemon=old if daemon_is_old else CURRENT) as home, ExitStack() as stack:
        old_home = scenario.Home(home.path, home.url, [old])

        def wait_for(handle: str, text: str) -> Any:
            def find() -> list[Any]:
                messages = old_home.run("tail ops --since start --no-follow", "echo")
                return [it for it in messages if it["handle"] == handle and text in it["text"]]

            wait_until(lambda: bool(find()), f"{text!r} from {handle}")
            return find()[0]

        def list_open_alerts() -> dict[str, Any]:
            return {it["title"]: it for it in home.run("pending") if it["type"] == "alert"}

        home.run("init ada --token-file ../data/bootstrap-token")
        old_home.run("gateway init --room ops")
        token = old_home.run("gateway token add both --user gateway --read ops --write ops", "gateway")[0]["token"]
        for handle in ("echo", "worker"):
            old_home.run(f"join {home.run(f'user invite --handle {handle}')[0]['token']}", handle)
            home.run(f"room add ops {handle}")
        host = add_hosted_user(home, home)
        home.run("room add ops gran")
        home.run("room role ops gran owner")  # every release must accept a hosted owner

        bot = stack.enter_context(old_home.running("echo", ROOT / "examples" / "echo.py", python=True))
        gateway = stack.enter_context(old_home.running("gateway", "gateway", "--port=0"))
        assert bot.stderr is not None
        assert gateway.stdout is not None
        next(line for line in bot.stderr if b"running as" in line)
        url = json.loads(gateway.stdout.readline())["url"]

        home.run("send ops --firing disk --title 'Disk full' 'no space'")
        home.run(f"send ops --reply-to {wait_for('ada', 'no space')['id']} ack", "gran")
        assert list_open_alerts()["Disk full"]["acknowledged_by"] == "gran"
        home.run("send ops --resolved disk cleaned")
        assert list_open_alerts() == {}

        # The worker replies to every message, and is asked too. Only the hosted person's answer may count.
        with (
            home.running("ada", "ask", "ops", "Deploy?", "--from=worker", "--from=gateway", "--from=gran") as asker,
            old_home.running("worker", "work", "ops", "--queue=yes", "--", "echo", "approve"),
        ):
            question = wait_for("ada", "Deploy?")

            def has_worker_replied() -> bool:
                messages = home.run("tail ops --since start --no-follow")
                return ("worker", question["id"]) in [(it["handle"], it.get("reply_to")) for it in messages]

            wait_until(has_worker_replied, "the worker's reply")
            scenario.fetch(f"{url}/ops", token, b"approve")
            home.run(f"send ops --reply-to {question['id']} approve", "gran")
            assert asker.wait(COMMAND_TIMEOUT) == 0
            wait_for("ada", "Approved by gran.")

        home.run("send ops '/echo still here'", "gran")
        wait_for("echo", "still here")
        polled = scenario.fetch(f"{url}/ops/json?poll=1&since=all", token).decode()
        assert all(text in polled for text in ("Disk full", "Deploy?", "Approved by gran.", "still here"))
        shown = old_home.user("worker").run("--json", "tail", "ops", "--since=start", "--no-follow")
        assert ("gateway", "approve") in [(it["handle"], it["text"]) for it in shown.json]
        notice = {"note": f"ops: readable by {host}, which can also write and answer as gran"}
        assert (shown.status, [json.loads(line) for line in shown.err.splitlines()]) == (0, [notice])


async def test_rolling_upgrade(old: Path, tmp_path: Path) -> None:
    async with open_cluster(tmp_path) as cluster, AsyncExitStack() as stack:
        for node in cluster.nodes:
            node.command_prefix = command_prefix_of(old)
        await cluster.start()
        await cluster.bootstrap("bob", "carol", "dave")
        ada, bob, carol = [
            await stack.enter_async_context(cluster.connect_as(name, node))
            for name, node in (("ada", "n1"), ("bob", "n2"), ("carol", "n3"))
        ]
        room = await create_room(ada, "rolling", "bob", "carol")
        reader = await stack.enter_async_context(tail(await carol.room("rolling")))
        traffic = Traffic(await bob.room("rolling"), room)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(traffic.send_messages())
            tasks.create_task(traffic.change_members())
            await upgrade_nodes(cluster, traffic)
            traffic.stop.set()
        await reader.wait_for(len(traffic.positions))
        assert_delivered_once_in_order(traffic.positions, reader)
        for blob_id, content in traffic.blobs.items():
            await room.get_blob(blob_id, download := io.BytesIO())
            assert download.getvalue() == content


async def upgrade_nodes(cluster: Cluster, traffic: Traffic) -> None:
    for node in cluster.nodes:
        await traffic.wait_progress()
        assert await node.stop() == 0
        node.command_prefix = ()
        await node.start()
        await cluster.wait_for(lambda health: health["status"] == "ok" and health["in_sync"])
    await traffic.wait_progress()


async def test_durable_readers_of_several_rooms_work_with_the_previous_node(old: Path, tmp_path: Path) -> None:
    async with run_bus(tmp_path / "data", users=["ada"], process=True) as bus, AsyncExitStack() as stack:
        await bus.stop()
        await bus.launch(launcher=launcher_of(old))
        ada = await stack.enter_async_context(bus.connect_as("ada", state=tmp_path / "state"))
        for name in ("first", "second", "third"):  # all readers but the first ask for a slow heartbeat
            room = await ada.create_room(name)
            messages = await stack.enter_async_context(aclosing(room.messages("start", durable="archiver")))
            for text in ("stored", "live"):
                await room.send(text)
                assert (await anext(messages)).text == text


async def test_node_goes_back_after_writing_batches(old: Path, tmp_path: Path) -> None:
    senders = ParallelSenders()
    async with run_bus(tmp_path / "data", users=["ada"], process=True) as bus, bus.connect_as("ada") as ada:
        await senders.create_rooms(ada)
        async with senders.run(ada):
            await eventually(lambda: count_batches(bus.data_dir))
            await bus.kill()
            await bus.launch(launcher=launcher_of(old))
            await senders.wait_progress()
        # The senders pause for this restart, because a user who resends stored frames is left out of batches.
        await bus.stop()
        batches = count_batches(bus.data_dir)
        await bus.start()
        async with senders.run(ada):
            await eventually(lambda: count_batches(bus.data_dir) > batches)
        await senders.assert_stored(ada)
