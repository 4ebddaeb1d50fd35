"""Loads, validates and reloads the certificate for cluster routes.

Only this certificate and the shared secret protect the cluster's data, so the route CA must certify nothing else. In
particular, it must not share a key with the client CA.
"""

import os
from collections.abc import Awaitable, Callable
from typing import Self

from structlog.typing import FilteringBoundLogger

from unibus.crypto.certificates import check_route, read_authorities, read_pair, share_trust
from unibus.errors import BrokerUnavailableError, InvalidInputError, StartupError
from unibus.server.broker.tls import BusTls
from unibus.server.daemon.tls.files import RouteTlsFiles, TlsFiles, fill, memory_file, path_of, read_file


class RouteCertificates:
    """A context manager that owns the memory files. `broker` holds the route TLS settings.

    `clock` returns Unix seconds.

    Raises:
        StartupError: On entry, if a file is unreadable or invalid, or the CA is also used for the listeners.
    """

    def __init__(
        self, files: RouteTlsFiles, others: TlsFiles | None, log: FilteringBoundLogger, *, clock: Callable[[], float]
    ) -> None:
        self._files, self._others, self._log, self._clock = files, others, log, clock
        self._pair = self._authorities = -1
        self.trouble = ""
        """Why the last reload failed, or an empty string."""

    def __enter__(self) -> Self:
        pair, authorities = self._read()
        self._pair, self._authorities = memory_file("unibus-route"), memory_file("unibus-route-authorities")
        fill(self._pair, pair)
        fill(self._authorities, authorities)
        self.bus = BusTls(
            pair=path_of(self._pair),
            authorities=path_of(self._authorities),
            own=None,
            descriptors=(self._pair, self._authorities),
        )
        return self

    def __exit__(self, *_: object) -> None:
        os.close(self._pair)
        os.close(self._authorities)

    async def renew(self, renew_bus: Callable[[], Awaitable[None]]) -> None:
        """Reload the files without dropping routes. Failures are logged."""
        try:
            pair, authorities = self._read()
            fill(self._pair, pair)
            fill(self._authorities, authorities)
            await renew_bus()
        except (StartupError, BrokerUnavailableError) as error:
            self.trouble = f"the route certificate was not renewed: {error.message}"
            self._log.error("route certificate not renewed", reason=error.message)
        else:
            self.trouble = ""
            self._log.info("route certificate renewed")

    def _read(self) -> tuple[bytes, bytes]:
        """Return the validated key pair and CAs as PEM."""
        files = self._files
        key = read_file(files.key, "--route-tls-key", private=True)
        chain = read_file(files.chain, "--route-tls-cert")
        found = read_file(files.authorities, "--route-tls-ca")
        try:
            authorities = read_authorities(found)
        except InvalidInputError as error:
            raise StartupError(f"--route-tls-ca {files.authorities}: {error.message}") from error
        try:
            pair = read_pair(chain, key, self._clock())
            check_route(chain, authorities)
        except InvalidInputError as error:
            raise StartupError(f"--route-tls-cert {files.chain}: {error.message}") from error
        self._refuse_shared(authorities)
        return pair.pem, authorities

    def _refuse_shared(self, authorities: bytes) -> None:
        if self._others is None:
            return
        for flag, path in (("--tls-ca", self._others.authorities), ("--tls-cert", self._others.chain)):
            if path is None:
                continue
            try:
                shared = share_trust(authorities, read_file(path, flag))
            except InvalidInputError as error:
                raise StartupError(f"{flag} {path}: {error.message}") from error
            if shared:
                raise StartupError(
                    f"--route-tls-ca {self._files.authorities} shares a CA key with {flag} {path}, so other "
                    "certificates could open routes: create a dedicated CA for routes"
                )
