"""Tests for interactive output: suggested commands, progress bars, replies and health summaries."""

import asyncio
import os
import pty
import shlex
import subprocess
import threading
from datetime import timedelta
from pathlib import Path

import pytest
from aiohttp import web

from tests.integration.cli.conftest import UserFactory
from tests.integration.client.fake_control_plane import serve_control_plane, urls
from tests.support.builders import identity
from tests.support.bus import run_bus_sync
from tests.support.cli import COMMAND_TIMEOUT, UNIBUS, CliUser
from tests.support.pki import LocalCA
from tests.support.world import world_with_history
from unibus import connect
from unibus.cli.node.health import summary_rows
from unibus.client._config.identity_file import load_identity, save_identity, state_path
from unibus.client._http.api import WAIT_NOTICE_DELAY
from unibus.crypto.invites import DecodedToken, read_token
from unibus.model.api.health import BrokerStatus, Health, StoreStatus
from unibus.model.records import DIRECTORY


def run_on_terminal(cli_user: CliUser, *arguments: str) -> tuple[str, str]:
    """Run a command with standard error on a pseudo-terminal, and return its standard output and error."""
    controller, terminal = pty.openpty()
    screen = bytearray()

    def read() -> None:
        try:
            while block := os.read(controller, 65536):
                screen.extend(block)
        except OSError:
            return  # EIO: the other side is closed

    reader = threading.Thread(target=read)
    reader.start()
    try:
        result = subprocess.run(
            [UNIBUS, *arguments],
            cwd=cli_user.home,
            env=cli_user.environment | {"TERM": "xterm-256color", "COLUMNS": "100"},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=terminal,
            timeout=COMMAND_TIMEOUT,
            check=True,
        )
    finally:
        os.close(terminal)
        reader.join()
        os.close(controller)
    return result.stdout.decode(), screen.decode()


@pytest.mark.changes_bus
def test_join_suggestion_resists_shell_injection(ada: CliUser, outsider: CliUser) -> None:
    (invite,) = ada.run_json("user", "invite", "--handle", "jim")
    honest = read_token(invite["token"])
    hostile = DecodedToken(honest.bus, honest.key, f"{honest.url},http://x;touch$IFS'here'")
    assert outsider.run_error("join", hostile.text).startswith("invalid node URL ")
    *_, suggestion = outsider.run_ok("join", invite["token"], "--url", f"{honest.url}, {honest.url}").splitlines()
    label, program, *arguments = shlex.split(suggestion)
    assert (label, program) == ("next", "unibus")
    assert outsider.run_ok(*arguments).startswith("name ")


def test_progress_bar_only_on_terminal(ada: CliUser, room: str) -> None:
    ada.write("film\x1b[2J.bin", os.urandom(3_000_000))
    out, screen = run_on_terminal(ada, "blob", "put", room, "film\x1b[2J.bin", "--name", "film.bin")
    assert out.startswith("stored film.bin\n")
    assert "film.bin" in screen
    assert "2.9/2.9 MiB" in screen
    assert "━" in screen
    out, screen = run_on_terminal(ada, "blob", "get", room, "film.bin", "back")
    assert out == "fetched back, 2.9 MiB, from ada\n"
    assert "2.9/2.9 MiB" in screen
    assert ada.run("blob", "get", room, "film.bin", "film-copy.bin").err == ""


async def test_wait_notice_is_printed_once(tmp_path: Path) -> None:
    detail = "the bus was moved, and takes requests in 2 s"
    async with serve_control_plane(world := world_with_history()) as server, serve_control_plane(world) as other_server:
        paths: list[str] = []

        async def respond(request: web.Request) -> web.Response:
            paths.append(request.path)
            if len(paths) > 2:
                return server.records(DIRECTORY, request)
            body = {
                "type": "urn:unibus:problem:restore-cooldown",
                "detail": detail,
                "status": 503,
                "retry_after": WAIT_NOTICE_DELAY,
            }
            return web.json_response(body, status=503)

        server.handlers["/v1/directory/records"] = other_server.handlers["/v1/directory/records"] = respond
        bob = CliUser(tmp_path / "bob", urls(server, other_server))
        save_identity(identity("bob"), bob.identity)
        out, screen = await asyncio.to_thread(run_on_terminal, bob, "user", "list")
    assert "bob" in out
    assert f"waiting: {detail}" in screen
    assert screen.count(detail) == 1


