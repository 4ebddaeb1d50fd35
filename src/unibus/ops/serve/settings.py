"""A whole server's address and its other settings."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from unibus._machine.server_layout import ServerLayout
from unibus._util.addresses import connect_host, host_port, split_host_port, try_parse_base_url, try_parse_ip
from unibus.errors import InvalidInputError

_DNS_NAME = re.compile(r"([a-z0-9][a-z0-9-]*\.)+[a-z][a-z0-9-]*")
_LAN_ADVICE = (
    "on a LAN, set UNIBUS_DOMAIN=nas.local (with this machine's name), or set UNIBUS_PUBLIC_URL=http://localhost:8480 "
    "and connect with ssh -L 8480:localhost:8480. both serve only computers: for phones, use Tailscale's https:// "
    "address or a public domain (see docs/how-to/proxy.md)"
)


@dataclass(frozen=True, slots=True)
class Address:
    """Where people reach the server, and where Caddy listens.

    Attributes:
        origin: The public address, such as `https://home.example.org`.
        domain: The name for which Caddy obtains a certificate, or "" if Caddy serves only plain HTTP.
        host: The IP address on which Caddy serves plain HTTP.
        port: The port on which Caddy serves plain HTTP. With a domain, this port is for health checks.
    """

    origin: str
    domain: str
    host: str
    port: int

    @property
    def local_url(self) -> str:
        """The URL at which programs on this machine reach Caddy over plain HTTP."""
        return f"http://{host_port(connect_host(self.host), self.port)}"

    @property
    def is_behind_proxy(self) -> bool:
        """Whether another program handles TLS."""
        return not self.domain and self.origin.startswith("https:")


@dataclass(frozen=True, slots=True)
class Settings:
    """Everything that decides how the components run.

    Attributes:
        owner: The name of the web interface's profile, or None to let the first run choose the name.
        has_node: Whether the server runs a node. False if the owner's bus runs elsewhere.
        trusted_proxies: The networks whose X-Forwarded-For header is trusted.
        ping_url: The URL that the web interface pings as long as it works, or None.
        environment: The environment variables that the components inherit.
        backups: The directory for the nightly backups.
    """

    address: Address
    layout: ServerLayout
    owner: str | None
    has_node: bool
    trusted_proxies: tuple[str, ...]
    ping_url: str | None
    environment: Mapping[str, str]
    backups: Path


def choose_address(domain: str | None, url: str | None, listen: str | None, layout: ServerLayout) -> Address:
    """Return the address for these options. Raises InvalidInputError if the options are invalid or conflict."""
    if domain and url:
        raise InvalidInputError("use either --domain (UNIBUS_DOMAIN) or --url (UNIBUS_PUBLIC_URL)")
    if domain and listen:
        raise InvalidInputError("--domain uses ports 80 and 443: omit --listen (UNIBUS_LISTEN)")
    if domain:
        name = domain.lower()
        if not _DNS_NAME.fullmatch(name):
            raise InvalidInputError(
                f"invalid --domain {domain!r}: expected a DNS name such as home.example.org. {_LAN_ADVICE}"
            )
        authority = name if layout.ports.https == 443 else host_port(name, layout.ports.https)
        return Address(f"https://{authority}", name, "127.0.0.1", layout.ports.proxy)
    # In a container, listen on all addresses, because the container engine decides where the port is published.
    default_host = "0.0.0.0" if layout.in_container else "127.0.0.1"  # noqa: S104 - see above
    host, port = _parse_listen(listen) if listen else (default_host, layout.ports.proxy)
    origin = _parse_origin(url) if url else f"http://localhost:{port}"
    return Address(origin, "", host, port)


def _parse_listen(text: str) -> tuple[str, int]:
    host, port = split_host_port(text) or ("", 0)
    address = try_parse_ip(host)
    if address is None or not port:
        raise InvalidInputError(f"invalid --listen {text!r}: expected an IP address and a port, as in 127.0.0.1:8480")
    return str(address), port


def _parse_origin(text: str) -> str:
    url = try_parse_base_url(text)
    if url is None or url.path != "/":
        raise InvalidInputError(
            f"invalid --url (UNIBUS_PUBLIC_URL) {text!r}: expected https://NAME or https://NAME:PORT, with no path"
        )
    # Browsers allow neither a secure cookie nor notifications without TLS, except on localhost.
    if url.scheme != "https" and url.host != "localhost":
        raise InvalidInputError(f"invalid --url (UNIBUS_PUBLIC_URL) {text!r}: browsers need HTTPS. {_LAN_ADVICE}")
    return str(url.origin())
