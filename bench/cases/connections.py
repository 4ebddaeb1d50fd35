"""Connections to the bus a second: each checked by the daemon, beside a nats-server that has the users' keys itself."""

import secrets
import sys
from collections.abc import AsyncGenerator

from bench import bare_callout, promises
from bench.dial import rate
from bench.harness import Case, Metric, Sample, Side
from bench.herd import STATIC_BUS
from bench.plan import Plan
from bench.prepared import prepare
from bench.programs import bus_id, daemon, fresh, nats_child, nats_port, program
from bench.stage import Stage
from unibus.crypto.identity import Identity
from unibus.crypto.nats_login import NatsLogin

AT_ONCE = 32


async def cases(stage: Stage, plan: Plan) -> AsyncGenerator[Case, None]:
    """One case: the same users on a bus of their own, in a configuration, and at a server that lets everybody in."""
    owner, *users = (Identity.from_secret(secrets.token_bytes(32)) for _ in range(plan.users + 1))
    static_logins = [user.nats_login(STATIC_BUS) for user in users]
    where = fresh(stage.directory / "connections")
    await prepare(where / "unibus", owner, [(f"user-{number}", user) for number, user in enumerate(users)], 0)
    static = {"authorization": {"users": [{"nkey": login.key.public} for login in static_logins]}}
    secret = secrets.token_bytes(32)
    async with (
        daemon(where) as (url, _),
        nats_child(where / "static", static) as server,
        nats_child(where / "asking", bare_callout.settings(secret)) as asking,
        program([sys.executable, bare_callout.__file__, asking.url, secret.hex()], "ready", where / "callout.log"),
    ):
        ports = await nats_port(url), server.port
        bus = await bus_id(url)
        bus_logins = [user.nats_login(bus) for user in users]

        async def connects(port: int, logins: list[NatsLogin] = static_logins) -> Sample:
            return (await rate(port, logins, plan.connections, AT_ONCE),)

        yield Case(
            (Metric("authenticated connections", "connections/s"),),
            (
                Side("unibus", promises.CALLOUT, lambda: connects(ports[0], bus_logins)),
                Side(f"static nkeys ({len(users)} users)", promises.STATIC, lambda: connects(ports[1]), (">= 0.5",)),
                Side("a callout that checks nothing", promises.BARE_CALLOUT, lambda: connects(asking.port)),
            ),
        )
