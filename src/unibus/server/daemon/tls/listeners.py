"""Loads, validates and reloads the certificate of the HTTP and NATS listeners.

Both read it from a memory file (memfd_create(2)) that is written only after validation. A half-renewed pair is
therefore never used, and the key is not copied to disk. If a new pair is invalid, the old one stays in use.
"""

import asyncio
import os
import ssl
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Self

from cryptography import x509
from structlog.typing import FilteringBoundLogger

from unibus.crypto.certificates import own_pair, read_authorities, read_pair
from unibus.errors import BrokerUnavailableError, InvalidInputError, StartupError
from unibus.model.addresses import reached_at
from unibus.model.health import TlsStatus
from unibus.server.broker.tls import BusTls
from unibus.server.daemon.tls.files import TlsFiles, fill, memory_file, path_of, read_file

LOOK_WITHIN = 10.0


class Certificates:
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
        self._files, self._log, self._clock, self._random = files, log, clock, random
        self._pair = self._authorities = self._own = -1
        self._shown: tuple[str, int] | None = None
        self._trouble = ""

    def __enter__(self) -> Self:
        try:
            self._open()
        except BaseException:
            self._close()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self._close()

    async def look(self, host: str, port: int) -> None:
        """Connect to the HTTP listener and record the certificate that it actually serves.

        Raises:
            StartupError: The handshake failed.
        """
        try:
            async with asyncio.timeout(LOOK_WITHIN):
                _, writer = await asyncio.open_connection(
                    reached_at(host), port, ssl=self.bus.context(), server_hostname=""
                )
        except (OSError, TimeoutError) as error:
            raise StartupError(f"TLS self-check of the HTTP listener failed: {error}") from error
        shown: ssl.SSLObject = writer.get_extra_info("ssl_object")
        certificate = x509.load_der_x509_certificate(shown.getpeercert(binary_form=True) or b"")
        self._shown = (shown.version() or "", int(certificate.not_valid_after_utc.timestamp()))
        writer.transport.abort()

    async def renew(self, host: str, port: int, renew_bus: Callable[[], Awaitable[None]]) -> None:
        """Reload the files for both listeners without dropping connections. Failures are logged."""
        try:
            self._fill()
            self._serve_from(self._context())
            await self.look(host, port)
            await renew_bus()
        except (StartupError, BrokerUnavailableError) as error:
            self._trouble = f"the certificate was not renewed: {error.message}"
            self._log.error("certificate not renewed", reason=error.message)
        else:
            self._trouble = ""
            self._log.info("certificate renewed", expires=self._shown and self._shown[1])

    def status(self) -> TlsStatus:
        """Return the negotiated TLS version, the expiry time and any reload error."""
        version, expires = self._shown or (None, None)
        return TlsStatus(version=version, not_after=expires, reasons=[self._trouble] if self._trouble else [])

    def _open(self) -> None:
        self._pair = memory_file("unibus-pair")
        self._fill()
        wanted = self._files.authorities is not None
        if self._files.authorities is not None:
            self._ask_for_certificates(self._files.authorities)
        self.http = self._context()
        self.bus = BusTls(
            pair=path_of(self._pair),
            authorities=path_of(self._authorities) if wanted else None,
            own=path_of(self._own) if wanted else None,
            descriptors=(self._pair, self._authorities) if wanted else (self._pair,),
        )

    def _ask_for_certificates(self, path: Path) -> None:
        """Load the client CAs, plus a self-signed certificate for the daemon's connections to itself."""
        own = own_pair("unibus", self._random(32), self._clock())
        try:
            authorities = read_authorities(read_file(path, "--tls-ca"))
        except InvalidInputError as error:
            raise StartupError(f"--tls-ca {path}: {error.message}") from error
        self._own, self._authorities = memory_file("unibus-own"), memory_file("unibus-authorities")
        fill(self._own, own.pem)
        fill(self._authorities, authorities + own.leaf)

    def _context(self) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        context.set_alpn_protocols(["http/1.1"])
        context.load_cert_chain(path_of(self._pair))
        if self._files.authorities is not None:
            context.verify_mode = ssl.CERT_REQUIRED
            context.load_verify_locations(path_of(self._authorities))
        return context

    def _serve_from(self, context: ssl.SSLContext) -> None:
        """Serve new HTTP connections with `context`.

        Loading the new pair into `http` is not enough: if the key type changed (RSA, ECDSA), OpenSSL keeps both pairs
        and may go on serving the old one.
        """

        def hand_on(connection: ssl.SSLObject, _host: str | None, _context: ssl.SSLContext) -> None:
            connection.context = context

        self.http.sni_callback = hand_on  # also called for clients that send no SNI

    def _fill(self) -> None:
        files = self._files
        key = read_file(files.key, "--tls-key", private=True)
        try:
            pair = read_pair(read_file(files.chain, "--tls-cert"), key, self._clock())
        except InvalidInputError as error:
            raise StartupError(f"--tls-cert {files.chain} with --tls-key {files.key}: {error.message}") from error
        trial = memory_file("unibus-trial")
        try:
            fill(trial, pair.pem)
            ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(path_of(trial))
        except ssl.SSLError as error:
            raise StartupError(f"--tls-cert {files.chain} cannot be used: {error.reason or error}") from error
        finally:
            os.close(trial)
        fill(self._pair, pair.pem)

    def _close(self) -> None:
        for descriptor in (self._pair, self._authorities, self._own):
            if descriptor != -1:
                os.close(descriptor)
        self._pair = self._authorities = self._own = -1
