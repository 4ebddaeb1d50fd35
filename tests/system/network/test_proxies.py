"""The command line through real nginx, Caddy, tinyproxy and socat."""

import asyncio
import http.client
import io
import json
import os
import re
import socket
import ssl
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from ipaddress import ip_address
from pathlib import Path
from typing import Any

import pytest
from bench.support.datasets import build_bus, build_room, write_store
from cryptography import x509

from tests.support.builders import identity
from tests.support.cli import UNIBUS, CliUser, interrupt
from tests.support.cli_devices import link
from tests.support.clients import BusEndpoint
from tests.support.gateway import run_gateway
from tests.support.internals import context_of, state_of
from tests.support.paths import ROOT
from tests.support.polling import wait_until
from tests.support.server import send_request
from tests.support.site import ANY, HIDDEN, Site
from unibus import connect
from unibus._errors import DataDamagedError, StartupError
from unibus.client._blobs import upload
from unibus.client._blobs.source import PART_SIZE
from unibus.client._config.identity_file import load_identity
from unibus.client.setup.doctor import CHECKS
from unibus.deploy.hosts.health import parse_health
from unibus.errors import ConstraintError
from unibus.model.bodies import MAX_ROOM_MEMBERS
from unibus.ops.systemd import caddy, host
from unibus.ops.systemd.units import Service
from unibus.server.backup import export
from unibus.server.backup.verify import verify
from unibus.server.daemon.conversion import convert
from unibus.server.store.blobs.files import FileBlobStore

CLI_REFERENCE = ROOT / "docs" / "reference" / "cli.md"
READ_TIMEOUT = 2
"""Seconds. It stands in for nginx's 60 in tests of slow operations."""
LOCAL_COMMANDS = re.compile(
    r"completion|cluster (?!scale|remove)|demo"
    r"|gateway \w+ (list|revoke)|identity (?!fingerprint)|nats-config|profile|restore|service"
    r"|ui (hosted|pair|phones|unpair)"
)
"""The commands that do not call a node's URL."""


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    with ExitStack() as stack:
        yield Site(tmp_path, stack)


def problems(user: CliUser, status: int = 0) -> dict[str, str]:
    """Return the warnings and failures of `unibus doctor`."""
    result = user.run("--json", "doctor")
    assert (result.status, len(result.json)) == (status, len(CHECKS)), result
    rows = (row for row in result.json if row["check"] not in {"recovery", "backup"})  # neither depends on the network
    return {row["check"]: row["detail"] for row in rows if row["status"] in {"warn", "fail"}}


def exchange_message(sender: CliUser, reader: CliUser) -> None:
    assert sender.run("send", "ops", "hello").status == 0
    assert "hello" in reader.run_ok("tail", "ops", "--since", "start", "--no-follow")


def exchange_file(sender: CliUser, reader: CliUser, size: int) -> None:
    data = os.urandom(size)
    sender.run_ok("blob", "put", "ops", str(sender.write("file", data)))
    reader.run_ok("blob", "get", "ops", "file", "copy")
    assert (reader.home / "copy").read_bytes() == data


def run_user_commands(ada: CliUser, cyd: CliUser) -> None:
    cyd.run_ok("identity", "new")
    ada.run_ok("user", "add", "cyd", "-", stdin=cyd.run_ok("identity", "show", "--card").encode())
    ada.run_ok("user", "role", "cyd", "admin")
    assert "admin" in ada.run_ok("user", "show", "cyd")
    ada.run_ok("user", "role", "cyd", "member")
    assert "cyd" in ada.run_ok("user", "list")
    assert "cyd" in cyd.run_ok("whoami")
    ada.run_ok("identity", "fingerprint", "cyd")
    invite = ada.run_json("user", "invite")[0]["invite"]
    assert invite in ada.run_ok("--json", "user", "invites")
    ada.run_ok("user", "withdraw", invite)


