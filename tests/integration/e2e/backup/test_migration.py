"""Migrate a standalone node into another node's KV store, using the real command and daemons."""

import asyncio
import shutil
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from tests.integration.e2e.backup.stalling_proxy import Stopping
from tests.support.archives import without_triggers
from tests.support.builders import identity
from tests.support.daemon import Daemon, fork, refused
from tests.support.full_disk import full_disk
from tests.support.health_checks import health
from tests.support.moved import Kept, goes_on, make, migrate, start
from tests.support.node_options import options
from tests.support.people import Place
from tests.support.processes import no_nats_server
from unibus import connect
from unibus.client._admin.migration_api import reach_target, target_url
from unibus.client._http.health import fetch_health
from unibus.client.identities.bootstrap import create_bus
from unibus.errors import StorageUnavailableError
from unibus.server.backup.migration_source import open_source
from unibus.server.daemon.node import open_node

pytestmark = pytest.mark.slow

AGES = 61.0
"""Seconds after which requests signed before the migration can no longer be replayed."""
Start = Callable[..., Awaitable[Daemon]]


@pytest.fixture(scope="module")
def kept(tmp_path_factory: pytest.TempPathFactory) -> Kept:
    """A stopped bus that uses SQLite."""
    home = tmp_path_factory.mktemp("kept")

    async def fill() -> Kept:
        async with open_node(options(home / "data")) as node:
            return await make(Place(f"http://127.0.0.1:{node.http_port}", home / "data"), home)

    return asyncio.run(fill())


@pytest.fixture
async def begin(tmp_path: Path) -> AsyncIterator[Start]:
    """A factory for daemons in subdirectories of `tmp_path`, with `--store kv` by default."""
    async with AsyncExitStack() as ending:

        async def begin(name: str, *flags: str, **variables: str) -> Daemon:
            daemon = Daemon(await fork(tmp_path / name, *(flags or ("--store", "kv")), **variables), tmp_path / name)

            async def end() -> None:
                if daemon.process.returncode is None:
                    await daemon.kill()
                await no_nats_server(daemon.data_dir)

            ending.push_async_callback(end)
            await daemon.ready()
            return daemon

        yield begin


@pytest.fixture
async def node(begin: Start) -> Daemon:
    """An empty node with a KV store."""
    daemon = await begin("node")
    await daemon.heard("this bus has no users yet")
    return daemon


def token(daemon: Daemon) -> Path:
    return daemon.data_dir / "bootstrap-token"


async def stage(daemon: Daemon) -> str:
    async with reach_target(target_url(daemon.url, None), token(daemon).read_text().strip, None) as target:
        return (await target.look()).stage


def said(error: str) -> str:
    (line,) = error.splitlines()
    return line.removeprefix("unibus: ")


def contents(path: Path) -> dict[str, bytes]:
    return {str(file.relative_to(path)): file.read_bytes() for file in path.rglob("*") if file.is_file()}


async def test_a_bus_is_moved_and_its_members_go_on(kept: Kept, node: Daemon, tmp_path: Path) -> None:
    source = kept.copy(tmp_path / "source")
    before = contents(source / "blobs"), (source / "unibus.sqlite3").read_bytes()
    dry = await migrate(source, node.url, token(node), "--dry-run")
    (told,) = dry.json
    assert (dry.status, told["bus"], told["blobs"], told["messages"]) == (0, kept.bus, 1, 6)
    assert not (source / "moved").exists()
    assert await stage(node) == "none"
    shutil.rmtree(source)
    kept.copy(source, stood_still_for=AGES)
    moved = await migrate(source, node.url, token(node))
    assert (moved.status, moved.err) == (0, "")
    assert moved.json == [{**told, "dry_run": False}]
    assert not token(node).exists()
    assert (contents(source / "blobs"), (source / "unibus.sqlite3").read_bytes()) == before
    assert not (source / "moving").exists()
    await goes_on(kept, node.url, tmp_path / "members")
    again = await migrate(source, node.url, tmp_path / "no-token")
    assert (again.status, again.json) == (0, [{"bus": kept.bus, "to": node.url, "already_migrated": True}])
    status, why = await refused(source)
    assert status == 1
    assert f"was migrated to {node.url}" in why


async def test_a_node_with_a_kv_of_its_own_is_a_source_too(begin: Start, node: Daemon, tmp_path: Path) -> None:
    """After a crash, records missing from the local replica are read from nats-server."""
    alone = await begin("alone")
    await alone.heard("this bus has no users yet")
    kept = await make(Place(alone.url, alone.data_dir), tmp_path)
    await alone.kill()
    await no_nats_server(alone.data_dir)
    assert (await migrate(alone.data_dir, node.url, token(node), "--dry-run")).status == 0
    again = await begin("alone")  # the dry run left no trace
    async with connect(again.url, identity("ada")) as ada:
        assert ada.id == kept.bus
    assert not (await fetch_health(again.url, 5.0)).reasons
    await again.kill()
    await no_nats_server(alone.data_dir)
    source = kept.copy(tmp_path / "source", stood_still_for=AGES - 4)
    assert (await migrate(source, node.url, token(node))).status == 0
    await asyncio.sleep(4)  # the rest of the cooldown
    await goes_on(kept, node.url, tmp_path / "members")
    status, why = await refused(source, "--store", "kv")
    assert (status, "was migrated to" in why) == (1, True)


