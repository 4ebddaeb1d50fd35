"""Encrypts the line to an `http://` address of another machine, with TLS on the same port and the node's own CA.

The node hands out its CA in cleartext, so the CA proves nothing until the verified directory or a digest from the
node's operator confirms it. These rules make that safe:

1. The address alone decides whether TLS is used. No response or failure leads back to cleartext.
2. A line keeps the first CA that it gets. Confirming that CA therefore authenticates every earlier response.
3. Each request names the CA under its signature, and a node refuses any other CA. An impostor can relay nothing.
4. A connected client changes its CA only for one that a separate line has confirmed. Until then every failure is an
   outage, so that neither a rotation nor an impostor ends a running program.
"""

import asyncio
import logging
import os
import ssl
from collections.abc import Awaitable, Callable
from typing import override

from yarl import URL

from unibus._errors import TlsDowngradedError, UnconfirmedKeyError, UnreachableError, UnverifiedNodeError
from unibus._util.addresses import is_loopback
from unibus.client._http.nodes import format_url
from unibus.errors import CertificateRejectedError, UnibusError
from unibus.model.directory.node_ca import CONFIRM_ADVICE, ca_digest

ALLOW_PLAINTEXT = "UNIBUS_ALLOW_PLAINTEXT"

log = logging.getLogger("unibus.client")


class NodeCaContext(ssl.SSLContext):
    """A TLS context that trusts only one node's own CA. `digest` names the CA."""

    digest: str


def load_node_ca(pem: bytes) -> NodeCaContext:
    """Create the context for a PEM certificate. Raises `ValueError` or `ssl.SSLError` if `pem` is anything else."""
    certificate = ssl.PEM_cert_to_DER_cert(pem.decode("ascii"))
    context = NodeCaContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname = False  # the CA certifies one node, to which NAT or a container can give any address
    context.load_verify_locations(cadata=certificate)
    context.digest = ca_digest(certificate)
    return context


def is_exposed(node: URL) -> bool:
    """Return whether a plain request to `node` could cross the network, directly or through a forward proxy."""
    return node.scheme == "http" and not is_loopback(node.host or "")


def uses_node_ca(node: URL) -> bool:
    """Return whether the line to `node` is encrypted with the node's own CA."""
    return is_exposed(node) and os.environ.get(ALLOW_PLAINTEXT) != "1"


