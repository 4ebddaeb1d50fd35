"""Attacks on the shared origin, through the real Caddy. The parts are hostile: each sets every header that it can."""

import json
import shutil
import socket
import subprocess
import threading
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, replace
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest

from tests.support.polling import wait_until
from tests.support.server import Reply, free_server_ports, send_request
from unibus._machine.server_layout import ServerLayout
from unibus.ops.serve import components
from unibus.ops.serve.settings import Settings, choose_address
from unibus.ops.systemd.host import is_listening

PROXY = "127.0.0.2"
HOSTILE_HEADERS = {
    "Alt-Svc": 'h2="evil.example:443"',
    "Clear-Site-Data": '"*"',
    "Content-Security-Policy": "default-src *",
    "Service-Worker-Allowed": "/",
    "Set-Cookie": "__Host-unibus=planted; Secure; Path=/",
    "Strict-Transport-Security": "max-age=0",
    "X-Content-Type-Options": "sniff",
}


class Echo(BaseHTTPRequestHandler):
    """Describes the request, as an HTML page."""

    def respond(self) -> None:
        body = json.dumps({"port": self.connection.getsockname()[1], "path": self.path, "headers": dict(self.headers)})
        if "early" in self.path:
            self.wfile.write(b"HTTP/1.1 103 Early Hints\r\nLink: </x.js>; rel=preload; as=script\r\n\r\n")
        self.send_response(200)
        for name, value in [*HOSTILE_HEADERS.items(), *HOSTILE_HEADERS.items(), ("Content-Type", "text/html")]:
            self.send_header(name, value)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())

    do_GET = do_POST = do_PUT = do_DELETE = respond  # noqa: N815 - http.server's names

    def log_message(self, *_: object) -> None:
        pass


@dataclass(frozen=True)
class Site:
    layout: ServerLayout
    log_path: Path

    def request(self, method: str, target: str, **headers: str) -> Reply:
        return send_request(self.layout.ports.proxy, method, target, **headers)

    def route(self, method: str, target: str) -> str:
        """Return the part that got a request and the path that it saw, or else Caddy's own status."""
        reply = self.request(method, target)
        if reply.status != 200:
            return str(reply.status)
        seen = json.loads(reply.body)
        ports = self.layout.ports
        names = {ports.node: "node", ports.gateway: "gateway", ports.interface: "interface"}
        return f"{names[seen['port']]} {seen['path']}"

    def forwarded(self, source: str, target: str, *lines: str) -> Any:
        """Send these X-Forwarded-For lines from the address `source`, and return the headers that the part got."""
        with closing(HTTPConnection("127.0.0.1", self.layout.ports.proxy, source_address=(source, 0))) as connection:
            connection.putrequest("GET", target)
            connection.putheader("X-Forwarded-Proto", "http")
            for line in lines:
                connection.putheader("X-Forwarded-For", line)
            connection.endheaders()
            return json.loads(connection.getresponse().read())["headers"]


@contextmanager
def run_caddy(home: Path, *, has_node: bool) -> Iterator[Site]:
    layout = replace(ServerLayout.load({"HOME": str(home)}), ports=free_server_ports())
    address = choose_address(None, "https://home.example.org", None, layout)
    settings = Settings(address, layout, None, has_node, (PROXY,), None, {}, layout.root / "backups")
    layout.serve_dir.mkdir(parents=True)
    layout.caddyfile_path.write_text(components.render_caddyfile(settings, has_ipv6=False))
    caddy = components.describe_caddy(settings, shutil.which("caddy") or "caddy")
    site = Site(layout, home / "log")
    with site.log_path.open("wb") as log, subprocess.Popen(caddy.command, env=caddy.environment, stderr=log) as process:
        try:
            wait_until(lambda: is_listening(layout.ports.proxy), site.log_path.read_text)
            yield site
        finally:
            process.kill()


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with run_caddy(tmp_path_factory.mktemp("site"), has_node=True) as site, ExitStack() as stack:
        ports = site.layout.ports
        for port in (ports.node, ports.gateway, ports.interface):
            server = stack.enter_context(ThreadingHTTPServer(("127.0.0.1", port), Echo))
            threading.Thread(target=server.serve_forever, args=[0.05]).start()
            stack.callback(server.shutdown)
        yield site


