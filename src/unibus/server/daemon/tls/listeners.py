"""Loads, validates and reloads the certificate of the HTTP and NATS listeners.

Both listeners read the certificate and its key from a memory file (memfd_create(2)) that is written only after
validation. A half-renewed pair is therefore never used, and the key is not copied to disk. If a new pair is invalid,
the old one stays in use.
"""

import asyncio
import os
import ssl
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Self

from cryptography import x509
from structlog.typing import FilteringBoundLogger

from unibus._errors import BrokerUnavailableError, StartupError
from unibus._util.addresses import connect_host
from unibus._util.tls import create_server_context, switch_context
from unibus.crypto.certificates import create_self_signed, find_issuer_expiry, list_ca_expiries, load_ca_bundle
from unibus.errors import InvalidInputError
from unibus.model.api.health import HealthReason, TlsStatus
from unibus.server.broker.settings.tls import BrokerTls
from unibus.server.daemon.tls.files import (
    TlsFiles,
    create_memory_file,
    descriptor_path,
    overwrite,
    read_certified_key,
    read_file,
)

PROBE_TIMEOUT = 10.0


class ListenerCertificates:
    """A context manager that owns the memory files. `http` and `broker` are the TLS settings of each listener.

    `clock` returns Unix seconds.

    Raises:
        StartupError: On entry, if a file is unreadable or invalid.
    """

    def __init__(
        self,
        files: TlsFiles,
        log: FilteringBoundLogger,
        *,
        clock: Callable[[], float],
        random: Callable[[int], bytes],
    ) -> None:
        self._files = files
        self._log = log
        self._clock = clock
        self._random = random
        self._pair_fd = self._ca_fd = self._client_pair_fd = -1
        self._probe_result: tuple[str, int] | None = None
        self._reload_error = ""
        self.ca_expiry: float | None = None
        """When a CA in the loaded chain expires, in Unix seconds."""
        self._client_ca_expiries: list[float] = []

    def __enter__(self) -> Self:
        try:
            self._open()
        except BaseException:
            self._close()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self._close()

    async def probe(self, host: str, port: int) -> None:
        """Connect to the HTTP listener and record the certificate that it actually serves.

        Raises:
            StartupError: The handshake failed.
        """
        try:
            async with asyncio.timeout(PROBE_TIMEOUT):
                _, writer = await asyncio.open_connection(
                    connect_host(host), port, ssl=self.broker.context(), server_hostname=""
                )
        except (OSError, TimeoutError) as error:
            raise StartupError(f"TLS self-check of the HTTP listener failed: {error}") from error
        ssl_object: ssl.SSLObject = writer.get_extra_info("ssl_object")
        certificate = x509.load_der_x509_certificate(ssl_object.getpeercert(binary_form=True) or b"")
        self._probe_result = (ssl_object.version() or "", int(certificate.not_valid_after_utc.timestamp()))
        writer.transport.abort()

    async def renew(self, host: str, port: int, reload_broker: Callable[[], Awaitable[None]]) -> None:
        """Reload the files for both listeners without dropping connections. Failures are logged."""
        try:
            self._load_pair()
            switch_context(self.http, self._create_context())
            await self.probe(host, port)
            await reload_broker()
        except (StartupError, BrokerUnavailableError) as error:
            self._reload_error = f"the certificate was not renewed: {error.message}"
            self._log.error("certificate not renewed", reason=error.message)
        else:
            self._reload_error = ""
            self._log.info("certificate renewed", expires=self._probe_result and self._probe_result[1])

    def status(self) -> TlsStatus:
        """Return the negotiated TLS version, the expiry time and any reload error."""
        version, expires = self._probe_result or (None, None)
        reasons = [HealthReason(self._reload_error, "certificate")] if self._reload_error else []
        return TlsStatus(version=version, not_after=expires, reasons=reasons)

    def find_client_ca_expiry(self) -> float | None:
        """Return the Unix time at which the next client CA expires, or at which the last one did.

        Clients may use any CA of the bundle. An expired CA beside a valid one is taken for the remains of a rotation.
        """
        now = self._clock()
        upcoming = [expiry for expiry in self._client_ca_expiries if expiry > now]
        return min(upcoming) if upcoming else max(self._client_ca_expiries, default=None)

    def _open(self) -> None:
        self._pair_fd = create_memory_file("unibus-server-cert")
        self._load_pair()
        mutual_tls = self._files.ca is not None
        if self._files.ca is not None:
            self._require_client_certificates(self._files.ca)
        self.http = self._create_context()
        self.broker = BrokerTls(
            cert_and_key=descriptor_path(self._pair_fd),
            client_ca=descriptor_path(self._ca_fd) if mutual_tls else None,
            client_cert=descriptor_path(self._client_pair_fd) if mutual_tls else None,
            descriptors=(self._pair_fd, self._ca_fd) if mutual_tls else (self._pair_fd,),
        )

    def _require_client_certificates(self, path: Path) -> None:
        """Load the client CAs, plus a self-signed certificate for the daemon's connections to itself."""
        client_pair = create_self_signed("unibus", self._random(32), self._clock())
        try:
            ca_pem = load_ca_bundle(read_file(path, "--tls-client-ca"))
            self._client_ca_expiries = list_ca_expiries(ca_pem)
        except InvalidInputError as error:
            raise StartupError(f"--tls-client-ca {path}: {error.message}") from error
        self._client_pair_fd = create_memory_file("unibus-client-cert")
        self._ca_fd = create_memory_file("unibus-ca")
        overwrite(self._client_pair_fd, client_pair.pem)
        overwrite(self._ca_fd, ca_pem + client_pair.leaf)

    def _create_context(self) -> ssl.SSLContext:
        context = create_server_context(descriptor_path(self._pair_fd))
        if self._files.ca is not None:
            context.verify_mode = ssl.CERT_REQUIRED
            context.load_verify_locations(descriptor_path(self._ca_fd))
        return context

    def _load_pair(self) -> None:
        files = self._files
        pair = read_certified_key(files.chain, files.key, self._clock())
        scratch_fd = create_memory_file("unibus-scratch")
        try:
            overwrite(scratch_fd, pair.pem)
            ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(descriptor_path(scratch_fd))
        except ssl.SSLError as error:
            raise StartupError(f"--tls-cert {files.chain} cannot be used: {error.reason or error}") from error
        finally:
            os.close(scratch_fd)
        overwrite(self._pair_fd, pair.pem)
        self.ca_expiry = find_issuer_expiry(pair.pem)

    def _close(self) -> None:
        for descriptor in (self._pair_fd, self._ca_fd, self._client_pair_fd):
            if descriptor != -1:
                os.close(descriptor)
        self._pair_fd = self._ca_fd = self._client_pair_fd = -1
