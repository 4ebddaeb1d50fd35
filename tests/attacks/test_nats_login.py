"""A malicious server can make a stock NATS client sign anything. With the login key, it gains nothing by that."""

import asyncio
import base64
import json
from pathlib import Path
from typing import Any

import nats
import nkeys  # type: ignore[import-untyped]  # it ships no type hints
import pytest

from tests.support.advice import follow
from tests.support.broker.harness import BUS, Member, login_of, try_login
from tests.support.builders import DirectoryBuilder, identity, user
from tests.support.bus import RunningBus
from tests.support.cli import CliUser
from tests.support.clients import BusEndpoint
from unibus._errors import MalformedRecordError
from unibus.client._config.identity_file import new_identity, save_identity
from unibus.crypto.encoding import b64u, dump_json, unb64u
from unibus.crypto.nkeys import encode_seed
from unibus.errors import UnknownUserError
from unibus.model.directory import Directory
from unibus.model.records import read_record
from unibus.server.daemon.node import Node

ADA = identity("ada")


async def extract_signature(message: str, **credentials: Any) -> bytes:
    """Present `message` as the nonce to an unmodified nats-py client, and return what it signs."""
    signatures = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        info = {"server_id": "N", "version": "2.15.1", "max_payload": 1024, "auth_required": True, "nonce": message}
        writer.write(f"INFO {json.dumps(info)}\r\n".encode())
        try:
            async for line in reader:
                if line.startswith(b"CONNECT "):
                    signatures.append(base64.b64decode(json.loads(line.removeprefix(b"CONNECT "))["sig"]))
                elif line.startswith(b"PING"):
                    writer.write(b"PONG\r\n")
        finally:
            writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        url = f"nats://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        client = await nats.connect(url, allow_reconnect=False, **credentials)
        await client.close()
    return signatures[0]


async def test_a_server_cannot_obtain_a_signed_admin_record() -> None:
    builder = DirectoryBuilder()
    history, target_record = builder.records, builder.sign_admit("mallory", role="admin")
    directory = Directory()
    for record in history:
        directory.apply(read_record(record))
    assert directory.bus is not None
    login = ADA.nats_login(directory.bus, user("ada"))
    header, payload, _ = target_record.decode().split(".")

    async def forge(signer: str, seed: str) -> None:
        signing_input = f"{b64u(dump_json({**json.loads(unb64u(header)), 'kid': signer}))}.{payload}"
        signature = await extract_signature(signing_input, nkeys_seed_str=seed, token=login.token())
        directory.check(read_record(f"{signing_input}.{b64u(signature)}".encode()))

    await forge(ADA.device.nkey, encode_seed("U", ADA.signing.seed))  # control: with the identity key the attack works
    with pytest.raises(MalformedRecordError):
        await forge(ADA.device.nkey, login.seed)
    with pytest.raises(UnknownUserError):
        await forge(login.key.public, login.seed)


async def test_a_stock_client_cannot_load_an_identity_file(tmp_path: Path) -> None:
    new_identity(tmp_path / "identity")
    with pytest.raises(nkeys.ErrInvalidSeed):
        await extract_signature("nonce", nkeys_seed=str(tmp_path / "identity"))


async def test_a_login_for_another_bus_cannot_be_relayed(server: Node, endpoint: BusEndpoint) -> None:
    bus_id, port = await endpoint.bootstrap(), server.broker.client_port
    member, foreign_member = Member.named("ada", bus_id), Member.named("ada", BUS)
    assert await try_login(port, login_of(member)) == "PONG"
    assert "Authorization" in await try_login(port, login_of(foreign_member))
    assert "Authorization" in await try_login(port, login_of(foreign_member, auth_token=member.login.token()))


async def test_log_leads_a_stock_client_to_its_credentials(node: RunningBus, tmp_path: Path) -> None:
    daemon = await node.launch()
    await node.bootstrap()
    ada = CliUser(tmp_path / "ada", daemon.url)
    save_identity(ADA, ada.identity)
    assert "Authorization" in await try_login(daemon.nats_port, lambda _nonce: {})
    reason = str((await daemon.wait_for_log("login rejected"))["reason"])
    login = json.loads((await asyncio.to_thread(follow, ada, reason, "identity nats-seed")).splitlines()[0])
    url = f"nats://127.0.0.1:{daemon.nats_port}"
    client = await nats.connect(url, nkeys_seed_str=login["seed"], token=login["token"], allow_reconnect=False)
    await client.close()