def run_room_commands(ada: CliUser, cyd: CliUser) -> None:
    room = cyd.run_json("room", "create", "new")[0]["room"]
    cyd.run_ok("room", "retention", "new", "--age", "30d")
    for name in ("ada", "bob"):
        cyd.run_ok("room", "add", "new", name)
    assert "cyd" in ada.run_ok("room", "invitations")
    ada.run_ok("room", "accept", "new")
    cyd.run_ok("room", "role", "new", "ada", "reader")
    assert "reader" in ada.run_ok("room", "show", "new")
    cyd.run_ok("room", "topic", "new", "news")
    cyd.run_ok("delete", "new", cyd.run_json("send", "new", "oops")[0]["position"], "--yes")
    cyd.run_ok("room", "remove", "new", "bob")
    assert "new" in ada.run_ok("room", "list")
    ada.run_ok("room", "leave", "new")
    cyd.run_ok("room", "add", "new", "ada")
    ada.run_ok("room", "decline", "new")
    cyd.run_ok("room", "rotate", "new")
    cyd.run_ok("room", "archive", "new")
    ada.run_ok("user", "revoke", "cyd")
    ada.run_ok("room", "purge", room)


def run_queue_commands(ada: CliUser) -> None:
    with ada.start("work", "ops", "--queue", "idle", "--since", "now", "--", "true") as worker:
        assert worker.stderr is not None
        try:
            assert any(b"working on queue" in line for line in worker.stderr)
            ada.run_ok("queue", "submit", "ops", "--queue", "idle", "job")
        finally:
            interrupt(worker)
    position = ada.run_ok("send", "ops", "unwanted").split()[-1]
    assert "1 job" in ada.run_ok("queue", "cancel", "ops", "--queue", "idle", position)
    assert "0 jobs" in ada.run_ok("queue", "purge", "ops", "--queue", "idle")
    assert "idle" in ada.run_ok("queue", "list", "ops")
    assert "ada" in ada.run_ok("queue", "workers", "ops", "--queue", "idle")
    assert "0 failed" in ada.run_ok("queue", "show", "ops", "--queue", "idle")
    assert "0 jobs" in ada.run_ok("queue", "retry", "ops", "--queue", "idle", "--all")

    ada.run_ok("room", "create", "alerts")
    ada.run_ok("queue", "submit", "ops", "--queue", "mistyped", "--no-wait", "job")
    with ada.start("queue", "watch", "ops", "--alerts", "alerts", "--queue", "mistyped", "--late", "1s") as watcher:
        try:
            wait_until(lambda: "Jobs are late" in ada.run_ok("pending"), "the alert", 60)
        finally:
            interrupt(watcher)


def run_question_commands(ada: CliUser, bob: CliUser) -> None:
    def approve(*command: str) -> None:
        with ada.start(*command) as asker:
            try:
                wait_until(lambda: bool(bob.run_json("pending")), "the question", 30)
                bob.run_ok("send", "ops", "--reply-to", bob.run_json("pending")[0]["id"], "approve")
                assert asker.wait(30) == 0
            finally:
                asker.kill()

    approve("ask", "ops", "Deploy?", "--from", "bob")
    assert ada.run("hook", "install", "claude", "--room", "ops", "--from", "bob").status == 0
    approve("hook", "test", "claude")
    assert ada.run("hook", "uninstall", "claude").status == 0


def run_device_commands(ada: CliUser, bob: CliUser, tablet: CliUser) -> None:
    bob.run_ok("device", "add", "spare", "--file", "spare.nk")
    assert "spare" in bob.run_ok("device", "list")
    bob.run_ok("device", "revoke", "spare")
    link(bob, tablet, "tablet")
    bob.run_ok("device", "confirm", "tablet")
    assert bob.run("recovery", "new", "--file", "code").status == 0
    bob.run_ok("recovery", "check", "--recovery-file", "code")
    ada.run_ok("user", "lock", "bob")
    assert bob.run("recovery", "use", "--recovery-file", "code").status == 0


def run_apps(ada: CliUser) -> None:
    ada.run_json("gateway", "init", "--room", "ops")
    token = ada.run_ok("gateway", "token", "add", "cron", "--write", "ops").strip()
    with run_gateway(ada) as url:
        assert curl(f"{url}/ops", token, "--data", "from cron")
        for arguments in (
            ("test", "cron"),
            ("expect", "cron", "1h"),
            ("pause", "cron", "1d"),
            ("history", "cron"),
            ("budget", "cron", "--files", "1G"),
        ):
            assert ada.run("gateway", "token", *arguments).status == 0
    assert "from cron" in ada.run_ok("tail", "ops", "--since", "start", "--no-follow")

    with ada.start("--json", "ui", "--no-browser") as ui:
        assert ui.stdout is not None
        try:
            url, _, token = json.loads(ui.stdout.readline())["url"].partition("#")
            assert "bob" in curl(f"{url}api/users", token.rpartition("=")[2], "--retry", "9", "--retry-all-errors")
            assert json.loads(curl(f"{url}api/nodes", token.rpartition("=")[2]))[0]["health"]["tls_proxy"]
        finally:
            interrupt(ui)


