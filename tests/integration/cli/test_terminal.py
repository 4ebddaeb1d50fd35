"""Tests for interactive output: suggested commands, progress bars, replies and health summaries."""

import asyncio
import os
import pty
import shlex
import subprocess
import threading
from datetime import timedelta
from pathlib import Path

from aiohttp import web

from tests.integration.cli.commands import UNIBUS, WAIT, Person, Town
from tests.integration.cli.conftest import Newcomer
from tests.integration.client.hostile import serving, urls
from tests.integration.client.world import with_history
from tests.support.builders import identity
from tests.support.pki import Authority
from unibus import InviteToken, connect, read_token
from unibus.cli.node.health import rows
from unibus.client._http.api import NOTICED
from unibus.client.identities.identity_file import keep_identity, load_identity, state_path
from unibus.model.health import BrokerStatus, Health, StoreStatus
from unibus.model.records import DIRECTORY


def at_a_terminal(person: Person, *arguments: str) -> tuple[str, str]:
    """Run a command with standard error on a pseudo-terminal, and return its standard output and error."""
    ours, theirs = pty.openpty()
    shown = bytearray()

    def read() -> None:
        try:
            while block := os.read(ours, 65536):
                shown.extend(block)
        except OSError:
            return  # EIO: the other side is closed

    reading = threading.Thread(target=read)
    reading.start()
    try:
        ran = subprocess.run(
            [UNIBUS, *arguments],
            cwd=person.home,
            env=person.environment | {"TERM": "xterm-256color", "COLUMNS": "100"},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=theirs,
            timeout=WAIT,
            check=True,
        )
    finally:
        os.close(theirs)
        reading.join()
        os.close(ours)
    return ran.stdout.decode(), shown.decode()


def test_what_a_newcomer_is_told_to_type_is_one_command_of_unibus(ada: Person, stranger: Person) -> None:
    (made,) = ada.values("user", "invite", "--handle", "jim")
    honest = read_token(made["token"])
    hostile = InviteToken(honest.bus, honest.key, f"{honest.url},http://x;touch$IFS'here'")
    assert stranger.refused("join", hostile.text).startswith("invalid node URL ")
    *_, told = stranger.does("join", made["token"], "--at", f"{honest.url}, {honest.url}").splitlines()
    following, program, *arguments = shlex.split(told)
    assert (following, program) == ("next", "unibus")
    assert stranger.does(*arguments).startswith("name ")


def test_files_have_a_progress_bar_on_a_terminal_and_nowhere_else(ada: Person, room: str) -> None:
    ada.write("film\x1b[2J.bin", os.urandom(3_000_000))
    out, shown = at_a_terminal(ada, "blob", "put", room, "film\x1b[2J.bin", "--name", "film.bin")
    assert out.startswith("stored film.bin\n")
    assert "film.bin" in shown
    assert "2.9/2.9 MiB" in shown
    assert "━" in shown
    out, shown = at_a_terminal(ada, "blob", "get", room, "film.bin", "back")
    assert out == "fetched back, 2.9 MiB, from ada\n"
    assert "2.9/2.9 MiB" in shown
    assert ada.run("blob", "get", room, "film.bin", "again").err == ""


async def test_a_command_that_has_to_wait_for_several_nodes_says_for_what(tmp_path: Path) -> None:
    detail = "the bus was moved, and takes requests in 2 s"
    async with serving(world := with_history()) as one, serving(world) as other:
        asked: list[str] = []

        async def answer(request: web.Request) -> web.Response:
            asked.append(request.path)
            if len(asked) > 2:
                return one.records(DIRECTORY, request)
            body = {
                "type": "urn:unibus:problem:restore-cooldown",
                "detail": detail,
                "status": 503,
                "retry_after": NOTICED,
            }
            return web.json_response(body, status=503)

        one.answers["/v1/directory/records"] = other.answers["/v1/directory/records"] = answer
        bob = Person(tmp_path / "bob", urls(one, other))
        keep_identity(identity("bob"), bob.identity)
        out, shown = await asyncio.to_thread(at_a_terminal, bob, "user", "list")
    assert "bob" in out
    assert f"waiting: {detail}" in shown
    assert shown.count(detail) == 1


def test_a_question_is_answered(ada: Person, newcomer: Newcomer, room: str) -> None:
    hal = newcomer("hal")
    ada.does("room", "add", room, "hal")
    listening = threading.Event()

    async def answer() -> None:
        async with connect(
            ada.environment["UNIBUS_URL"], load_identity(hal.identity), state=state_path(hal.identity)
        ) as bus:
            number = 0
            questions = (await bus.room(room)).requests()
            task = asyncio.ensure_future(anext(questions))
            listening.set()
            while number < 2:
                question = await task
                await question.respond([b"it is \x1b[2J noon", b"\xff\xfe"][number])
                number += 1
                task = asyncio.ensure_future(anext(questions)) if number < 2 else task
            await questions.aclose()

    answering = threading.Thread(target=lambda: asyncio.run(answer()))
    answering.start()
    listening.wait(WAIT)
    assert ada.does("ask", room, "hal", "what", "time?", "--deadline", "20") == "it is \\x1b[2J noon\n"
    (said,) = ada.values("ask", room, "hal", "and raw?")
    assert said == {"handle": "hal", "base64": "//4="}
    answering.join(WAIT)


def test_health_claims_nothing_of_a_bus_that_is_down() -> None:
    found = Health(status="degraded", initialized=True, broker=BrokerStatus(up=False))
    assert [name for name, _ in rows(found)] == ["status", "node", "records", "access"]


def test_health_claims_nothing_of_records_without_a_leader_or_a_disk() -> None:
    store = StoreStatus(engine="kv", replicas=3, current_replicas=2, leader=None)
    shown = dict(rows(Health(status="degraded", initialized=True, store=store, broker=BrokerStatus(up=True))))
    assert shown["records"] == "kv, 2 of 3 replicas current, no leader"
    assert "messages" not in shown


def test_health_of_a_degraded_node_exits_with_1(tmp_path: Path) -> None:
    authority = Authority(tmp_path / "pki")
    chain, key = authority.server(lasts=timedelta(days=6))
    (home := tmp_path / "daemon").mkdir()
    town = Town(home, f"--tls-cert={chain}", f"--tls-key={key}")
    try:
        person = Person(tmp_path / "person", town.url.replace("http://", "https://"))
        ran = person.run("--ca", str(authority.ca), "health")
        assert ran.status == 1
        status, reason, *_ = ran.out.splitlines()
        assert status.split() == ["status", "degraded"]
        assert reason.strip().startswith("the certificate expires on")
        assert ran.err == ""
        found = person.run("--json", "--ca", str(authority.ca), "health")
        assert (found.status, found.json[0]["status"]) == (1, "degraded")
    finally:
        assert town.end() == 0


async def test_health_in_another_form_is_refused_by_name(tmp_path: Path) -> None:
    async def answer(_: web.Request) -> web.Response:
        return web.json_response({"status": "ok", "bus": "well", "uptime": "long"})

    async with serving(with_history()) as one:
        one.answers["/healthz"] = answer
        said = await asyncio.to_thread(Person(tmp_path / "eve", urls(one)).refused, "health")
    assert said == "this node describes its health in another form than a unibus node does"