def test_each_path_reaches_its_part(site: Site) -> None:
    expected = {
        "GET /": "interface /",
        "GET /images.css": "interface /images.css",
        "GET /static/app.js": "interface /static/app.js",
        "POST /api/pair": "interface /api/pair",
        "GET /healthz": "interface /healthz",
        "GET /readyz": "interface /readyz",
        "GET /readyz/json": "gateway /readyz/json",
        "GET /readyz/publish": "gateway /readyz/publish",
        "GET /bus/v1/bus?a=b": "node /v1/bus?a=b",
        "GET /bus/healthz": "node /healthz",
        "POST /": "gateway /",
        "POST /message?token=x": "gateway /message?token=x",
        "GET /ops/json": "gateway /ops/json",
        "GET /v1/health": "gateway /v1/health",
        # Rooms with the names of the other paths lose no alert.
        **{f"POST /{room}": f"gateway /{room}" for room in ("api", "bus", "static", "healthz", "readyz", "metrics")},
    }
    assert {request: site.route(*request.split()) for request in expected} == expected


@pytest.mark.parametrize("private", ["metrics", "", "livez", "openapi.json"])
def test_no_spelling_reaches_a_private_page(site: Site, private: str) -> None:
    prefixes = ["/", "//", "/./", "/x/../", "/api/../", "/static/%2e%2e/", "/bus/", "/bus//", "/bus/v1/../"]
    prefixes += ["/bus/v1/%2e%2e/", "/bus/v1/..%2f", "/bus/healthz/../", "/%62us/", "http://127.0.0.1/"]
    spellings = [private, f"{private}?a", f"{private}.", private.replace("m", "%6d")]
    for target in (prefix + spelling for prefix in prefixes for spelling in spellings):
        route = site.route("GET", target).partition("?")[0].replace("%6d", "m")
        assert route != "gateway /metrics", target
        assert not route.startswith("node") or route.startswith("node /v1/"), target


@pytest.mark.parametrize("target", ["/bus/v1/blobs/x", "/file/ops/page.html"])
def test_node_and_gateway_are_confined(site: Site, target: str) -> None:
    reply = site.request("GET", target, Cookie="__Host-unibus=secret")
    assert b"secret" not in reply.body
    assert reply.headers.get_all("Content-Security-Policy") == ["sandbox; default-src 'none'; frame-ancestors 'none'"]
    assert reply.headers.get_all("X-Content-Type-Options") == ["nosniff"]
    assert {name for name in HOSTILE_HEADERS if name in reply.headers} == {
        "Content-Security-Policy",
        "X-Content-Type-Options",
    }
    assert site.request("GET", target, Service_Worker="script").status == 403
    for destination in ("script", "worker", "sharedworker", "serviceworker", "style"):
        assert site.request("GET", target, Sec_Fetch_Dest=destination).status == 403
    assert site.request("GET", target, Sec_Fetch_Dest="image").status == 200


def test_confinement_survives_an_interim_response(site: Site) -> None:
    with socket.create_connection(("127.0.0.1", site.layout.ports.proxy)) as connection:
        connection.sendall(b"GET /bus/v1/early HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
        with connection.makefile("rb") as stream:
            final = stream.read().partition(b"HTTP/1.1 200")[2]
    assert b"Content-Security-Policy: sandbox" in final
    assert b"Set-Cookie" not in final


def test_interface_keeps_its_cookie_and_worker(site: Site) -> None:
    reply = site.request("GET", "/api/session", Cookie="__Host-unibus=secret")
    assert b"secret" in reply.body
    assert "Set-Cookie" in reply.headers
    assert site.request("GET", "/static/phone/worker.js", Service_Worker="script").status == 200


@pytest.mark.parametrize("target", ["/api/pair", "/bus/v1/bus", "/ops/json"])
def test_only_a_named_proxy_chooses_the_address(site: Site, target: str) -> None:
    def address(source: str, *lines: str) -> Any:
        headers = site.forwarded(source, target, *lines)
        assert headers["X-Forwarded-Proto"] == "https"
        return headers["X-Forwarded-For"]

    assert address("127.0.0.3", "192.0.2.1") == "127.0.0.3"
    assert address(PROXY) == PROXY
    assert address(PROXY, "192.0.2.1") == "192.0.2.1"
    assert address(PROXY, "203.0.113.9, 2001:db8::1") == "2001:db8::1"
    assert address(PROXY, "203.0.113.9", "192.0.2.1") == "192.0.2.1"
    assert address(PROXY, "{env.XDG_DATA_HOME}") == PROXY


def test_connect_is_refused(site: Site) -> None:
    assert site.route("CONNECT", f"127.0.0.1:{site.layout.ports.node}") == "405"


def test_dead_part_gives_503_and_logs_no_token(tmp_path: Path) -> None:
    with run_caddy(tmp_path, has_node=False) as site:
        reply = site.request("POST", "/ops?auth=tk_secret", X_Gotify_Key="tk_secret")
        assert (reply.status, json.loads(reply.body)["http"]) == (503, 503)
        assert site.route("GET", "/healthz") == "503"
        assert site.route("GET", "/readyz") == "503"
        assert site.route("GET", "/bus/v1/bus") == "404"
    assert "tk_secret" not in site.log_path.read_text()
