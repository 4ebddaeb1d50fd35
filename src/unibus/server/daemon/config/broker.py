"""The options about NATS, checked: our own nats-server or somebody else's, and its limits.

An option for our own server is refused, and not ignored, if somebody else's is used.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

from unibus.crypto.nkeys import decode_public
from unibus.errors import InvalidInputError, StartupError
from unibus.model.addresses import is_loopback
from unibus.model.sizes import parse_size
from unibus.server.daemon.config.flags import DEFAULT_NATS_CONNECTIONS, EmbeddedNatsFlags, Flags, changed_flags

LEAST_STORE = 64 << 20
_PORT = 4222


@dataclass(frozen=True, slots=True)
class NatsUrl:
    """The address of somebody else's nats-server; `secure` means TLS, with the authorities in `ca` or the system's."""

    host: str
    port: int
    secure: bool
    ca: Path | None

    @property
    def local(self) -> bool:
        """Whether it is on this machine, so that what is sent there passes no wire."""
        return is_loopback(self.host)


@dataclass(frozen=True, slots=True)
class NatsLimits:
    """Limits of our own server: number of `connections`, and bytes of messages (`store`), None for most of the disk."""

    connections: int = DEFAULT_NATS_CONNECTIONS
    store: int | None = None


def parse_url(text: str, ca: Path | None) -> NatsUrl:
    """The place in `--nats-url`. Raises StartupError."""
    try:
        url = urlsplit(text)
        port = url.port
    except ValueError:
        raise StartupError("--nats-url takes tls://HOST:PORT, or nats:// on this machine") from None
    if url.scheme not in {"nats", "tls"} or not url.hostname or url.path.strip("/") or url.query or url.fragment:
        raise StartupError("--nats-url takes tls://HOST:PORT, or nats:// on this machine")
    if url.username is not None or url.password is not None:
        raise StartupError("--nats-url takes no user and no password: the daemon has keys, see unibus nats-config")
    place = NatsUrl(url.hostname, port or _PORT, url.scheme == "tls", ca)
    if not place.secure and not place.local:
        raise StartupError(f"--nats-url to another host needs tls: write tls://{place.host}:{place.port}")
    if ca is not None and not place.secure:
        raise StartupError("--nats-ca is for tls:// in --nats-url")
    return place


def external_server(flags: Flags) -> NatsUrl | None:
    """Return the external server's address, or None if the daemon runs its own. Raises StartupError."""
    if flags.nats_url is None:
        if flags.nats_ca is not None:
            raise StartupError("--nats-ca is for --nats-url")
        return None
    if conflicts := changed_flags(flags, EmbeddedNatsFlags):
        raise StartupError(f"{conflicts[0]} is for a nats-server of the daemon's own: leave it or --nats-url out")
    return parse_url(flags.nats_url, flags.nats_ca)


def nats_limits(connections: int, store: str | None) -> NatsLimits:
    """The limits behind the flags. Raises StartupError."""
    if store is None:
        return NatsLimits(connections)
    try:
        size = parse_size(store)
    except InvalidInputError as error:
        raise StartupError(f"--nats-max-store: {error.message}") from error
    if size < LEAST_STORE:
        raise StartupError(f"--nats-max-store takes at least {LEAST_STORE >> 20}M")
    return NatsLimits(connections, size)


def operators(keys: Sequence[str]) -> tuple[str, ...]:
    """The public nkeys in `--nats-operator`, each once. Raises StartupError, which never repeats a seed."""
    for key in keys:
        try:
            decode_public(key)
        except InvalidInputError as error:
            raise StartupError(f"--nats-operator takes a public user nkey (U…): {error.message}") from error
    return tuple(dict.fromkeys(keys))
