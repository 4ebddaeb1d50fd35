"""A daemon and real proxies in front of it."""

import http.client
import os
import socket
import ssl
import subprocess
import time
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager, closing
from dataclasses import replace
from pathlib import Path
from typing import Any

from tests.support.bus import run_bus_sync
from tests.support.cli import CliUser, CommandResult
from tests.support.node_options import node_options
from tests.support.paths import ROOT
from tests.support.pki import LocalCA
from unibus.deploy.ports import free_ports
from unibus.server.daemon.node import Node, open_node

EXAMPLES = ROOT / "deploy" / "proxy"
# Linux routes this destination to the socket's own source address. So only a program that binds `HIDDEN` reaches a
# server on `HIDDEN` under this name.
ANY, HIDDEN = "0.0.0.0", "127.0.0.9"  # noqa: S104 - dialled, not bound
_STOP_TIMEOUT = 10.0


def _stop(process: subprocess.Popen[bytes]) -> None:
    """End a proxy. nginx needs SIGTERM to end its workers, but tinyproxy can miss that signal just after it starts."""
    process.terminate()
    try:
        process.wait(_STOP_TIMEOUT)
    except subprocess.TimeoutExpired:
        process.kill()


class RecordingUser(CliUser):
    """Adds each command line to `history`."""

    def __init__(self, home: Path, url: str, history: list[str]) -> None:
        super().__init__(home, url)
        self._history = history

    def start(self, *arguments: str | bytes, stdout: int = subprocess.PIPE) -> subprocess.Popen[bytes]:
        self._record(arguments)
        return super().start(*arguments, stdout=stdout)

    def run(self, *arguments: str | bytes, stdin: bytes = b"") -> CommandResult:
        self._record(arguments)
        return super().run(*arguments, stdin=stdin)

    def _record(self, arguments: tuple[str | bytes, ...]) -> None:
        self._history.append(" ".join(map(os.fsdecode, arguments)).removeprefix("--json "))


class Site:
    """Runs a daemon and the programs in front of it. Clients connect to `port`."""

    def __init__(self, home: Path, stack: ExitStack) -> None:
        self.home, self._stack = home, stack
        self.port, self.http_port, self.nats_port, self.spare_port = free_ports(4)
        self.authority = LocalCA(home / "pki")
        self.chain, self.key = self.authority.server()
        self.url = f"https://127.0.0.1:{self.port}/bus"
        self.history: list[str] = []

    def daemon(self, *flags: str, host: str = "127.0.0.1") -> None:
        binds = ("--http-bind", f"{host}:{self.http_port}", "--nats-bind", f"{HIDDEN}:{self.nats_port}")
        self._stack.enter_context(run_bus_sync(self.home, *binds, *flags))

    @asynccontextmanager
    async def node(self, **options: Any) -> AsyncIterator[Node]:
        """Run the daemon in this process, where a test can slow it down."""
        defaults = replace(node_options(self.home / "data"), http_port=self.http_port, public_url=self.url)
        async with open_node(replace(defaults, **options)) as node:
            yield node

    def user(self, name: str, url: str, **environment: str) -> CliUser:
        user = RecordingUser(self.home / name, url, self.history)
        user.environment |= environment | ({"UNIBUS_CA": str(self.authority.ca)} if url.startswith("https") else {})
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
        self._stack.callback(_stop, process)
        while True:
            assert process.poll() is None, f"{command[0]} exited"
            with socket.socket() as probe:
                if probe.connect_ex(("127.0.0.1", port)) == 0:
                    return
            time.sleep(0.05)

    def socat(self, port: int, target: str) -> None:
        self.serve(port, "socat", f"TCP-LISTEN:{port},bind=127.0.0.1,reuseaddr,fork", f"TCP:{target}")

    def get(self, path: str, **headers: str) -> tuple[int, bytes]:
        """Send an unsigned request to the proxy."""
        tls = ssl.create_default_context(cafile=self.authority.ca)
        with closing(http.client.HTTPSConnection("127.0.0.1", self.port, context=tls)) as stranger:
            stranger.request("GET", path, headers=headers)
            response = stranger.getresponse()
            return response.status, response.read()

    def nginx(self, *, without: str | None = None, read_timeout: int = 60, extra: str = "") -> None:
        """Run the example and `extra`, leaving out the lines that contain `without`."""
        lines = (EXAMPLES / "nginx.conf").read_text().splitlines(keepends=True)
        example = "".join(line for line in lines if without is None or without not in line)
        self.run_nginx(f"proxy_read_timeout {read_timeout}s;\n{extra}\n{example}")

    def run_nginx(self, sites: str) -> None:
        """Run a configuration that has the example's ports and files."""
        sites = (
            sites.replace(":8470", f":{self.http_port}")
            .replace("listen 443", f"listen 127.0.0.1:{self.port}")
            .replace("/etc/ssl/example.org.crt", str(self.chain))
            .replace("/etc/ssl/example.org.key", str(self.key))
        )
        paths = "".join(f"{kind}_temp_path {kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        config = f"daemon off; master_process off; pid pid; events {{}} http {{ access_log off; {paths}\n{sites} }}"
        self.serve(self.port, "nginx", "-p", str(self.home), "-e", "stderr", "-c", "config", config=config)

    def caddy(self, caddyfile: str | None = None) -> None:
        """Run the example, or another configuration with its name, its port and a `servers` option."""
        example = (
            (caddyfile or (EXAMPLES / "Caddyfile").read_text())
            .replace(":8470", f":{self.http_port}")
            .replace("http://example.org {", f"http://127.0.0.1:{self.spare_port} {{\nbind 127.0.0.1")
            .replace("example.org {", f"https://127.0.0.1:{self.port} {{\nbind 127.0.0.1\ntls {self.chain} {self.key}")
        )
        config = example.replace("servers {", "admin off\nauto_https off\nservers {")
        self.serve(self.port, "caddy", "run", "--adapter", "caddyfile", "--config", "config", config=config)