@pytest.mark.changes_bus
def test_ask_prints_reply(ada: CliUser, add_user: UserFactory, room: str) -> None:
    hal = add_user("hal")
    ada.run_ok("room", "add", room, "hal")
    listening = threading.Event()

    async def respond() -> None:
        async with connect(
            ada.environment["UNIBUS_URL"], load_identity(hal.identity), state=state_path(hal.identity)
        ) as client:
            number = 0
            hals_room = await client.room(room)
            requests = hals_room.requests()
            task = asyncio.ensure_future(anext(requests))
            await asyncio.sleep(0)  # starts the iterator
            await hals_room.listen()
            listening.set()
            while number < 2:
                request = await task
                await request.reply([b"it is \x1b[2J noon", b"\xff\xfe"][number])
                number += 1
                task = asyncio.ensure_future(anext(requests)) if number < 2 else task
            await requests.aclose()

    responder = threading.Thread(target=lambda: asyncio.run(respond()))
    responder.start()
    listening.wait(COMMAND_TIMEOUT)
    assert ada.run_ok("request", room, "hal", "what", "time?", "--timeout", "20") == "it is \\x1b[2J noon\n"
    (output,) = ada.run_json("request", room, "hal", "and raw?")
    assert output == {"handle": "hal", "base64": "//4="}
    responder.join(COMMAND_TIMEOUT)


def test_health_omits_broker_rows_when_down() -> None:
    health = Health(status="degraded", initialized=True, broker=BrokerStatus(up=False))
    assert [name for name, _ in summary_rows(health)] == ["status", "node", "records", "failover", "access"]


def test_health_omits_unknown_durability() -> None:
    store = StoreStatus(engine="kv", replicas=3, current_replicas=2, leader=None)
    screen = dict(summary_rows(Health(status="degraded", initialized=True, store=store, broker=BrokerStatus(up=True))))
    assert screen["records"] == "kv, 2 of 3 replicas current, no leader"
    assert "messages" not in screen


@pytest.mark.parametrize(("engine", "in_sync"), [("sqlite", False), ("kv", True)])
def test_health_suggests_init_for_a_store_that_is_known_to_be_empty(engine: str, in_sync: bool) -> None:
    health = Health(status="degraded", in_sync=in_sync, store=StoreStatus(engine=engine))
    assert "run unibus init" in dict(summary_rows(health))["users"]


def test_degraded_health_exits_with_1(tmp_path: Path) -> None:
    authority = LocalCA(tmp_path / "pki")
    chain, key = authority.server(expires_in=timedelta(days=6))
    (home := tmp_path / "daemon").mkdir()
    with run_bus_sync(home, f"--tls-cert={chain}", f"--tls-key={key}") as daemon:
        cli_user = CliUser(tmp_path / "person", daemon.url.replace("http://", "https://"))
        result = cli_user.run("--ca", str(authority.ca), "health")
        assert result.status == 1
        status, reason, *_ = result.out.splitlines()
        assert status.split() == ["status", "degraded"]
        assert reason.strip().startswith("the certificate expires on")
        assert result.err == ""
        health = cli_user.run("--json", "--ca", str(authority.ca), "health")
        assert (health.status, health.json[0]["status"]) == (1, "degraded")


async def test_malformed_health_is_rejected(tmp_path: Path) -> None:
    async def respond(_: web.Request) -> web.Response:
        return web.json_response({"status": "ok", "bus": "well", "uptime": "long"})

    async with serve_control_plane(world_with_history()) as server:
        server.handlers["/healthz"] = respond
        output = await asyncio.to_thread(CliUser(tmp_path / "eve", urls(server)).run_error, "health")
    assert output.startswith(f"unexpected response from {server.url}/healthz: HTTP 200; is it a unibus node?")
