"""Loads, validates and reloads the certificate for cluster routes.

Only this certificate and the shared secret protect the cluster's data, so the route CA must certify nothing else. In
particular, it must not share a key with the client CA.
"""

import os
from collections.abc import Awaitable, Callable
from typing import Self

from structlog.typing import FilteringBoundLogger

from unibus._errors import BrokerUnavailableError, StartupError
from unibus.crypto.certificates import (
    check_route_certificate,
    find_issuer_expiry,
    load_ca_bundle,
    load_certified_key,
    share_trust,
)
from unibus.errors import InvalidInputError
from unibus.server.broker.settings.tls import BrokerTls
from unibus.server.daemon.tls.files import (
    RouteTlsFiles,
    TlsFiles,
    create_memory_file,
    descriptor_path,
    overwrite,
    read_file,
)


class RouteCertificates:
    """A context manager that owns the memory files. `broker` holds the route TLS settings.

    `clock` returns Unix seconds.

    Raises:
        StartupError: On entry, if a file is unreadable or invalid, or the CA is also used for the listeners.
    """

    def __init__(
        self,
        files: RouteTlsFiles,
        listener_files: TlsFiles | None,
        log: FilteringBoundLogger,
        *,
        clock: Callable[[], float],
    ) -> None:
        self._files = files
        self._listener_files = listener_files
        self._log = log
        self._clock = clock
        self._pair_fd = self._ca_fd = -1
        self.reload_error = ""
        """Why the last reload failed, or an empty string."""
        self.ca_expiry: float | None = None
        """When a CA above the loaded certificate expires, in Unix seconds."""

    def __enter__(self) -> Self:
        pair, ca_pem = self._read()
        self._pair_fd = create_memory_file("unibus-route-cert")
        self._ca_fd = create_memory_file("unibus-route-ca")
        self._use(pair, ca_pem)
        self.broker = BrokerTls(
            cert_and_key=descriptor_path(self._pair_fd),
            client_ca=descriptor_path(self._ca_fd),
            client_cert=None,
            descriptors=(self._pair_fd, self._ca_fd),
        )
        return self

    def __exit__(self, *_: object) -> None:
        os.close(self._pair_fd)
        os.close(self._ca_fd)

    async def renew(self, reload_broker: Callable[[], Awaitable[None]]) -> None:
        """Reload the files without dropping routes. Failures are logged."""
        try:
            self._use(*self._read())
            await reload_broker()
        except (StartupError, BrokerUnavailableError) as error:
            self.reload_error = f"the route certificate was not renewed: {error.message}"
            self._log.error("route certificate not renewed", reason=error.message)
        else:
            self.reload_error = ""
            self._log.info("route certificate renewed")

    def _use(self, pair: bytes, ca_pem: bytes) -> None:
        overwrite(self._pair_fd, pair)
        overwrite(self._ca_fd, ca_pem)
        self.ca_expiry = find_issuer_expiry(pair, ca_pem)

    def _read(self) -> tuple[bytes, bytes]:
        """Return the validated key pair and CAs as PEM."""
        files = self._files
        key = read_file(files.key, "--route-tls-key", private=True)
        chain = read_file(files.chain, "--route-tls-cert")
        ca_file = read_file(files.ca, "--route-tls-ca")
        try:
            ca_pem = load_ca_bundle(ca_file)
        except InvalidInputError as error:
            raise StartupError(f"--route-tls-ca {files.ca}: {error.message}") from error
        try:
            pair = load_certified_key(chain, key, self._clock())
            check_route_certificate(chain, ca_pem)
        except InvalidInputError as error:
            raise StartupError(f"--route-tls-cert {files.chain}: {error.message}") from error
        self._check_dedicated_ca(ca_pem)
        return pair.pem, ca_pem

    def _check_dedicated_ca(self, ca_pem: bytes) -> None:
        if self._listener_files is None:
            return
        for flag, path in (("--tls-client-ca", self._listener_files.ca), ("--tls-cert", self._listener_files.chain)):
            if path is None:
                continue
            try:
                shared = share_trust(ca_pem, read_file(path, flag))
            except InvalidInputError as error:
                raise StartupError(f"{flag} {path}: {error.message}") from error
            if shared:
                raise StartupError(
                    f"--route-tls-ca {self._files.ca} shares a CA key with {flag} {path}, so other "
                    "certificates could open routes: create a dedicated CA for routes"
                )