async def list_rooms_over_mcp(ada: CliUser) -> str:
    from mcp import Client, StdioServerParameters

    server = StdioServerParameters(command=str(UNIBUS), args=["mcp", "--room", "ops"], env=ada.environment)
    async with Client(server) as agent:
        return str((await agent.call_tool("list_rooms", {})).structured_content["rooms"])


def curl(url: str, token: str, *flags: str) -> str:
    command = ["curl", "-fsS", "-H", f"Authorization: Bearer {token}", *flags, url]
    return subprocess.check_output(command, text=True)


def commands_not_run(history: list[str]) -> set[str]:
    """Return the commands in the reference that call a node and are not in `history`."""
    usages = re.findall(r"^Usage: unibus (.+) \[OPTIONS\](?! COMMAND)", CLI_REFERENCE.read_text(), re.MULTILINE)
    commands = {command for command in usages if not LOCAL_COMMANDS.match(command)}
    return {command for command in commands if not any(f"{line} ".startswith(f"{command} ") for line in history)}


@pytest.mark.timeout(180)
@pytest.mark.slow
@pytest.mark.parametrize("proxy", ["nginx", "caddy"])
def test_commands_through_the_example(site: Site, proxy: str) -> None:
    site.daemon("--public-url", site.url, "--trusted-proxy", "127.0.0.1")
    getattr(site, proxy)()
    ada, bob, cyd = site.admin(site.url), site.user("bob", site.url), site.user("cyd", site.url)
    bob.run_ok("join", ada.run_json("user", "invite", "--handle", "bob")[0]["token"])
    ada.run_ok("room", "add", "ops", "bob")
    run_user_commands(ada, cyd)
    run_room_commands(ada, cyd)
    run_question_commands(ada, bob)
    run_device_commands(ada, bob, site.user("tablet", site.url))
    exchange_message(ada, bob)
    exchange_file(ada, bob, PART_SIZE + 1000)
    assert "file" in bob.run_ok("blob", "list", "ops")
    ada.run_ok("user", "connections")
    assert "ops" in ada.run_ok("room", "list", "--all")
    assert "ada" in bob.run_ok("tail", "ops", "--latest")
    bob.run_ok("tail", "ops", "--durable", "collector", "--no-follow")
    assert [cursor["name"] for cursor in bob.run_json("room", "cursors")] == ["ops"]
    ada.run_ok("signal", "ops", "ping")
    assert "bob is not listening" in ada.run_error("request", "ops", "bob", "hello?")
    assert ada.run("backup", "bus.tar").status == ada.run("verify").status == 0
    ada.run_ok("blob", "remove", "ops", "file")
    for arguments in (("scale", "--replicas", "3"), ("remove", "n3")):
        assert "not part of a cluster" in ada.run_error("cluster", *arguments)
    run_queue_commands(ada)
    run_apps(ada)
    assert "bob" in asyncio.run(list_rooms_over_mcp(ada))
    assert "ends at the proxy; cleartext from there, on loopback" in ada.run_ok("health")
    assert " proxy " in ada.run_ok("cluster", "posture", site.url)
    assert "nothing was rolled back" in ada.run_ok("rollback", "accept")
    assert "nothing to confirm" in ada.run_error("node-key", "confirm", "0" * 64)
    assert problems(bob) == {}

    tls = ssl.create_default_context(cafile=site.authority.ca)
    with closing(
        http.client.HTTPSConnection("127.0.0.1", site.port, source_address=("127.0.0.7", 0), context=tls)
    ) as forger:
        forger.request("GET", "/bus/v1/rooms", headers={"X-Forwarded-For": "192.0.2.1"})
        assert forger.getresponse().status == 401
    ada.run_ok("user", "revoke", "bob")
    assert list(problems(bob, 1)) == ["identity"]
    assert "from 127.0.0.7" in ada.run_ok("audit")
    # The MCP client starts the first, the second is offline, and the third only starts other commands.
    assert commands_not_run(site.history) == {"mcp", "migrate-to-kv", "serve"}