CUTS = (
    ("PUT /v1/migration/manifest", None),
    ("PUT /v1/migration/records", 2000),
    ("PUT /v1/migration/records", None),
    ("PUT /v1/migration/rooms", 30_000),
    ("PUT /v1/migration/messages", None),
    ("POST /v1/migration", None),
)
"""Where to interrupt: after that many bytes of a request or, for None, just before its response."""


async def test_a_move_whose_command_is_killed_goes_on(kept: Kept, node: Daemon, tmp_path: Path) -> None:
    source = kept.copy(tmp_path / "source", stood_still_for=AGES)
    for line, some in CUTS:
        async with Stopping(node.http_port, line, some) as proxy:
            command = await start(source, proxy.url, token(node))
            await proxy.reached.wait()
            command.kill()
            await command.communicate()
    status, why = await refused(source)
    assert (status, "is being migrated to" in why) == (1, True)
    done = await migrate(source, node.url, tmp_path / "spent")
    assert (done.status, done.json[0]["already_migrated"]) == (0, True)  # the node completed the last request
    await goes_on(kept, node.url, tmp_path / "members")


@pytest.mark.parametrize(("line", "some"), [CUTS[2], ("POST /v1/migration", 1000)])
async def test_a_move_whose_node_is_killed_goes_on(
    kept: Kept, begin: Start, node: Daemon, tmp_path: Path, line: str, some: int | None
) -> None:
    source = kept.copy(tmp_path / "source", stood_still_for=AGES)
    async with Stopping(node.http_port, line, some) as proxy:
        command = await start(source, proxy.url, token(node))
        await proxy.reached.wait()
        await node.kill()
    out, error = await command.communicate()
    assert (command.returncode, out) == (1, b"")
    assert "cannot reach" in said(error.decode())
    await no_nats_server(node.data_dir)
    again = await begin("node")
    await again.heard("this bus has no users yet")
    with pytest.raises(StorageUnavailableError, match="migration to this cluster is in progress"):
        await create_bus(again.url, identity("eve"), token(again).read_text().strip(), "eve", timeout=1.0)
    assert "a migration to this cluster is in progress" in str((await health(again))["reasons"])
    assert (await migrate(source, again.url, token(again))).json[0]["resumed"]
    await goes_on(kept, again.url, tmp_path / "members")


async def test_what_is_not_to_be_moved_is_refused_in_a_line(kept: Kept, node: Daemon, tmp_path: Path) -> None:
    source = kept.copy(tmp_path / "source")
    wrong, empty = tmp_path / "wrong", tmp_path / "empty"
    wrong.write_text("wrong")
    empty.mkdir()

    async def refusal(data_dir: Path, key: Path, url: str = node.url) -> str:
        ran = await migrate(data_dir, url, key)
        assert (ran.status, ran.out) == (1, "")
        return said(ran.err)

    assert "token is wrong" in await refusal(source, wrong)
    assert "cannot read the bootstrap token" in await refusal(source, tmp_path / "missing")
    assert "contains no bus" in await refusal(empty, token(node))
    assert "unencrypted" in await refusal(source, token(node), "http://192.0.2.1:8470")
    assert "--ca" in await refusal(source, token(node), "https://192.0.2.1:8470")
    with without_triggers(source / "unibus.sqlite3") as db:
        db.execute("UPDATE entries SET value = CAST(replace(value, 'A', 'B') AS BLOB) WHERE position = 2")
    assert "is invalid" in await refusal(source, token(node))
    assert not (source / "moved").exists()
    assert await stage(node) == "none"


async def test_a_full_disk_of_the_old_node_is_named_and_leaves_it_as_it_was(kept: Kept, tmp_path: Path) -> None:
    source = kept.copy(tmp_path / "source")
    before = contents(source)
    with (
        full_disk(),
        pytest.raises(StorageUnavailableError, match=r"cannot copy records and messages within .*/source: "),
    ):
        async with open_source(source, nats_server=None, clock=time.time) as found:
            await found.copy(lambda *_: None)
    assert contents(source).keys() - {"lock"} == before.keys() - {"lock"}


async def test_a_bus_that_is_in_use_is_not_moved(begin: Start, node: Daemon) -> None:
    used = await begin("used", "--store", "sqlite")
    ran = await migrate(used.data_dir, node.url, token(node))
    assert (ran.status, "stop it" in said(ran.err)) == (1, True)


async def test_another_bus_stays_as_it_is(kept: Kept, node: Daemon, tmp_path: Path) -> None:
    source, key = kept.copy(tmp_path / "source"), tmp_path / "token"
    shutil.copy(token(node), key)
    await create_bus(node.url, identity("eve"), key.read_text().strip(), "eve")
    ran = await migrate(source, node.url, key)
    assert (ran.status, "already serves another bus" in said(ran.err)) == (1, True)
    assert not (source / "moved").exists()
    async with connect(node.url, identity("eve")) as eve:
        assert eve.id != kept.bus
