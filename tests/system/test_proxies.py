"""The command line through real nginx, Caddy, tinyproxy and socat."""

import asyncio
import http.client
import os
import re
import socket
import ssl
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing
from ipaddress import ip_address
from pathlib import Path

import pytest
from cryptography import x509

from tests.support.cli import CliDaemon, CliUser
from tests.support.internals import context_of
from tests.support.paths import ROOT
from tests.support.pki import LocalCA
from unibus import connect, load_identity
from unibus.client._blobs.source import PART_SIZE
from unibus.deploy.ports import free_ports

EXAMPLES = ROOT / "deploy" / "proxy"
# Linux routes this destination to the socket's own source address. So only a program that binds `HIDDEN` reaches a
# server on `HIDDEN` under this name.
ANY, HIDDEN = "0.0.0.0", "127.0.0.9"  # noqa: S104 - dialled, not bound


class Site:
    """Runs a daemon and the programs in front of it. Clients connect to `port`."""

    def __init__(self, home: Path, stack: ExitStack) -> None:
        self.home, self._stack = home, stack
        self.port, self.http_port, self.nats_port, self.spare_port = free_ports(4)
        self.authority = LocalCA(home / "pki")
        self.chain, self.key = self.authority.server()
        self.url = f"https://127.0.0.1:{self.port}/bus"

    def daemon(self, *flags: str, host: str = "127.0.0.1") -> None:
        binds = ("--http-bind", f"{host}:{self.http_port}", "--nats-bind", f"{HIDDEN}:{self.nats_port}")
        self._stack.callback(CliDaemon(self.home, *binds, *flags).stop)

    def user(self, name: str, url: str, **environment: str) -> CliUser:
        user = CliUser(self.home / name, url)
        user.environment |= {"UNIBUS_CA": str(self.authority.ca), **environment}
        return user

    def admin(self, url: str, **environment: str) -> CliUser:
        ada = self.user("ada", url, **environment)
        ada.run_ok("init", "ada", "--token-file", str(self.home / "local_files" / "bootstrap-token"))
        ada.run_ok("room", "create", "ops")
        return ada

    def serve(self, port: int, *command: str, config: str = "") -> None:
        (self.home / "config").write_text(config)
        environment = {"HOME": str(self.home), "PATH": f"{os.environ['PATH']}:/usr/sbin"}
        process = self._stack.enter_context(subprocess.Popen(command, cwd=self.home, env=environment))
        self._stack.callback(process.terminate)
        while True:
            assert process.poll() is None, f"{command[0]} exited"
            with socket.socket() as probe:
                if probe.connect_ex(("127.0.0.1", port)) == 0:
                    return
            time.sleep(0.05)

    def socat(self, port: int, target: str) -> None:
        self.serve(port, "socat", f"TCP-LISTEN:{port},bind=127.0.0.1,reuseaddr,fork", f"TCP:{target}")

    def nginx(self, without: str = "# optional") -> None:
        """Run the example without the lines that match `without`; by default, with nginx's own limits."""
        example = (
            re.sub(f".*{without}.*", "", (EXAMPLES / "nginx.conf").read_text())
            .replace(":8470", f":{self.http_port}")
            .replace("listen 443", f"listen 127.0.0.1:{self.port}")
            .replace("/etc/ssl/example.org.crt", str(self.chain))
            .replace("/etc/ssl/example.org.key", str(self.key))
        )
        paths = "".join(f"{kind}_temp_path {kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        config = f"daemon off; master_process off; pid pid; events {{}} http {{ access_log off; {paths}\n{example} }}"
        self.serve(self.port, "nginx", "-p", str(self.home), "-e", "stderr", "-c", "config", config=config)

    def caddy(self) -> None:
        example = (
            (EXAMPLES / "Caddyfile")
            .read_text()
            .replace(":8470", f":{self.http_port}")
            .replace("example.org {", f"https://127.0.0.1:{self.port} {{\nbind 127.0.0.1\ntls {self.chain} {self.key}")
        )
        config = "{\nadmin off\nauto_https off\n}\n" + example
        self.serve(self.port, "caddy", "run", "--adapter", "caddyfile", "--config", "config", config=config)


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    with ExitStack() as stack:
        yield Site(tmp_path, stack)


def problems(user: CliUser, status: int = 0) -> dict[str, str]:
    """Return the warnings and failures of `unibus doctor`."""
    result = user.run("--json", "doctor")
    assert (result.status, len(result.json)) == (status, 7), result
    return {row["check"]: row["detail"] for row in result.json if row["status"] in {"warn", "fail"}}


def exchange_message(sender: CliUser, reader: CliUser) -> None:
    assert sender.run("send", "ops", "hello").status == 0
    assert "hello" in reader.run_ok("tail", "ops", "--since", "start", "--no-follow")


def exchange_file(sender: CliUser, reader: CliUser, size: int) -> None:
    data = os.urandom(size)
    sender.run_ok("blob", "put", "ops", str(sender.write("file", data)))
    reader.run_ok("blob", "get", "ops", "file", "copy")
    assert (reader.home / "copy").read_bytes() == data


@pytest.mark.parametrize("proxy", ["nginx", "caddy"])
def test_commands_through_the_example(site: Site, proxy: str) -> None:
    site.daemon("--public-url", site.url, "--trusted-proxy", "127.0.0.1")
    getattr(site, proxy)()
    ada, bob = site.admin(site.url), site.user("bob", site.url)
    bob.run_ok("join", ada.run_json("user", "invite", "--handle", "bob")[0]["token"])
    ada.run_ok("room", "add", "ops", "bob")
    exchange_message(ada, bob)
    exchange_file(ada, bob, PART_SIZE + 1000)
    ada.run_ok("signal", "ops", "ping")
    assert ada.run("backup", "bus.tar").status == ada.run("verify").status == 0
    assert "ends at the proxy; cleartext from there, on loopback" in ada.run_ok("health")
    assert " proxy " in ada.run_ok("posture", site.url)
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
    assert list(problems(site.user("eve", f"http://{'a' * 64}.invalid"), 1)) == ["dns"]


def test_forwarded_ports(site: Site) -> None:
    site.daemon("--nats-advertise", f":{site.spare_port}", host=HIDDEN)
    site.socat(site.port, f"{HIDDEN}:{site.http_port}")
    ada = site.admin(f"http://127.0.0.1:{site.port}")
    exchange_message(ada, ada)
    assert f"nats://127.0.0.1:{site.spare_port}: connection refused" in problems(ada)["nats"]
    site.socat(site.spare_port, f"{HIDDEN}:{site.nats_port}")
    assert problems(ada) == {}


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_forward_proxy_is_the_only_way_out(site: Site, scheme: str) -> None:
    chain, key = site.authority.server("hidden", host=x509.IPAddress(ip_address(ANY)))
    site.daemon(*(("--tls-cert", str(chain), "--tls-key", str(key)) if scheme == "https" else ()), host=HIDDEN)
    config = f"Port {site.port}\nListen 127.0.0.1\nBind {HIDDEN}\nBasicAuth ada secret\nLogLevel Error\n"
    site.serve(site.port, "tinyproxy", "-d", "-c", "config", config=config)
    variable = f"{scheme.upper()}_PROXY"
    ada = site.admin(f"{scheme}://{ANY}:{site.http_port}", **{variable: f"http://ada:secret@127.0.0.1:{site.port}"})
    exchange_message(ada, ada)
    exchange_file(ada, ada, 1000)
    assert problems(ada).keys() - {"tls"} == {"nats"}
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