@pytest.mark.parametrize("proxy", ["nginx", "caddy"])
def test_example_publishes_only_what_clients_use(site: Site, proxy: str) -> None:
    site.daemon("--public-url", site.url, "--trusted-proxy", "127.0.0.1")
    getattr(site, proxy)()
    site.admin(site.url)
    disguised = ("v1/../metrics", "v1/%2e%2e/metrics", "v1/..%2fmetrics", "metrics/../v1/", "metrics?/v1/", "/metrics")
    for path in ("", "metrics", "openapi.json", "bus/metrics", "v1/..", "v1/x/../..", *disguised):
        assert site.get(f"/bus/{path}")[0] == 404, path
    assert site.get("/metrics")[0] == 404
    status, body = site.get("/bus/v1/bus")
    assert (status, b"eyJ" in body) == (200, False)  # no record, which would have the first admin's handle
    assert site.get("/bus/v1/health")[0] == 401
    for headers in ({}, {"Connection": "X-Forwarded-For"}, {"X-Forwarded-For": ""}):
        status, body = site.get("/bus/healthz", **headers)
        assert (status, json.loads(body).keys()) == (200, {"status", "time"}), headers


@pytest.mark.parametrize("proxy", ["nginx", "caddy"])
def test_only_users_get_the_full_health_report(site: Site, proxy: str) -> None:
    site.daemon(
        "--public-url", site.url, "--node-name", "attic", "--blob-quota-per-user", "1M"
    )  # and no --trusted-proxy
    getattr(site, proxy)()
    eve = site.user("eve", site.url)
    assert eve.run_ok("health", "--brief") == "ok\n"  # as the installer checks a bus without users
    ada = site.admin(site.url)
    assert "is the node attic" in ada.run_ok("doctor")
    assert "attic" in eve.run_ok("--url", f"http://127.0.0.1:{site.http_port}", "health")
    assert "reports only its status (ok) through a proxy; use the node's own address" in eve.run_error("health")
    eve.run_ok("identity", "new")
    assert "a signed request failed" in eve.run_error("health")
    posture = eve.run("--json", "cluster", "posture")
    assert (posture.status, posture.json[0]["health"]) == (1, None)
    assert "reports only its status" in posture.json[0]["error"]
    checks = {row["check"]: row["status"] for row in eve.run("--json", "doctor").json}
    assert [checks[name] for name in ("tls", "http", "clock", "identity")] == ["ok", "ok", "ok", "fail"]

    ada.run_ok("blob", "put", "ops", str(ada.write("file", bytes(960_000))))
    wait_until(lambda: site.get("/bus/healthz")[0] == 503, "the quota warning", 30)
    assert eve.run("health", "--brief").status == 1
    health = ada.run("--json", "health")
    assert (health.status, "blob quota is nearly full" in health.json[0]["reasons"][0]) == (1, True)
    rollout_view = parse_health(*site.get("/bus/healthz"))
    assert (rollout_view.report, "a proxy hides" in rollout_view.reasons[0]) == (None, True)


@pytest.mark.parametrize(
    "options", ["", "# mine\n{\n\tadmin off\n}\n", f"{{\n{caddy.LIMITS}}}\n"], ids=["none", "others", "limits"]
)
def test_installer_shares_a_caddyfile(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, options: str) -> None:
    caddyfile, own = tmp_path / "Caddyfile", "example.org, www.example.org {\n\trespond hello\n}\n"
    caddyfile.write_text(options + own)
    monkeypatch.setattr(caddy, "CADDYFILE", caddyfile)
    monkeypatch.setattr(caddy, "LIMITS_FILE", tmp_path / "limits")
    monkeypatch.setattr(caddy, "RESTART_FILE", tmp_path / "restart")

    def apply(steps: list[str]) -> list[dict[str, Any]]:
        script = "\n".join(step for step in steps if not step.startswith("systemctl"))
        subprocess.run(["/bin/sh", "-ec", script], check=True)
        result = host.run("caddy", "adapt", "--config", caddyfile)
        assert result.returncode == 0, result.stderr
        return list(json.loads(result.stdout)["apps"]["http"]["servers"].values())

    with pytest.raises(StartupError, match="already has a site"):
        host.plan_proxy(Service("node", "node", domain="example.org"), tmp_path / "staging")
    node = Service("node", "node", domain="bus.example.org")
    servers = apply(host.plan_proxy(node, tmp_path / "staging"))
    limits = {(server["listen"][0], server["max_header_bytes"], server["read_header_timeout"]) for server in servers}
    assert limits == {(port, 16_000, 10 * 10**9) for port in (":80", ":443")}
    for path in (caddy.site_path(node), caddy.LIMITS_FILE):
        path.write_text(path.read_text() + "# from an earlier version\n")
        assert caddy.is_outdated(node)
        apply(host.plan_proxy(node, tmp_path / "staging"))
        assert not caddy.is_outdated(node)
    (server,) = apply(caddy.plan_removal(caddy.site_path(node)) + caddy.plan_removal(caddy.LIMITS_FILE))
    assert ("bus." in str(server), "hello" in str(server)) == (False, True)


