"""The least that an auth callout (NATS ADR-26) can do: it checks nothing, encrypts nothing and allows everything.

Run as `python -m bench.bare_callout URL SECRET`; prints `ready` and answers until it is ended. What is left is
nats-server's own work and the two signatures that it wants. Must never guard a server that matters.
"""

import asyncio
import json
import sys

import nats
import uvloop
from nats.aio.msg import Msg

from unibus.bus.keys import login_seed
from unibus.bus.login import natsjwt
from unibus.bus.login.callout_core import SUBJECT
from unibus.crypto.encoding import unb64u
from unibus.crypto.nkeys import SigningKey


def settings(secret: bytes) -> dict[str, object]:
    """For a nats-server that asks whoever serves with these 32 bytes."""
    login, issuer = (SigningKey.from_seed(secret, kind).public for kind in "UA")
    return {
        "accounts": {"AUTH": {"users": [{"nkey": login}]}, "BUS": {}},
        "authorization": {"auth_callout": {"issuer": issuer, "account": "AUTH", "auth_users": [login]}},
    }


async def serve(url: str, secret: bytes) -> None:
    """Let in everybody whom the server at `url` asks about, without end."""
    login, issuer = (SigningKey.from_seed(secret, kind) for kind in "UA")

    async def let_in(message: Msg) -> None:
        asked = json.loads(unb64u(message.data.split(b".")[1]))
        user = asked["nats"]["user_nkey"]
        token = natsjwt.sign({"sub": user, "aud": "BUS", "nats": {"type": "user", "version": 2}}, issuer)
        verdict = {"type": "authorization_response", "version": 2, "jwt": token}
        await message.respond(natsjwt.sign({"sub": user, "aud": asked["iss"], "nats": verdict}, issuer).encode())

    client = await nats.connect(url, nkeys_seed_str=login_seed(login), max_reconnect_attempts=1)
    await client.subscribe(SUBJECT, cb=let_in)
    for _ in range(2):  # the first may overtake the subscription
        await client.flush()
    print("ready", flush=True)
    await asyncio.Event().wait()


if __name__ == "__main__":
    uvloop.run(serve(sys.argv[1], bytes.fromhex(sys.argv[2])))
