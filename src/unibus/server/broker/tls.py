"""TLS for NATS: nats-server's settings, and how the daemon recognizes its own server.

The daemon connects to a loopback or bound address, which a certificate need not name. So it trusts exactly the
certificate that it gave its server, which is stricter than checking a name. Must never disable verification.
"""

import asyncio
import ssl
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

HANDSHAKE_FIRST = "500ms"
"""How long the server waits for a client to begin with TLS, before it sends INFO in the clear for older clients."""
_POLL = 0.05


@dataclass(frozen=True, slots=True)
class BusTls:
    """Certificate files, which the server inherits as `descriptors`. `pair` has the certificate chain and its key.

    With `authorities`, clients need a certificate that one of these signed; `own` is then the daemon's, with its key.
    """

    pair: Path
    authorities: Path | None
    own: Path | None
    descriptors: tuple[int, ...]

    def settings(self) -> Mapping[str, object]:
        """nats-server's `tls` block, for either listener."""
        block: dict[str, object] = {"cert_file": str(self.pair), "key_file": str(self.pair), "min_version": "1.2"}
        if self.authorities is not None:
            block |= {"ca_file": str(self.authorities), "verify": True}
        return block

    def context(self) -> ssl.SSLContext:
        """A client context that accepts only the certificate that is in `pair` now. Raises OSError."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False  # the certificate itself is what is known, whatever it names
        leaf, end, _ = self.pair.read_text("ascii").partition("-----END CERTIFICATE-----")
        context.load_verify_locations(cadata=leaf + end)
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        if self.own is not None:
            context.load_cert_chain(self.own)
        return context


async def comes_to_show(host: str, port: int, context: ssl.SSLContext) -> None:
    """Wait until the server there completes a handshake that `context` accepts."""
    while True:
        try:
            _, writer = await asyncio.open_connection(host, port, ssl=context, server_hostname="")
        except OSError:
            await asyncio.sleep(_POLL)
        else:
            writer.transport.abort()
            return
