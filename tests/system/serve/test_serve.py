"""`unibus serve` with its real parts."""

import json
import os
import signal
import socket
import ssl
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, suppress
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path

import pytest

from tests.support.cli import CliUser
from tests.support.phones import session_headers
from tests.support.polling import wait_until
from tests.support.processes import all_exited
from tests.support.server import Server, send_request
from unibus._util.files import read_text
from unibus.apps.pager.self_test.certificate import read_validity
from unibus.crypto.identity import IdentityKeys
from unibus.ops.serve import probe

pytestmark = pytest.mark.timeout(600)
PARTS = ("node", "gateway", "interface")


@dataclass(frozen=True)
class Household:
    server: Server
    token: str

    def publish(self, text: str) -> int:
        return self.server.request("POST", "/ops", text, Authorization=f"Bearer {self.token}").status

    def history(self) -> str:
        return self.server.request("GET", "/ops/json?poll=1", Authorization=f"Bearer {self.token}").body.decode()


@pytest.fixture(scope="module")
def household(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Household]:
    """A server on the files that separate services have left."""
    server = Server(tmp_path_factory.mktemp("server"))
    server.create_bus()
    with server.running():
        server.wait_healthy(*PARTS)
        token = server.shell.run_json(
            "gateway", "token", "add", "both", "--user=gateway", "--read", "ops", "--write", "ops"
        )[0]["token"]
        yield Household(server, token)


def test_existing_bus_is_served_without_a_link(household: Household) -> None:
    server = household.server
    assert f"serve      ready at {server.origin}" in server.log
    assert "the node now listens only on loopback" in server.log
    assert "#" not in server.log  # neither a link for the first run, nor the local interface's
    assert b"data-paired" in server.request("GET", "/").body
    assert server.request("GET", "/api/launch", Origin=server.origin, X_Requested_With="unibus").status == 401
    for path in ("/metrics", "/metrics/", "/bus/metrics", "/bus/"):
        assert server.request("GET", path).status == 404
    assert server.shell.run_ok("--url", server.origin, "health", "--brief") == "ok\n"


def test_forked_parts_have_names_and_share_no_pipe_or_key(tmp_path: Path) -> None:
    server = Server(tmp_path, is_forked=False)
    server.create_bus()
    seed = IdentityKeys.from_seed(server.shell.identity.read_text().strip()).signing.seed
    with server.running():
        server.wait_healthy(*PARTS)
        processes = {part: Path(f"/proc/{server.pids()[part]}") for part in PARTS}
        for part, process in processes.items():
            assert (process / "cmdline").read_text().rstrip("\0") == f"unibus {part}"
        logs = [(process / "fd/2").readlink() for process in processes.values()]
        for process, log in zip(processes.values(), logs, strict=True):
            assert set(list_open_files(process)) & set(logs) == {log}
        assert holds_in_memory(processes["interface"], seed)  # so the search works
        assert not holds_in_memory(processes["node"], seed)


def list_open_files(process: Path) -> Iterator[Path]:
    for descriptor in (process / "fd").iterdir():
        with suppress(FileNotFoundError):  # closed meanwhile
            yield descriptor.readlink()


def holds_in_memory(process: Path, secret: bytes) -> bool:
    with (process / "mem").open("rb", buffering=0) as memory:
        for line in (process / "maps").read_text().splitlines():
            addresses, permissions, *_ = line.split()
            start, end = (int(address, 16) for address in addresses.split("-"))
            with suppress(OSError):  # unmapped meanwhile
                if permissions == "rw-p" and secret in os.pread(memory.fileno(), end - start, start):
                    return True
    return False


def test_doctor_finds_the_gateway_and_no_thief(household: Household) -> None:
    assert "ok    gateway" in household.server.shell.run_ok("doctor")  # which also checks standard error


def test_senders_need_only_the_bare_address(household: Household) -> None:
    server = household.server
    bearer = f"Bearer {household.token}"
    assert household.publish("plain") == 200
    assert server.request("POST", "/", '{"topic": "ops", "message": "json"}', Authorization=bearer).status == 200
    gotify = {"X_Gotify_Key": household.token, "Content_Type": "application/json"}
    assert server.request("POST", "/message", '{"message": "gotify"}', **gotify).status == 200
    assert {"plain", "json", "gotify"} <= {json.loads(line).get("message") for line in household.history().splitlines()}


