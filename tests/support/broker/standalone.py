"""A process that only runs a broker, for tests to kill. Its argument is the data directory."""

import asyncio
import sys
from pathlib import Path

from tests.support.broker.harness import LogRecorder, TablePolicy, build_broker
from unibus.server.broker.settings.options import BrokerOptions


async def main() -> None:
    """Start the broker, report readiness and wait forever."""
    broker = build_broker(BrokerOptions(Path(sys.argv[1]), port=0), TablePolicy(), LogRecorder().logger)
    await broker.start()
    print("ready", flush=True)  # noqa: T201 - the test waits for this word
    await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(main())