@pytest.mark.parametrize("proxy", ["nginx", "caddy"])
def test_example_refuses_large_headers(site: Site, proxy: str) -> None:
    getattr(site, proxy)()
    assert site.get("/", a="a" * 7000)[0] == 404
    assert site.get("/", **dict.fromkeys("abcd", "a" * 6000))[0] in {400, 431}


def run_shipped_caddyfile(site: Site, kind: str) -> None:
    """Run the example, or the configuration that is generated for a kind of service."""
    if kind == "example":
        site.caddy()
    else:
        sites = caddy.render_site(Service(kind, kind, domain="example.org"))
        site.caddy(f"{{\n{caddy.LIMITS}}}\n{sites}")


@pytest.mark.parametrize("kind", ["example", "node", "gateway", "ui", "server"])
def test_plain_http_redirects_only_the_page(site: Site, kind: str) -> None:
    run_shipped_caddyfile(site, kind)
    wait_until(lambda: host.is_listening(site.spare_port), "the plain port", 60)
    for request in ("POST /alerts", "POST /", "PUT /alerts", "GET /alerts/publish?message=a", "GET /v1/ping/secret"):
        reply = send_request(site.spare_port, *request.split())
        assert reply.status == 400, request
        assert reply.body.endswith(b"use https://example.org")
    assert send_request(site.spare_port, "HEAD", "/v1/ping/secret").status == 400
    page = send_request(site.spare_port, "GET", "/")
    expected = (308, "https://example.org/") if kind in {"ui", "server"} else (400, None)
    assert (page.status, page.headers["Location"]) == expected


@pytest.mark.parametrize("kind", ["example", "server"])
def test_caddy_does_not_speak_http_2(site: Site, kind: str) -> None:
    """A stranger could leave hundreds of responses unread on each connection."""
    run_shipped_caddyfile(site, kind)
    tls = ssl.create_default_context(cafile=site.authority.ca)
    tls.set_alpn_protocols(["h2", "http/1.1"])
    with tls.wrap_socket(socket.create_connection(("127.0.0.1", site.port)), server_hostname="127.0.0.1") as stranger:
        assert stranger.selected_alpn_protocol() != "h2"


