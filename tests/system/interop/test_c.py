"""A stock C NATS client (libnats) uses a real bus with only a NATS login."""

import asyncio
import json
import shutil
import subprocess
from asyncio.subprocess import PIPE
from pathlib import Path

import pytest

from tests.support.builders import device, identity, user
from tests.support.clients import TIMEOUT, BusEndpoint, tail
from tests.support.daemon import Daemon
from tests.support.internals import state_of
from tests.system.interop.js_client import HERE
from unibus.crypto import nkeys

PACKAGES = HERE.parents[1] / "debian-packages.txt"


@pytest.fixture(scope="module")
def c_client(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The compiled raw.c."""
    compiler = shutil.which("gcc")
    assert compiler, f"gcc is not installed: run tests/install-packages {PACKAGES} as root"
    program = tmp_path_factory.mktemp("c") / "raw"
    result = subprocess.run(
        [
            compiler,
            "-std=gnu17",
            "-Wall",
            "-Wextra",
            "-Werror",
            "-O1",
            "-o",
            program,
            HERE / "raw.c",
            "-lnats",
            "-lpthread",
        ],
        capture_output=True,
        text=True,
        check=False,
    )
    missing = "nats/nats.h: No such file" in result.stderr or "cannot find -lnats" in result.stderr
    assert not missing, f"libnats-dev is not installed: run tests/install-packages {PACKAGES} as root"
    assert result.returncode == 0, result.stderr
    return program


async def run(program: Path, *lines: str) -> dict[str, object]:
    """Run the program with `lines` as input and return its JSON output."""
    process = await asyncio.create_subprocess_exec(program, stdin=PIPE, stdout=PIPE, stderr=PIPE, env={})
    try:
        async with asyncio.timeout(TIMEOUT):
            stdout, stderr = await process.communicate("\n".join([*lines, ""]).encode())
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    assert process.returncode == 0, stderr.decode()
    result: dict[str, object] = json.loads(stdout)
    return result


def login_lines(daemon: Daemon, name: str, bus_id: str) -> tuple[str, ...]:
    login = identity(name).nats_login(bus_id, user(name))
    return f"nats://127.0.0.1:{daemon.nats_port}", login.seed, login.key.public, login.token(), login.user


async def test_stock_client_reads_and_writes_frames(c_client: Path, daemon: Daemon, endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob")
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        room, other_room = await ada.create_room("ops"), await ada.create_room("closed")
        await room.add("bob")
        await room.send("hello")
        forbidden = [
            f"room.{room.id}.msg.{user('ada')}",
            f"room.{other_room.id}.msg.{user('bob')}",
            f"ctl.{user('ada')}.deliver",
            "$JS.API.INFO",
        ]
        login = login_lines(daemon, "bob", bob.id)
        result = await run(c_client, *login, room.id, bytes(300).hex(), *forbidden)
        first = bytes.fromhex(str(result.pop("first")))
        assert first[5:37] == nkeys.decode_public(device("ada").nkey)
        acks = [{"stream": "ROOMS", "seq": sequence} for sequence in (2, 3)]
        opened = {"after": 0, "log": state_of(room).head.sequence}
        assert result == {"opened": opened, "stored": acks, "rejected": forbidden}
        await room.send("again")
        async with tail(await bob.room("ops")) as bob_reader:
            assert await bob_reader.wait_for(2) == ["hello", "again"]
            assert [rejection.error.code for rejection in bob_reader.rejected] == ["frame-invalid", "frame-invalid"]


async def test_unknown_user_is_rejected(c_client: Path, daemon: Daemon, endpoint: BusEndpoint) -> None:
    login = login_lines(daemon, "stranger", await endpoint.bootstrap())
    with pytest.raises(AssertionError, match=r"connect: .*(?i:auth)"):
        await run(c_client, *login, "a" * 26, "00")
