"""A node with the default settings, and its users on other machines."""

import asyncio
import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.cli import CliUser
from tests.support.cli_devices import Process, history, link, succeed
from tests.support.lan import NODE_NAME, STRANGER_ADDRESS, URL, Lan, open_lan
from tests.support.polling import wait_until
from tests.support.restore import restore_backdated
from unibus.server.store.node_ca import CA_DIR

pytestmark = pytest.mark.timeout(300)
ROOM = "secret-plans"
QUEUE = ("--queue", "secret-queue", "--worker", "ada-lovelace")
CROWD = """
import asyncio, contextlib, sys, unibus, unibus.profiles
async def main():
    identity = unibus.profiles.load_identity(sys.argv[2])
    async with contextlib.AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(unibus.connect(sys.argv[1], identity)) for _ in range(50)]
        rooms = [await client.room(sys.argv[3]) for client in clients]
        while True:
            await asyncio.gather(*(room.send("report") for room in rooms))
            print("sent", flush=True)
            await asyncio.to_thread(sys.stdin.readline)
asyncio.run(main())
"""
FLOOD = """
import contextlib, socket, ssl, sys
context = ssl.create_default_context()
print(flush=True)
while True:
    with contextlib.suppress(OSError), socket.create_connection((sys.argv[1], 8470), 1, (sys.argv[2], 0)) as line:
        context.wrap_socket(line, server_hostname="node").close()
"""


@pytest.fixture
def lan(tmp_path: Path) -> Iterator[Lan]:
    with open_lan(tmp_path) as lan:
        yield lan


@pytest.fixture
def data_dir(tmp_path: Path) -> Path:
    return tmp_path / "data"


def create_bus(admin: CliUser, data_dir: Path) -> None:
    admin.run_ok("init", "ada-lovelace", "--token-file", str(data_dir / "bootstrap-token"))
    admin.run_ok("room", "create", ROOM)


def copy_identity(owner: CliUser, machine: CliUser) -> CliUser:
    """Give `machine` nothing but the address and an identity, like a container."""
    machine.environment["UNIBUS_IDENTITY"] = str(machine.write("identity.nk", owner.identity.read_bytes()))
    return machine


def start_worker(machine: CliUser) -> Process:
    return machine.start("work", ROOM, *QUEUE, "--", "tr", "a-z", "A-Z")


def run_job(submitter: CliUser, text: str) -> None:
    assert submitter.run_ok("queue", "submit", ROOM, *QUEUE, text).strip() == text.upper()


def check_tls(user: CliUser) -> tuple[str, str]:
    (check,) = (check for check in user.run("--json", "doctor").json if check["check"] == "tls")
    return check["status"], check["detail"]


def test_recording_shows_no_name_or_token(lan: Lan, data_dir: Path) -> None:
    ada, bob, laptop, replacement = map(lan.user, ("ada", "bob", "laptop", "replacement"))
    packets = lan.record()
    with lan.run_node(data_dir):
        token = (data_dir / "bootstrap-token").read_text().strip()
        create_bus(ada, data_dir)
        invite = ada.run_json("user", "invite", "--handle", "bob-kahn")[0]["token"]
        bob.run_quiet("join", invite)
        ada.run_quiet("send", ROOM, "hello")
        assert history(ada, ROOM) == ["hello"]
        worker = start_worker(ada)
        run_job(ada, "job")
        worker.terminate()
        ada.run_ok("blob", "put", ROOM, str(ada.write("secret-file", "content")))
        ada.run_ok("blob", "get", ROOM, "secret-file", "copy")
        link(bob, laptop, "secret-laptop")
        code = bob.home / "code"
        bob.run_ok("recovery", "new", "--file", str(code))
        replacement.run_ok("recovery", "use", "--recovery-file", str(code))
        assert check_tls(ada)[0] == "ok"
        bus = ada.run_json("whoami")[0]["bus"]

        # Programs that know nothing of unibus work as before. Their traffic also shows that the recording is complete.
        health = json.loads(lan.shell("lan", f"curl --noproxy '*' --fail --silent {URL}/healthz"))
        assert (health["tls"], health["tls_optional"]) == (False, True)
        greeting = lan.shell("lan", f"bash -c 'head -1 </dev/tcp/{NODE_NAME}/4250'")
        assert "tls_required" not in greeting
    wait_until(lambda: greeting.strip().encode() in packets.read_bytes())
    recording = packets.read_bytes().lower()
    secrets = ("ada-lovelace", "bob-kahn", "secret-", token[:30], invite[:60], bus, "signature", "connect {")
    assert [secret for secret in secrets if secret.lower().encode() in recording] == []
    assert recording.count(b" http/1.1\r\n") == recording.count(b"get /v1/ca ") + recording.count(b"get /healthz ")


