"""Tells a reader of its user's own frames where those frames end now.

A delivery alone cannot show that its reader has every stored frame, because JetStream may acknowledge a frame before it
pushes the frame. A sender needs that fact before each new idempotency key. A lookup creates no consumer, so it can
have a much higher rate than the opening of deliveries.
"""

import time
from datetime import datetime

from unibus._errors import BrokerUnavailableError
from unibus._util.rate_limit import TokenBuckets
from unibus.model.subjects import STREAM
from unibus.server.broker.consumers.registry import Delivery
from unibus.server.broker.stream.read_gate import ReadGate
from unibus.server.broker.system_connections import SystemConnections

LOOKUP_RATE = 1_500
"""Lookups that a user may make per second: one for each frame that the user may store."""
LOOKUP_BURST = 3_000
BYTES_PER_LOOKUP = 64 << 10
"""nats-server answers with the whole frame, and this much of the answer counts as one more lookup."""
BLOCK_CACHE_SECONDS = 10
"""For this long, nats-server keeps a written block in memory."""
BLOCK_READ_COST = 75
"""Extra lookups that an older frame counts as. nats-server may read a block for it, and stores nothing meanwhile."""
_MAX_TRACKED_USERS = 10_000


class LastFrameFinder:
    """The lookups of one session."""

    def __init__(self, conns: SystemConnections, gate: ReadGate) -> None:
        self._conns = conns
        self._gate = gate
        self._rates = TokenBuckets(LOOKUP_RATE, LOOKUP_BURST, _MAX_TRACKED_USERS)

    async def find(self, delivery: Delivery | None) -> int:
        """Ask the stream's leader for the sequence of a delivery's last frame, which is 0 if there is none."""
        if delivery is None or not delivery.is_own:
            raise BrokerUnavailableError("no delivery of your own frames has this token: open one, and try again")
        if self._rates.acquire_or_delay(delivery.user, time.monotonic()):
            raise BrokerUnavailableError("too many lookups of the last frame: try again")
        await self._gate.check_replica()  # a damaged leader would report that the frames end early
        await self._gate.admit_last(delivery.room, delivery.user)
        response = await self._conns.js.request_or_none(f"STREAM.MSG.GET.{STREAM}", {"last_by_subj": delivery.subject})
        if response is None:
            return 0
        frame = response["message"]
        cost = len(frame.get("data", "")) // BYTES_PER_LOOKUP
        if time.time() - datetime.fromisoformat(frame["time"]).timestamp() > BLOCK_CACHE_SECONDS:
            cost += BLOCK_READ_COST
        self._rates.charge(delivery.user, cost, time.monotonic())
        return int(frame["seq"])
