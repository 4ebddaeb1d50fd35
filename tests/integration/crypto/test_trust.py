"""CA handling in TLS client contexts."""

import asyncio
import ssl
from pathlib import Path

import pytest

from tests.support.pki import Authority
from unibus.crypto.trust import trusting


async def shake_hands(authority: Authority, trust: ssl.SSLContext) -> None:
    served = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    served.load_cert_chain(*authority.server())
    async with await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", 0, ssl=served) as server:
        _, writer = await asyncio.open_connection(*server.sockets[0].getsockname(), ssl=trust)
        writer.close()
        await writer.wait_closed()


@pytest.mark.parametrize("plain", [False, True])
async def test_an_authority_is_taken_that_does_not_say_what_its_key_is_for(tmp_path: Path, plain: bool) -> None:
    authority = Authority(tmp_path, plain=plain)
    await shake_hands(authority, trusting(authority.ca))


async def test_no_other_authority_is_taken(tmp_path: Path) -> None:
    with pytest.raises(ssl.SSLCertVerificationError):
        await shake_hands(Authority(tmp_path / "a"), trusting(Authority(tmp_path / "b").ca))
    with pytest.raises(ssl.SSLCertVerificationError):
        await shake_hands(Authority(tmp_path / "a"), trusting(None))
