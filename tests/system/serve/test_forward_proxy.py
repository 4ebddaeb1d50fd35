"""The server's requests in a network whose only way out is a real tinyproxy, and which has its own authority."""

import asyncio
import ssl
from collections.abc import Iterator
from contextlib import ExitStack
from ipaddress import ip_address
from pathlib import Path

import pytest
from aiohttp import web
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from yarl import URL

from tests.stories.helpers import open_browser, redeem
from tests.support.phones import ORIGIN
from tests.support.polling import wait_until
from tests.support.push_service import Subscriber
from tests.support.server import TIMEOUT, Server
from tests.support.site import ANY, HIDDEN, Site
from tests.support.ui import call
from unibus._errors import UnreachableError
from unibus._util.tls import create_server_context
from unibus.apps import outbound
from unibus.apps._web import serve
from unibus.apps.pager.phones.webpush import PushSender, Subscription
from unibus.errors import InvalidInputError
from unibus.ops.systemd.host import probe_domain

pytestmark = pytest.mark.timeout(300)
REFUSED = "the forward proxy responded with 403"


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Site]:
    """Run a proxy that needs a password, and refuses every host except `ANY`."""
    with ExitStack() as stack:
        site = Site(tmp_path, stack)
        (tmp_path / "allowed").write_text(f"^{ANY}$\n")
        config = (
            f"Port {site.port}\nListen 127.0.0.1\nBind {HIDDEN}\nBasicAuth ada secret\n"
            f'Filter "{tmp_path}/allowed"\nFilterDefaultDeny Yes\nLogFile "{tmp_path}/proxy.log"\n'
        )
        site.serve(site.port, "tinyproxy", "-d", "-c", "config", config=config)
        monkeypatch.setenv("https_proxy", proxy_url(site))
        monkeypatch.setenv("no_proxy", "")
        yield site


def proxy_url(site: Site) -> str:
    return f"http://ada:secret@127.0.0.1:{site.port}"


def read_log(site: Site) -> str:
    return (site.home / "proxy.log").read_text()


def hidden_tls(site: Site) -> ssl.SSLContext:
    return create_server_context(*site.authority.server("hidden", host=x509.IPAddress(ip_address(ANY))))


async def push(endpoint: str) -> None:
    sender = PushSender(ec.generate_private_key(ec.SECP256R1()), ORIGIN, trusted=[])
    async with sender.running():
        await sender.send(Subscription.model_validate(Subscriber(endpoint).to_json()), b"text", priority=3)


async def test_pushes_pings_and_invites_arrive(site: Site) -> None:
    arrived = {path: asyncio.Event() for path in ("/push", "/ping", "/api/host")}

    async def accept(request: web.Request) -> web.Response:
        arrived[request.path].set()
        return web.Response(status=201)

    internet = web.Application()
    internet.router.add_route("*", "/{path:.*}", accept)
    origin = f"https://{ANY}:{site.http_port}"
    server = Server(site.home / "server")
    server.create_bus()
    server.shell.environment |= {
        "HTTPS_PROXY": proxy_url(site),
        "HTTP_PROXY": proxy_url(site),
        "SSL_CERT_FILE": str(site.authority.ca),
    }
    async with (
        serve(internet, HIDDEN, site.http_port, tls=hidden_tls(site)),
        open_browser(server.ports.interface) as phone,
    ):
        with server.running(
            "--url", ORIGIN, "--ping-url", f"{origin}/ping", UNIBUS_UI_FLAGS=f"--push-service={origin}"
        ):
            await asyncio.to_thread(server.wait_healthy, "node", "gateway", "interface")
            [pairing] = server.shell.run_json("ui", "pair", "phone")
            await redeem(phone, "pair", {"X-Pairing-Code": pairing["code"]})
            await call(phone, "subscribe", **Subscriber(f"{origin}/push").to_json())
            await asyncio.to_thread(server.shell.run, "user", "invite", "--handle=gran", f"--via={origin}", "--yes")
            for event in arrived.values():
                await asyncio.wait_for(event.wait(), TIMEOUT)


def test_domain_checks_and_acme_use_the_proxy(site: Site) -> None:
    server = Server(site.home / "server")
    with server.running("--domain=home.example.org", HTTPS_PROXY=proxy_url(site), HTTP_PROXY=proxy_url(site)):
        wait_until(lambda: "CONNECT acme" in read_log(site), lambda: server.log)
        wait_until(lambda: "GET http://home.example.org" in read_log(site), lambda: server.log)
    assert "ada:secret" not in server.log
    assert probe_domain("home.example.org") == REFUSED


@pytest.mark.parametrize(
    "host",
    ["fcm.googleapis.com", "web.push.apple.com", "updates.push.services.mozilla.com", "wns2-par02p.notify.windows.com"],
)
@pytest.mark.usefixtures("site")
async def test_push_to_a_vendor_uses_the_proxy(host: str) -> None:
    with pytest.raises(UnreachableError, match=REFUSED):
        await push(f"https://{host}/push")


@pytest.mark.parametrize("host", [ANY, "10.0.0.1", "[fd00::1]", "web.push.apple.com.localhost"])
async def test_browser_cannot_reach_other_hosts_through_the_proxy(site: Site, host: str) -> None:
    with pytest.raises((InvalidInputError, UnreachableError), match=r"is not allowed|DNS lookup"):
        await push(f"https://{host}/push")
    assert ":443" not in read_log(site)


async def test_failures_name_their_cause_and_no_secret(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    causes = {
        proxy_url(site): "the certificate is not valid: unable to get local issuer",
        f"http://eve:secret@127.0.0.1:{site.port}": "the forward proxy responded with 40",
        f"http://ada:secret@127.0.0.1:{site.spare_port}": "the forward proxy cannot be reached: connection refused",
        "socks5://ada:secret@127.0.0.1": "HTTPS_PROXY must have the form",
    }
    async with serve(web.Application(), HIDDEN, site.http_port, tls=hidden_tls(site)):
        for proxy, cause in causes.items():
            monkeypatch.setenv("https_proxy", proxy)
            with pytest.raises(UnreachableError, match=cause) as raised:
                async with outbound.request("GET", URL(f"https://{ANY}:{site.http_port}/secret"), timeout=TIMEOUT):
                    pass
            assert "secret" not in raised.value.message
