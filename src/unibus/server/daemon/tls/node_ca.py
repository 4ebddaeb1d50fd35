"""The CA with which a single node serves TLS beside plain HTTP, when its operator has configured no TLS."""

import asyncio
import ssl
import time
from collections.abc import Sequence
from pathlib import Path

import structlog

from unibus._errors import StartupError, describe_os_error
from unibus._util.tls import create_server_context, switch_context
from unibus.errors import ConstraintError, InvalidInputError
from unibus.model.directory.node_ca import ca_digest
from unibus.server.daemon.tls import auto
from unibus.server.store.interface import Store
from unibus.server.store.node_ca import CA_DIR, store_ca, unpack_ca

log = structlog.get_logger("unibus.node")


class NodeCa:
    """Loads or creates the CA in a data directory, and a certificate for this machine and `hosts`.

    Attributes:
        pem: The CA's certificate.
        digest: The CA's name in notes, requests and the bootstrap token.
        context: The HTTP listener's TLS context.

    Raises:
        StartupError: The files cannot be read or written.
    """

    def __init__(self, data_dir: Path, hosts: Sequence[str], store: Store) -> None:
        self._data_dir = data_dir
        self._directory = data_dir / CA_DIR
        self._hosts = hosts
        self._store = store
        self._lock = asyncio.Lock()
        try:
            self._issue()
        except StartupError as error:
            if not (self._directory / auto.CERTIFICATE_FILE).exists():
                raise
            log.warning("certificate not reissued", reason=error.message)  # a full disk must not stop the node
        try:
            self.context = self._load()
        except (OSError, InvalidInputError) as error:
            reason = describe_os_error(error) if isinstance(error, OSError) else error.message
            raise StartupError(f"cannot load the node's CA from {self._directory}: {reason}") from error

    def _issue(self) -> bool:
        return auto.ensure_certificate(self._directory, self._hosts, time.time())

    def _load(self) -> ssl.SSLContext:
        ca = auto.load_or_create_ca(self._directory)
        self.pem = ca.certificate
        self._key = ca.key
        self.digest = ca_digest(ssl.PEM_cert_to_DER_cert(self.pem.decode()))
        context = create_server_context(self._directory / auto.CERTIFICATE_FILE)
        context.num_tickets = 0  # they take a fifth of a handshake, and unibus clients resume no sessions
        return context

    async def accept_note(self, digest: str) -> None:
        """Store the key before an admin's note confirms it, so that each backup with the note has the key.

        Raises:
            ConstraintError: The note names another CA, and would lock every remote client out.
        """
        if digest != self.digest:
            raise ConstraintError("this note does not name the node's CA")
        await store_ca(self._store, self.pem, self._key)

    async def adopt_imported(self) -> None:
        """Switch to the CA of a bus that has just been imported."""
        async with self._lock:
            await unpack_ca(self._store, self._data_dir)
            await self._renew()

    async def keep_current(self) -> None:
        """Reissue the certificate whenever that is due, without dropping connections."""
        while True:
            await asyncio.sleep(auto.CHECK_INTERVAL)
            try:
                async with self._lock:
                    # Only a restart creates a new CA, because the restart also ends the old CA's connections.
                    if self._directory.exists():
                        await self._renew()
            except StartupError as error:
                log.warning("certificate not reissued", reason=error.message)

    async def _renew(self) -> None:
        if await asyncio.to_thread(self._issue):
            switch_context(self.context, self._load())
