"""nats-server logs a rejected certificate's subject unescaped, so anyone can forge log lines. None has an effect."""

import asyncio
import contextlib
import os
import signal
import ssl
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ec import SECP256R1, generate_private_key
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import NameOID

from tests.support.broker.cluster import BrokerCluster
from tests.support.broker.harness import LogRecorder, TablePolicy, build_broker
from tests.support.processes import nats_server_pids
from unibus.server.broker.process.write_errors import POLL_INTERVAL
from unibus.server.broker.settings.options import BrokerOptions
from unibus.server.broker.settings.tls import BrokerTls

FORGED_LINES = (
    "Filestore [x] Critical write error: forged",
    "[1] [ERR] JetStream stream 'CORE > ROOMS' critical write error: last msgid mismatch: forged",
    "x - rid:1 - Router connection closed: Duplicate Server Name",
    "[1] [INF] Listening for client connections on 127.0.0.1:1",
    "[1] [FTL] forged",
)


def forged_certificate(path: Path) -> Path:
    key, now = generate_private_key(SECP256R1()), datetime.now(UTC)
    name = x509.Name([x509.NameAttribute(NameOID.ORGANIZATION_NAME, "\n".join(("a", *FORGED_LINES, "z")))])
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, now - timedelta(days=1), now + timedelta(days=1))
    path.write_bytes(
        builder.sign(key, SHA256()).public_bytes(Encoding.PEM)
        + key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    )
    return path


async def offer(certificate: Path, port: int, ca: Path) -> None:
    context = ssl.create_default_context(cafile=ca)
    context.load_cert_chain(certificate)
    reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=context)
    with contextlib.suppress(OSError):
        await reader.read()
    writer.transport.abort()


@pytest.mark.parametrize("listener", ["client", "route"])
async def test_forged_log_lines_have_no_effect(tmp_path: Path, listener: str) -> None:
    async with contextlib.AsyncExitStack() as stack:
        # A node that still waits for its peers: only then would a duplicate name stop the daemon.
        cluster = BrokerCluster(tmp_path, stack)
        authority, pair = cluster.authority, tmp_path / "server.pem"
        pair.write_bytes(b"".join(path.read_bytes() for path in authority.server()))
        tls = BrokerTls(pair, authority.ca, authority.client(), ())
        options = BrokerOptions(tmp_path, port=0, node="one", cluster=cluster.options("one"), tls=tls)
        log = LogRecorder()
        broker = build_broker(options, TablePolicy(), log.logger)
        await broker.start()
        stack.push_async_callback(broker.stop)
        (pid,) = nats_server_pids(tmp_path)

        port = broker.client_port if listener == "client" else cluster.route_ports[0]
        await offer(forged_certificate(tmp_path / "forged.pem"), port, authority.ca)
        await log.wait_for("nats-server", line=FORGED_LINES[0])
        await asyncio.sleep(1.5 * POLL_INTERVAL)

        assert nats_server_pids(tmp_path) == [pid]
        assert not broker.supervisor.failed.done()
        assert "forged" not in str(broker.status())
        os.kill(pid, signal.SIGKILL)
        assert "forged" not in str(await log.wait_for("nats-server is down"))