def test_copy_of_the_bus_cannot_acknowledge_a_message(lan: Lan, data_dir: Path, tmp_path: Path) -> None:
    ada = lan.user("ada")
    with lan.run_node(data_dir):
        create_bus(ada, data_dir)
    shutil.copytree(data_dir, tmp_path / "copy", ignore=shutil.ignore_patterns(CA_DIR))
    with lan.run_node(tmp_path / "copy"):
        for machine in (ada, copy_identity(ada, lan.user("container"))):
            assert "someone may be impersonating the node" in machine.run_error("send", ROOM, "lost")
        assert check_tls(ada)[0] == "fail"


def test_existing_bus_needs_one_command_on_the_nodes_host(lan: Lan, data_dir: Path) -> None:
    admin, machine, container = lan.user("admin", "node"), lan.user("machine"), lan.user("container")
    with lan.run_node(data_dir, "--http-bind", "127.0.0.1:8470"):  # like an earlier release, it creates no CA
        create_bus(admin, data_dir)
        shutil.copytree(admin.home / ".config", machine.home / ".config")
    copy_identity(admin, container)
    with lan.run_node(data_dir):
        assert "an impostor would go unnoticed" in succeed(machine, "send", ROOM, "encrypted").err
        assert "an admin must run" in container.run_error("send", ROOM, "refused")
        assert check_tls(admin)[0] == "warn"

        admin.run_ok("node-key", "confirm", "--data-dir", str(data_dir))
        assert check_tls(admin)[0] == "ok"
        machine.run_quiet("send", ROOM, "verified")
        container.run_ok("send", ROOM, "admitted")
        assert history(admin, ROOM) == ["encrypted", "verified", "admitted"]


@pytest.mark.slow
def test_worker_follows_a_restore_a_move_a_migration_and_a_rotation(lan: Lan, data_dir: Path, tmp_path: Path) -> None:
    admin = lan.user("admin", "node")
    with lan.run_node(data_dir):
        create_bus(admin, data_dir)
        worker = start_worker(copy_identity(admin, lan.user("worker")))
        submitter = copy_identity(admin, lan.user("submitter"))
        run_job(submitter, "at first")
        admin.run_ok("backup", str(tmp_path / "backup"))

    restored = tmp_path / "restored"
    asyncio.run(restore_backdated(tmp_path / "backup", restored))
    lan.move_node("10.79.0.9")
    with lan.run_node(restored):
        run_job(submitter, "restored elsewhere")

    admin.run_ok("migrate-to-kv", "--from", str(restored))
    with lan.run_node(restored):
        run_job(submitter, "migrated")

    old_ca = tmp_path / "old-ca"
    (restored / CA_DIR).rename(old_ca)
    with lan.run_node(restored):
        assert "if the node has a new key" in submitter.run_error("send", ROOM, "too early")
        admin.run_ok("node-key", "confirm", "--data-dir", str(restored))
        run_job(submitter, "rotated")
    assert worker.poll() is None

    shutil.rmtree(restored / CA_DIR)
    old_ca.rename(restored / CA_DIR)
    with lan.run_node(restored):
        assert "someone may be impersonating the node" in submitter.run_error("send", ROOM, "to the old key")


def test_imported_bus_keeps_its_key(lan: Lan, data_dir: Path, tmp_path: Path) -> None:
    ada = lan.user("ada")
    with lan.run_node(data_dir):
        create_bus(ada, data_dir)
    (export,) = ada.run_json("migrate-to-kv", "--from", str(data_dir), "--export", str(tmp_path / "export"))
    with lan.run_node(tmp_path / "new", "--store", "kv", "--import", export["to"], "--import-sha256", export["sha256"]):
        wait_until(lambda: "imported the bus" in (tmp_path / "node.log").read_text())
        ada.run_ok("send", ROOM, "imported")


def test_many_clients_behind_one_address_return_after_a_restart_during_a_flood(lan: Lan, data_dir: Path) -> None:
    ada = lan.user("ada")
    with lan.run_node(data_dir):
        create_bus(ada, data_dir)
        crowd = lan.start_python("lan", CROWD, URL, str(ada.identity), ROOM)
    assert crowd.stdin is not None
    assert crowd.stdout is not None
    lan.start_python("lan", FLOOD, NODE_NAME, STRANGER_ADDRESS)
    with lan.run_node(data_dir, "--http-rate-per-address", "100"):
        wait_until(lambda: "handshake rate limited" in (lan.directory / "node.log").read_text())
        crowd.stdin.write(b"\n")
        crowd.stdin.flush()
        assert crowd.stdout.readline() == b"sent\n"
        assert len(history(ada, ROOM)) == 100