def after(wait: Callable[[], object], function: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a function that runs in a thread so that it calls `wait` first."""

    def wrapper(*arguments: object) -> object:
        wait()
        return function(*arguments)

    return wrapper


def outlast_the_proxy() -> None:
    time.sleep(READ_TIMEOUT + 0.5)


@pytest.mark.slow
@pytest.mark.parametrize("store", ["sqlite", pytest.param("kv", marks=pytest.mark.slow)])
async def test_rotation_in_a_full_room(site: Site, store: str) -> None:
    """It fits in nginx's default limit of 1 MiB."""
    users = [identity(f"user-{number}") for number in range(MAX_ROOM_MEMBERS)]
    bus = build_bus(identity("ada"), [(f"user-{number}", user) for number, user in enumerate(users)])
    full = build_room(bus, bus.signer, "full", members=users[1:])
    await write_store(site.home / "data", [*bus.changes, *full.changes()])
    site.nginx(without="client_max_body_size")
    if store == "kv":
        async with site.node():  # creates the message stream
            pass
        await convert(site.home / "data", nats_url=None, nats_server=None, progress=lambda *_: None, dry_run=False)
    async with site.node(store=store):
        async with connect(site.url, identity("ada"), ca=site.authority.ca) as ada:
            room = await ada.room(full.id)
            with pytest.raises(ConstraintError, match=r"at most 500 members.*remove a member first"):
                await room.add("user-0")
            await room.remove("user-1")
            await room.add("user-0")
            await room.rotate()
            await room.send("new key")
        async with connect(site.url, users[0], ca=site.authority.ca) as member:
            room = await member.room(full.id)
            assert (len(room.members), state_of(room).epoch.number) == (MAX_ROOM_MEMBERS, 3)
            assert (await room.history(1))[0].text == "new key"


@pytest.mark.parametrize("proxy", ["nginx", "caddy"])
async def test_slow_backup_shows_progress_and_typed_errors(
    site: Site, proxy: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The node continues only once the client has seen its progress, which a buffering proxy would prevent."""
    seen = threading.Event()

    def wait_until_seen() -> None:
        assert seen.wait(30)
        seen.clear()

    def progress(stage: str, *_: object) -> None:
        if stage == "copying":
            seen.set()

    if proxy == "nginx":
        monkeypatch.setattr(export, "verify", after(outlast_the_proxy, verify))
        site.nginx(read_timeout=READ_TIMEOUT)
    else:
        site.caddy()
    monkeypatch.setattr(export, "write_heads", after(wait_until_seen, export.write_heads))
    async with site.node():
        await BusEndpoint(f"http://127.0.0.1:{site.http_port}", site.home / "data").bootstrap()
        async with connect(site.url, identity("ada"), ca=site.authority.ca) as ada:
            blob = await (await ada.create_room("ops")).put_blob(io.BytesIO(b"data"), "file")
            assert await ada.admin.backup(site.home / "backup", progress=progress) > 0
            monkeypatch.setattr(export, "verify", verify)
            seen.clear()
            (data,) = site.home.glob(f"data/blobs/*/*/{blob.id}/data")
            data.write_bytes(bytes(data.stat().st_size))
            with pytest.raises(DataDamagedError, match="run `unibus verify`"):
                await ada.admin.backup(site.home / "damaged", progress=progress)


async def test_upload_outlasts_slow_hashing(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    """After a restart, a node hashes what it has of an upload before it responds."""

    def delay_once(name: str) -> None:
        method = getattr(FileBlobStore, name)

        async def delayed(*arguments: object) -> object:
            monkeypatch.setattr(FileBlobStore, name, method)
            await asyncio.to_thread(outlast_the_proxy)
            return await method(*arguments)

        monkeypatch.setattr(FileBlobStore, name, delayed)

    delay_once("write_part")
    delay_once("finish_upload")
    monkeypatch.setattr(upload, "STALL_TIMEOUT", READ_TIMEOUT)
    site.nginx(read_timeout=READ_TIMEOUT)
    async with site.node():
        await BusEndpoint(f"http://127.0.0.1:{site.http_port}", site.home / "data").bootstrap()
        async with connect(site.url, identity("ada"), ca=site.authority.ca) as ada:
            room = await ada.create_room("ops")
            assert (await room.put_blob(io.BytesIO(b"data"), "file")).size == 4


@pytest.mark.slow
def test_errors_name_the_cause(site: Site) -> None:
    site.daemon("--public-url", site.url)
    site.nginx(without="proxy_set_header")
    ada = site.admin(site.url)
    cause = f"cannot connect to wss://127.0.0.1:{site.port}/bus/v1/nats: the upgrade was refused with status 400"
    assert problems(ada, 1)["websocket"].startswith(cause)
    with ada.start("send", "ops", "hello") as send:
        assert send.stderr is not None
        named = any(cause.encode() in line for line in send.stderr)
        send.kill()
    assert named
    assert "--ca" in problems(CliUser(site.home / "eve", site.url), 1)["tls"]
    assert "connection refused" in problems(site.user("eve", f"http://127.0.0.1:{site.spare_port}"), 1)["http"]
    too_long = f"{'a' * 63}." * 5 + "invalid"  # fails without a query
    assert list(problems(site.user("eve", f"http://{too_long}"), 1)) == ["dns"]


@pytest.mark.slow
def test_reverse_proxy_responses_are_explained(site: Site) -> None:
    public_url = f"https://localhost:{site.port}/bus"
    site.daemon("--public-url", public_url)
    site.nginx(
        extra=f"""server {{
            listen 127.0.0.1:{site.spare_port};
            location /moved {{ return 301 https://example.org$request_uri; }}
            location /login {{ auth_basic bus; auth_basic_user_file config; }}
            location /site {{ default_type text/html; return 200 "<html>"; }}
        }}"""
    )
    ada, plain = site.admin(f"http://127.0.0.1:{site.http_port}"), f"http://127.0.0.1:{site.spare_port}"
    ada.environment["UNIBUS_CA"] = str(site.authority.ca)
    for url, cause in {
        f"{plain}/moved": "HTTP 301, redirecting to https://example.org/moved/",
        f"{plain}/login": "HTTP 401; a reverse proxy must admit this client without a login",
        f"{plain}/site": "HTTP 200; is it a unibus node? check the URL, including any base path",
        f"http://127.0.0.1:{site.port}/bus": "HTTP 400; if that port has TLS, use https://",
        f"https://127.0.0.1:{site.port}": "HTTP 404; is it a unibus node? check the URL, including any base path",
    }.items():
        ada.environment["UNIBUS_URL"] = url
        assert cause in problems(ada, 1)["http"]
        assert cause in ada.run_error("whoami")
    ada.environment["UNIBUS_URL"] = site.url
    assert problems(ada, 1)["identity"].endswith(f"this node expects the URL {public_url}")


def test_forward_proxy_responses_are_explained(site: Site) -> None:
    config = f"Port {site.port}\nListen 127.0.0.1\nBasicAuth ada secret\nLogLevel Critical\n"
    site.serve(site.port, "tinyproxy", "-d", "-c", "config", config=config)
    eve = site.user("eve", f"http://{ANY}:{site.http_port}")
    eve.run_ok("identity", "new")
    for login, cause in {
        "": "HTTP 407; check the user and password in HTTP_PROXY",
        "ada:secret2@": "; check the user and password in HTTP_PROXY",
        "ada:secret@": f"HTTP 500; check that the proxy can resolve and may connect to {ANY}:{site.http_port}",
    }.items():
        eve.environment["HTTP_PROXY"] = f"http://{login}127.0.0.1:{site.port}"
        for message in (problems(eve, 1)["http"], eve.run_error("whoami")):
            assert f"through the proxy http://127.0.0.1:{site.port}: HTTP " in message
            assert cause in message
            assert "secret" not in message


def test_forwarded_ports(site: Site) -> None:
    site.daemon("--nats-advertise", f":{site.spare_port}", host=HIDDEN)
    site.socat(site.port, f"{HIDDEN}:{site.http_port}")
    ada = site.admin(f"http://127.0.0.1:{site.port}")
    exchange_message(ada, ada)
    assert f"nats://127.0.0.1:{site.spare_port}: connection refused" in problems(ada)["nats"]
    site.socat(site.spare_port, f"{HIDDEN}:{site.nats_port}")
    assert problems(ada) == {}


@pytest.mark.slow
@pytest.mark.parametrize("scheme", ["http", "https"])
def test_forward_proxy_is_the_only_way_out(site: Site, scheme: str) -> None:
    chain, key = site.authority.server("hidden", host=x509.IPAddress(ip_address(ANY)))
    flags = ("--tls-cert", str(chain), "--tls-key", str(key)) if scheme == "https" else ()
    site.daemon(*flags, host=HIDDEN.replace(".0.0.", "."))  # not known as loopback, so the node creates its own CA
    config = f"Port {site.port}\nListen 127.0.0.1\nBind {HIDDEN}\nBasicAuth ada secret\nLogLevel Error\n"
    site.serve(site.port, "tinyproxy", "-d", "-c", "config", config=config)
    variable = f"{scheme.upper()}_PROXY"
    ada = site.admin(f"{scheme}://{ANY}:{site.http_port}", **{variable: f"http://ada:secret@127.0.0.1:{site.port}"})
    exchange_message(ada, ada)
    exchange_file(ada, ada, 1000)
    assert list(problems(ada)) == (["nats"] if scheme == "https" else [])
    ada.environment[variable] = f"http://ada:secret@127.0.0.1:{site.spare_port}"
    assert f"through the proxy http://127.0.0.1:{site.spare_port}: connection refused" in ada.run_error("health")


@pytest.mark.slow
@pytest.mark.timeout(300)
async def test_idle_connection_outlasts_the_nginx_timeout(site: Site) -> None:
    site.daemon("--public-url", site.url)
    site.nginx()
    ada = site.admin(site.url)
    async with connect(site.url, load_identity(ada.identity), ca=site.authority.ca) as client:
        connection = await context_of(client).connections.acquire()
        await asyncio.sleep(65)
        assert not connection.closed.is_set()
