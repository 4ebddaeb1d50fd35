"""A node's certificate for clients: read, checked, kept in memory, and replaced while HTTP and NATS serve.

Both use a memory file (memfd_create(2)) that the daemon fills after the check. So a pair that is only half renewed on
disk is never used, and the key is not copied to another disk. Must never use an unchecked pair, nor stop using the old
one because a new one is invalid.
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
    """Holds the memory files while entered; `http` and `bus` are what the planes are given.

    `clock` is in Unix seconds. Raises StartupError when entered with files that no client would, or should, take.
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
        """Note what the control plane really serves, by a handshake with it. Raises StartupError if it does not."""
        try:
            async with asyncio.timeout(LOOK_WITHIN):
                _, writer = await asyncio.open_connection(
                    reached_at(host), port, ssl=self.bus.context(), server_hostname=""
                )
        except (OSError, TimeoutError) as error:
            raise StartupError(f"the control plane does not show its certificate: {error}") from error
        shown: ssl.SSLObject = writer.get_extra_info("ssl_object")
        certificate = x509.load_der_x509_certificate(shown.getpeercert(binary_form=True) or b"")
        self._shown = (shown.version() or "", int(certificate.not_valid_after_utc.timestamp()))
        writer.transport.abort()

    async def renew(self, host: str, port: int, renew_bus: Callable[[], Awaitable[None]]) -> None:
        """Take up what is in the files now on both planes; connections stay. What is wrong is logged, and kept out."""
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
        """What `/healthz` is told: the protocol that was negotiated, the end of validity in Unix seconds, `reasons`."""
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
        """Clients then need one. The daemon, which is its own client, has one that is trusted by itself only."""
        own = own_pair("unibus", self._random(32), self._clock())
        try:
            authorities = read_authorities(read_file(path, "--tls-ca"))
        except InvalidInputError as error:
            raise StartupError(f"--tls-ca {path}: {error.message}") from error
        self._own, self._authorities = memory_file("unibus-own"), memory_file("unibus-authorities")
        fill(self._own, own.pem)
        fill(self._authorities, authorities + own.leaf)

    def _context(self) -> ssl.SSLContext:
        """What serves the control plane with the pair, and asks for certificates if those are wanted."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        context.set_alpn_protocols(["http/1.1"])
        context.load_cert_chain(path_of(self._pair))
        if self._files.authorities is not None:
            context.verify_mode = ssl.CERT_REQUIRED
            context.load_verify_locations(path_of(self._authorities))
        return context

    def _serve_from(self, context: ssl.SSLContext) -> None:
        """Have whoever comes to `http` served by `context`.

        A pair that is loaded into `http` itself would stand beside the one before, if its key is of another kind (RSA,
        ECDSA): clients would go on being shown the old one until it ends.
        """

        def hand_on(connection: ssl.SSLObject, _host: str | None, _context: ssl.SSLContext) -> None:
            connection.context = context

        self.http.sni_callback = hand_on  # asked also about those who name no host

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
