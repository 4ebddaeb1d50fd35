"""The real commands in one network namespace, and in another a default node with an impostor in front of it."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.cli import CliUser
from tests.support.cli_devices import history
from tests.support.lan import NODE_NAME, Lan, open_lan
from tests.support.paths import ROOT
from tests.system.network.test_encrypted_line import ROOM, copy_identity, create_bus, run_job, start_worker
from tests.system.network.test_remote_machines import find_secrets
from unibus.crypto.encoding import b64u, unb64u

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]
PORT = 8471  # forwarded to the node's port, unless the impostor interferes
URL = f"http://{NODE_NAME}:{PORT}"
IMPOSTOR = """
import asyncio, json, sys
from pathlib import Path
root, directory, port = sys.argv[1:]
sys.path.insert(0, root)
import unibus, unibus.profiles
from tests.support.impostor import fetch_directory, intercept, is_tls, load_node_ca
ROUTES = {
    "broken handshakes": lambda first: "no tls" if is_tls(first) else "node",
    "old node with impostor": lambda first: "impostor" if is_tls(first) else "old node",
}
async def main():
    async with intercept(("127.0.0.1", 8470), Path(directory, "impostor"), ("0.0.0.0", int(port))) as path:
        impostor = path.impostor
        print(flush=True)
        while line := await asyncio.to_thread(sys.stdin.readline):
            match json.loads(line):
                case ["redirect", target]:
                    await path.redirect(ROUTES.get(target, target))
                case ["copy directory", identity]:
                    async with unibus.connect("http://127.0.0.1:8470", unibus.profiles.load_identity(identity)) as user:
                        impostor.records = await fetch_directory(user)
                case ["relay", ca]:
                    impostor.relay_to = "127.0.0.1:8470", load_node_ca(Path(ca).read_bytes())
            cleartext = [request.decode("latin-1") for request in path.cleartext]
            seen = {"requests": impostor.requests, "relayed": impostor.relayed, "cleartext": cleartext}
            print(json.dumps(seen), flush=True)
asyncio.run(main())
"""


class RemoteImpostor:
    """Controls the impostor's process. Each command returns everything that the impostor has seen."""

    def __init__(self, lan: Lan) -> None:
        self._process = lan.start_python("node", IMPOSTOR, str(ROOT), str(lan.directory), str(PORT))

    def command(self, *words: str | Path) -> dict[str, list]:
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.write(json.dumps([str(word) for word in words]).encode() + b"\n")
        self._process.stdin.flush()
        return json.loads(self._process.stdout.readline())


@pytest.fixture
def lan(tmp_path: Path) -> Iterator[Lan]:
    with open_lan(tmp_path) as lan:
        yield lan


@pytest.fixture
def data_dir(lan: Lan, tmp_path: Path) -> Iterator[Path]:
    """The data directory of a running node."""
    with lan.run_node(tmp_path / "data"):
        yield tmp_path / "data"


@pytest.fixture
def impostor(lan: Lan) -> RemoteImpostor:
    return RemoteImpostor(lan)


def add_machine(lan: Lan, name: str) -> CliUser:
    machine = lan.user(name)
    machine.environment["UNIBUS_URL"] = URL
    return machine


def test_impostor_learns_no_token(lan: Lan, data_dir: Path, impostor: RemoteImpostor) -> None:
    ada, bob = add_machine(lan, "ada"), add_machine(lan, "bob")
    token_file = data_dir / "bootstrap-token"
    impostor.command("redirect", "impostor")
    assert "the bootstrap token was not sent" in ada.run_error("init", "ada-lovelace", "--token-file", str(token_file))
    seen = impostor.command("redirect", "node")
    assert {request.split()[1] for request in seen["requests"]} == {"/v1/ca"}

    create_bus(ada, data_dir)
    invite = ada.run_json("user", "invite", "--handle", "bob-kahn")[0]["token"]
    impostor.command("copy directory", ada.identity)
    impostor.command("redirect", "impostor")
    bob.run_error("join", invite)
    seen = impostor.command("redirect", "node")
    assert any(" /v1/join" in request for request in seen["requests"])
    encoded = invite.split(".")[1]  # the public bus id, and the invite's key
    for secret in (encoded[-40:], b64u(unb64u(encoded)[32:])):
        assert secret not in json.dumps(seen)
    bob.run_ok("join", invite)


def test_impostor_cannot_relay_a_request(lan: Lan, data_dir: Path, impostor: RemoteImpostor) -> None:
    ada = add_machine(lan, "ada")
    create_bus(ada, data_dir)
    impostor.command("copy directory", ada.identity)
    impostor.command("relay", data_dir / "node-ca/ca.crt")
    impostor.command("redirect", "impostor")
    for machine in (ada, copy_identity(ada, add_machine(lan, "container"))):
        assert "for a node with another CA" in machine.run_error("send", ROOM, "relayed")
    seen = impostor.command("redirect", "node")
    assert {status for status, _ in seen["relayed"]} == {403}
    assert history(ada, ROOM) == []


def test_impostor_cannot_force_cleartext(lan: Lan, data_dir: Path, impostor: RemoteImpostor) -> None:
    packets = lan.record()
    ada = add_machine(lan, "ada")
    create_bus(ada, data_dir)
    worker = start_worker(copy_identity(ada, add_machine(lan, "worker")))
    run_job(ada, "before")
    impostor.command("copy directory", ada.identity)
    for number, attack in enumerate(("broken handshakes", "old node with impostor")):
        impostor.command("redirect", attack)
        refusal = ada.run_error("send", ROOM, "refused")
        assert "someone may be impersonating the node" in refusal
        assert "UNIBUS_ALLOW_PLAINTEXT" not in refusal
        container = copy_identity(ada, add_machine(lan, f"container-{number}"))
        assert "offers no encryption" in container.run_error("send", ROOM, "refused")

    seen = impostor.command("redirect", "node")
    run_job(ada, "after")
    assert worker.poll() is None
    assert all(request.startswith("GET /v1/ca ") for request in seen["cleartext"])
    assert find_secrets(lan, packets) == []


@pytest.mark.parametrize(
    ("flags", "advice"),
    [
        (("--http-bind", "127.0.0.1:8470"), "give a cluster or a reverse proxy an https:// address"),
        (("--nats-relay", "off"), "start it with --nats-relay on"),
    ],
)
@pytest.mark.usefixtures("impostor")
def test_node_that_cannot_encrypt_is_refused_with_a_way_out(
    lan: Lan, tmp_path: Path, flags: tuple[str, ...], advice: str
) -> None:
    admin = lan.user("admin", "node")
    with lan.run_node(tmp_path / "data", *flags):
        create_bus(admin, tmp_path / "data")
        machine = copy_identity(admin, add_machine(lan, "machine"))
        assert advice in machine.run_error("send", ROOM, "refused")
        machine.environment["UNIBUS_ALLOW_PLAINTEXT"] = "1"
        machine.run_ok("send", ROOM, "cleartext on request")
        assert history(admin, ROOM) == ["cleartext on request"]