def test_laptop_joins_through_the_same_address(household: Household, tmp_path: Path) -> None:
    server = household.server
    laptop = CliUser(tmp_path)
    laptop.run_ok("join", server.shell.run_json("user", "invite", "--handle", "bob")[0]["token"])
    assert laptop.run_json("profile", "list")[0]["url"] == f"{server.origin}/bus"
    assert f"logged in at ws://localhost:{server.ports.proxy}/bus/v1/nats" in laptop.run("doctor").out


def test_second_server_is_refused(household: Household) -> None:
    assert household.server.shell.run_error("serve").startswith("another unibus serve uses ")


def test_container_probe_asks_the_running_server(
    household: Household, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    wait_until(lambda: household.server.request("GET", "/readyz").status == 200)
    monkeypatch.setenv("HOME", str(household.server.shell.home))
    with pytest.raises(SystemExit) as exit_info:
        probe.main()
    assert exit_info.value.code == 0
    assert json.loads(capsys.readouterr().out)["parts"] == dict.fromkeys(PARTS, "ok")


@pytest.mark.parametrize("part", ["gateway", pytest.param("interface", marks=pytest.mark.slow)])
def test_frozen_part_is_red(household: Household, part: str) -> None:
    server = household.server
    server.wait_healthy(*PARTS)
    server.signal(part, signal.SIGSTOP)
    try:
        wait_until(lambda: server.health()[0] == 503)
        assert server.request("GET", "/readyz").status == 503
    finally:
        server.signal(part, signal.SIGCONT)
    server.wait_healthy(*PARTS)


@pytest.mark.parametrize(
    "part", ["node", "caddy", *(pytest.param(name, marks=pytest.mark.slow) for name in ("gateway", "interface"))]
)
def test_killed_part_is_red_and_returns(household: Household, part: str) -> None:
    server = household.server
    server.wait_healthy(*PARTS)
    assert household.publish(f"before {part}") == 200
    others = server.pids()
    assert server.process is not None
    server.process.send_signal(signal.SIGSTOP)  # or the part could be back before a poll has seen it down
    try:
        server.signal(part, signal.SIGKILL)
        wait_until(lambda: server.health()[0] != 200)
        if part != "caddy":
            wait_until(lambda: server.request("GET", "/readyz").status == 503)
    finally:
        server.process.send_signal(signal.SIGCONT)
    server.wait_healthy(*PARTS)
    assert f"before {part}" in household.history()
    assert [name for name, pid in server.pids().items() if pid != others[name]] == [part]
    assert f"{part:10} was killed by signal 9; restarting it" in server.log
    assert household.token not in server.log


@pytest.mark.slow
@pytest.mark.parametrize("part", ["node", "caddy"])  # one has a watchdog, and the other is probed
def test_frozen_part_is_replaced(household: Household, part: str) -> None:
    server = household.server
    server.signal(part, signal.SIGSTOP)
    wait_until(lambda: f"{part:10} is not responding; killing it" in server.log)
    server.wait_healthy(*PARTS)


@pytest.mark.slow
def test_warnings_do_not_fail_the_container_probe(tmp_path: Path) -> None:
    def run_probe(**variables: str) -> int:
        environment = server.shell.environment | {"PATH": str(Path(sys.executable).parent)} | variables
        return subprocess.run([sys.executable, "-m", "unibus.serve.probe"], env=environment, check=False).returncode

    server = Server(tmp_path)
    server.create_bus()
    node_alone = {"HOME": str(tmp_path / "no-server"), "UNIBUS_URL": server.layout.node_url}
    (tmp_path / "file").write_bytes(bytes(1_950_000))
    with server.running(UNIBUS_BLOB_QUOTA_PER_USER="2M"):
        server.wait_healthy(*PARTS)
        assert server.shell.run("send", "ops", "--file", "file").status == 0
        assert server.shell.run("room", "remove", "ops", "gateway").status == 0
        degraded = {"node": "degraded", "gateway": "degraded", "interface": "ok"}
        wait_until(lambda: server.health() == (503, degraded), server.health)
        assert run_probe() == 0
        assert run_probe(**node_alone) == 0
    assert run_probe(**node_alone) != 0


def test_first_start_with_a_domain_then_sigterm_and_sigkill(tmp_path: Path) -> None:
    server = Server(tmp_path, is_forked=False)
    domain = "home.localhost"  # Caddy's own CA signs this
    origin = f"https://{domain}:{server.ports.https}"
    with server.running(UNIBUS_DOMAIN=domain) as process:
        assert f"  {origin}/#setup=" in wait_for_link(server)
        first_log = server.log
        assert server.layout.token_path.read_text().strip() not in first_log
        authority = server.layout.serve_dir / "caddy/pki/authorities/local/root.crt"
        wait_until(lambda: get_over_tls(server.ports.https, domain, authority, "/bus/healthz") == 200)
        assert read_validity(server.layout) is not None
        redirect = send_request(server.ports.http, "GET", "/?x", Host=domain)
        assert (redirect.status, redirect.headers["Location"]) == (308, f"{origin}/?x")
        assert len(bytes.fromhex(redirect.headers["Unibus-Instance"])) == 8
        for name in (domain, "192.0.2.1"):
            assert send_request(server.ports.http, "POST", "/alerts", "text", Host=name).status == 400
            assert send_request(server.ports.http, "GET", "/v1/ping/secret", Host=name).status == 400
    assert process.returncode == 0
    assert server.log.splitlines()[-1] == "serve      stopping"
    assert all_exited(tmp_path)

    assert server.shell.run_error("serve").startswith(f"this server was last at {origin}, but now has no --domain")
    with server.running("--domain", domain) as process:
        assert wait_for_link(server) not in first_log
        children = Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split()
        assert len(children) == len(server.pids()) == 3  # no process waits for a gateway
        process.kill()
    assert all_exited(tmp_path)


def wait_for_link(server: Server) -> str:
    wait_until(lambda: "#setup=" in server.log, lambda: server.log)
    return next(line for line in server.log.splitlines() if "#setup=" in line)


def get_over_tls(port: int, name: str, authority: Path, path: str) -> int:
    """Return the status, or 0 while there is no certificate."""
    with suppress(OSError), closing(HTTPConnection(name, port)) as connection:
        context = ssl.create_default_context(cafile=authority)
        context.set_alpn_protocols(["h2", "http/1.1"])  # the request fails if Caddy chooses HTTP/2
        connection.sock = context.wrap_socket(socket.create_connection(("127.0.0.1", port)), server_hostname=name)
        connection.request("GET", path)
        return connection.getresponse().status
    return 0


@pytest.mark.slow
def test_no_node_runs_for_a_bus_elsewhere(household: Household, tmp_path: Path) -> None:
    server = Server(tmp_path)
    invite = household.server.shell.run_json("user", "invite", "--handle", "eve")[0]["token"]
    server.shell.run_ok("join", invite)
    assert server.shell.run("recovery", "new", "--file", "recovery-code").status == 0
    with server.running("--url", "https://box.example.org"):
        server.wait_healthy("interface")
        assert server.pids().keys() == {"caddy", "interface"}
        assert server.request("GET", "/bus/v1/bus").status == 404
    assert not server.layout.data_dir.exists()
    assert "without --trusted-proxy" in server.log


@pytest.mark.slow
@pytest.mark.changes_bus
def test_first_source_belongs_to_the_server_before_the_gateway_runs(household: Household, tmp_path: Path) -> None:
    server = Server(tmp_path)
    invite = household.server.shell.run_json("user", "invite", "--handle", "fay")[0]["token"]
    server.shell.run_ok("join", invite)
    invite = household.server.shell.run_json("user", "invite", "--handle", "second-gateway")[0]["token"]
    server.shell.run_ok("--profile", "gateway", "join", invite)
    for room in ("api", "alerts"):
        server.shell.run_ok("--profile", "gateway", "room", "create", room)
    add = ("--profile", "gateway", "gateway", "token", "add", "nas", "--kind", "curl", "--write")
    with server.running("--url", "https://box.example.org"):
        server.wait_healthy("interface")
        assert "uses the path /api itself" in server.shell.run_error(*add, "api")
        (source,) = server.shell.run_json(*add, "alerts")
    assert source["settings"]["Command"].endswith(" https://box.example.org/alerts")


@pytest.mark.changes_bus
@pytest.mark.slow
def test_second_server_needs_a_handle_and_reports_a_gateway_that_it_does_not_run(
    household: Household, tmp_path: Path
) -> None:
    server = Server(tmp_path)
    shell = server.shell
    shell.run_ok("join", household.server.shell.run_json("user", "invite", "--handle", "gus")[0]["token"])
    household.server.shell.run_ok("user", "role", "gus", "admin", "--recovery-file", "recovery-code")
    init = ("gateway", "init", "--room", "pages")
    assert shell.run_error(*init).endswith("choose another name with --handle")
    intervals = str(Path(__file__).with_name("short_intervals"))
    with server.running(PYTHONPATH=intervals, PAGE_EARLY_FILE=str(shell.write("page-early", ""))):
        server.wait_healthy("interface")
        refusal = server.request("POST", "/pages", "text")
        assert refusal.status == 404
        assert b"this server has no gateway" in refusal.body

        shell.run_json(*init, "--name", "unused")
        wait_until(lambda: b'"cause": "profile"' in server.request("GET", "/healthz").body)
        assert server.health()[0] == 503

        (gateway,) = shell.run_json(*init, "--handle", "gateway-2")
        server.wait_healthy("gateway")
        assert server.request("POST", "/pages", "text", Authorization=f"Bearer {gateway['token']}").status == 200
        pending = shell.run("pending")
        assert "heartbeat" not in pending.err
        assert "gateway init" not in pending.out + pending.err
    assert "the user gateway-2 is in more" in shell.run("gateway", "init", "--room", "more").err
    assert shell.run_error(*init, "--handle", "gateway-3").endswith("omit --handle")


def test_refusals(tmp_path: Path) -> None:
    server = Server(tmp_path)
    shell = server.shell
    with socket.create_server(("127.0.0.1", server.ports.gateway)):
        assert shell.run_error("serve").startswith(
            f"cannot listen on 127.0.0.1:{server.ports.gateway}: address already"
        )
    with socket.create_server(("127.0.0.1", server.ports.https)):
        assert "--url https://home.example.org" in shell.run_error("serve", "--domain", "home.example.org")
    assert not read_text(server.layout.origin_path)

    def refusal(**variables: str) -> str:
        user = CliUser(tmp_path)
        user.environment = shell.environment | variables
        return user.run_error("serve")

    assert refusal(PATH=str(tmp_path)).startswith("Caddy is missing: ")
    assert refusal(UNIBUS_TLS="auto") == "the proxy handles TLS for a whole server: unset UNIBUS_TLS"
    assert refusal(UNIBUS_DATA_DIR="/proc/unibus").startswith("cannot write to /proc/unibus: ")
    assert refusal(UNIBUS_URL="http://bus.example").startswith("a server uses a saved profile: ")


def test_node_that_cannot_start_ends_the_server(tmp_path: Path) -> None:
    server = Server(tmp_path)
    server.shell.environment["UNIBUS_BLOB_MAX_SIZE"] = "plenty"
    result = server.shell.run("serve")
    assert result.status == 1
    assert "plenty" in result.out.splitlines()[-1]
    assert result.err == "unibus: the server cannot start, because its node exited with status 78: see above\n"


@pytest.mark.slow
@pytest.mark.changes_bus
def test_administrators_browser_connects_an_agent(household: Household, tmp_path: Path) -> None:
    server = household.server
    server.wait_healthy(*PARTS)
    headers = {"Origin": server.origin, "X_Requested_With": "unibus", "Content_Type": "application/json"}
    code = server.shell.run_json("ui", "pair", "browser", "--admin")[0]["code"]
    paired = server.request("POST", "/api/pair", X_Pairing_Code=code, **headers)
    headers |= session_headers(paired.headers)
    room = json.loads(server.request("POST", "/api/rooms", '{"name": "agents"}', **headers).body)
    invite = json.dumps({"role": "member", "ttl": 3600, "rooms": [room]})
    token = json.loads(server.request("POST", "/api/invites", invite, **headers).body)["token"]
    owner = server.shell.run_json("whoami")[0]["handle"]

    machine = CliUser(tmp_path)
    result = machine.run("hook", "install", "codex", "--room", "agents", "--from", owner, "--invite", token)
    assert result.status == 0, result
    assert machine.run_json("profile", "list")[0]["url"] == f"{server.origin}/bus"