class Line:
    """The CA with which a client reaches its node while it connects. The line starts with whichever CA is offered.

    Attributes:
        ca: The CA in use, from the first request on.
        was_confirmed: Whether this client has ever seen an admin's note, so that cleartext is no remedy.
        has_warned: Whether the warning about a bus without a note was logged.
    """

    def __init__(self, *, was_confirmed: bool = False) -> None:
        self.ca: NodeCaContext | None = None
        self.was_confirmed = was_confirmed
        self._may_have_changed = False
        self.has_warned = False
        self._lock = asyncio.Lock()

    async def get_ca(self, node: URL, fetch: Callable[[], Awaitable[NodeCaContext]]) -> NodeCaContext:
        """Return the CA to use. `fetch` asks the node in cleartext, if the CA is unknown or a handshake has failed."""
        async with self._lock:
            if self.ca is not None and not self._may_have_changed:
                return self.ca
            try:
                offered = await fetch()
                if self.ca is None or self.ca.digest != offered.digest:
                    self.ca = await self._choose_ca(node, offered)
            except UnibusError as error:
                raise self.soften(error) from error.__cause__
            self._may_have_changed = False
            return self.ca

    async def _choose_ca(self, node: URL, offered: NodeCaContext) -> NodeCaContext:
        """Return the CA to use after `node` has offered a CA that is not in use."""
        if self.ca is not None:
            raise _changed_key_error(node)
        return offered

    def record_rejected_certificate(self) -> None:
        """Make the next request ask for the node's CA again, because the node may have a new one."""
        self._may_have_changed = True

    def confirm(self, node: URL, digest: str | None, *, knows_directory: bool) -> None:
        """Check the CA in use against the `digest` in the verified directory's latest note.

        Without a note, only a client that `knows_directory` from an earlier connection continues. Anyone else might
        have been given the part of the directory that precedes the note.

        Raises:
            UnconfirmedKeyError: The directory does not confirm the CA.
        """
        self.was_confirmed |= digest is not None
        if self.ca is None or self.ca.digest == digest:
            return
        problem = f"no admin has confirmed the key of {format_url(node)}"
        if digest is None and knows_directory:
            if not self.has_warned:
                log.warning("%s, so an impostor would go unnoticed: %s", problem, CONFIRM_ADVICE)
            self.has_warned = True
            return
        if digest is not None:
            problem += ", so someone may be impersonating the node; if the node has a new key"
        raise UnconfirmedKeyError(f"{problem}: {CONFIRM_ADVICE}")

    def no_tls_error(self, node: URL) -> TlsDowngradedError:
        """Return the error for an address that answers only in cleartext."""
        problem = f"{format_url(node)} offers no encryption"
        if self.was_confirmed:
            return TlsDowngradedError(
                f"{problem}, although this bus did, so someone may be impersonating the node; otherwise upgrade the "
                "node again, or use its own port or an https:// address"
            )
        return TlsDowngradedError(
            f"{problem}: upgrade the node, and give a cluster or a reverse proxy an https:// address; "
            f"to let the network read and forge this connection, set {ALLOW_PLAINTEXT}=1"
        )

    def soften(self, error: UnibusError) -> UnibusError:
        """Return the error to raise for a failure that anyone in the network path can cause."""
        return error


class PinnedLine(Line):
    """A line that accepts only the CA whose digest the node's operator has supplied, whatever the directory says.

    `describe_mismatch` returns the error message for a node with another CA.
    """

    def __init__(self, digest: str, describe_mismatch: Callable[[URL], str]) -> None:
        super().__init__()
        self._digest = digest
        self._describe_mismatch = describe_mismatch

    @override
    async def _choose_ca(self, node: URL, offered: NodeCaContext) -> NodeCaContext:
        if offered.digest != self._digest:
            raise CertificateRejectedError(self._describe_mismatch(node))
        return offered

    @override
    def confirm(self, node: URL, digest: str | None, *, knows_directory: bool) -> None:
        pass


class EstablishedLine(Line):
    """The line of a connected client, on which every failure is an outage (rule 4).

    Args:
        first_line: The line on which the client has verified the directory.
        fetch_confirmed_ca: Returns a node's CA, or raises unless the directory confirms that CA on a separate line.
    """

    def __init__(self, first_line: Line, fetch_confirmed_ca: Callable[[URL], Awaitable[NodeCaContext | None]]) -> None:
        super().__init__(was_confirmed=first_line.was_confirmed)
        self.ca = first_line.ca
        self.has_warned = first_line.has_warned
        self._fetch_confirmed_ca = fetch_confirmed_ca

    @override
    async def _choose_ca(self, node: URL, offered: NodeCaContext) -> NodeCaContext:
        confirmed = await self._fetch_confirmed_ca(node)
        if confirmed is None:
            raise _changed_key_error(node)
        return confirmed

    @override
    def confirm(self, node: URL, digest: str | None, *, knows_directory: bool) -> None:
        try:
            super().confirm(node, digest, knows_directory=knows_directory)
        except UnconfirmedKeyError as error:
            self.ca = None
            raise self.soften(error) from None

    @override
    def soften(self, error: UnibusError) -> UnibusError:
        if isinstance(error, UnreachableError) and not error.retry_after:
            return error
        return UnverifiedNodeError(error.message)  # without a forged `retry_after`


def _changed_key_error(node: URL) -> CertificateRejectedError:
    return CertificateRejectedError(f"the key of {format_url(node)} changed while connecting; try again")
