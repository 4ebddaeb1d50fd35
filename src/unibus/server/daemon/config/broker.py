"""Validates the NATS flags, for an embedded or an external nats-server.

With an external nats-server, flags for the embedded one are rejected rather than ignored.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

from unibus._errors import StartupError
from unibus._util.addresses import host_port, is_loopback, try_split_nats_url
from unibus.crypto.nkeys import decode_public
from unibus.errors import InvalidInputError
from unibus.model.sizes import parse_size
from unibus.server.broker.settings.options import BLOB_PERCENT
from unibus.server.daemon.config.flags import DEFAULT_NATS_CONNECTIONS, EmbeddedNatsFlags, Flags, changed_flags

MIN_STORE_BYTES = 64 << 20
_DEFAULT_PORT = 4222


@dataclass(frozen=True, slots=True)
class NatsUrl:
    """An external nats-server's address. If `secure`, it uses TLS with the CAs in `ca` or the system's."""

    host: str
    port: int
    secure: bool
    ca: Path | None

    @property
    def is_local(self) -> bool:
        """Whether the host is a loopback address."""
        return is_loopback(self.host)

    def __str__(self) -> str:
        return f"{'tls' if self.secure else 'nats'}://{host_port(self.host, self.port)}"


@dataclass(frozen=True, slots=True)
class NatsLimits:
    """Limits of the embedded nats-server. `store` is in bytes; None allows most of the disk."""

    connections: int = DEFAULT_NATS_CONNECTIONS
    store: int | None = None
    blob_percent: int = BLOB_PERCENT


def parse_url(text: str, ca: Path | None) -> NatsUrl:
    """Parse `--nats-url`.

    Raises:
        StartupError: The URL is invalid, contains credentials, or lacks TLS where it is required.
    """
    url = try_split_nats_url(text, {"nats", "tls"})
    if url is None or url.hostname is None:
        raise StartupError("--nats-url must be tls://HOST:PORT, or nats://HOST:PORT on loopback")
    if url.username is not None or url.password is not None:
        raise StartupError("--nats-url must not contain credentials: the daemon uses keys, see `unibus nats-config -h`")
    address = NatsUrl(url.hostname, url.port or _DEFAULT_PORT, secure=url.scheme == "tls", ca=ca)
    if not address.secure and not address.is_local:
        raise StartupError(f"a remote --nats-url requires TLS: use tls://{address.host}:{address.port}")
    if ca is not None and not address.secure:
        raise StartupError("--nats-ca requires tls:// in --nats-url")
    return address


def parse_migration_url(text: str, ca: Path | None) -> NatsUrl:
    """Parse the `--nats-url` of a migration. A remote nats-server always gets TLS, verified against an explicit CA.

    Raises:
        StartupError: The URL is invalid, or nats-server is remote and there is no `ca`.
    """
    address = parse_url(re.sub(r"(?i)^nats://", "tls://", text), ca)
    if address.is_local:
        return address if urlsplit(text).scheme == "tls" else parse_url(text, None)
    if ca is None:
        raise StartupError(
            f"--ca is required for {address.host}, because it receives the handles, roles and keys of all users"
        )
    return address


def resolve_external_nats(flags: Flags) -> NatsUrl | None:
    """Return the external nats-server's address, or None if the daemon runs its own.

    Raises:
        StartupError: The flags are invalid or conflict.
    """
    if flags.nats_url is None:
        if flags.nats_ca is not None:
            raise StartupError("--nats-ca requires --nats-url")
        return None
    if conflicts := changed_flags(flags, EmbeddedNatsFlags):
        raise StartupError(f"{conflicts[0]} applies only to the embedded nats-server: remove it or --nats-url")
    return parse_url(flags.nats_url, flags.nats_ca)


def parse_limits(connections: int, store: str | None, blob_percent: int = BLOB_PERCENT) -> NatsLimits:
    """Parse the embedded nats-server's limits.

    Raises:
        StartupError: `--nats-max-store` is invalid or too small.
    """
    if store is None:
        return NatsLimits(connections, None, blob_percent)
    try:
        size = parse_size(store)
    except InvalidInputError as error:
        raise StartupError(f"--nats-max-store: {error.message}") from error
    if size < MIN_STORE_BYTES:
        raise StartupError(f"--nats-max-store must be at least {MIN_STORE_BYTES >> 20}M")
    return NatsLimits(connections, size, blob_percent)


def parse_operators(keys: Sequence[str]) -> tuple[str, ...]:
    """Validate and deduplicate the `--nats-operator` keys.

    Raises:
        StartupError: A key is invalid. The message omits it, since it might be a seed.
    """
    for key in keys:
        try:
            decode_public(key)
        except InvalidInputError as error:
            raise StartupError(f"--nats-operator must be a public user nkey (U…): {error.message}") from error
    return tuple(dict.fromkeys(keys))
