"""A writer subprocess for tests to stall or kill. Arguments: PORT REPLICA BUCKET REPLICAS."""

import asyncio
import sys
from functools import partial
from pathlib import Path

from tests.support.store.kv_servers import connect, null_logger
from unibus.errors import StorageUnavailableError
from unibus.server.store.interface import Append
from unibus.server.store.kv.engine import KvStore

ENTRY_BYTES = 4 * 1024 * 1024
"""Large enough to need many parts."""


async def durable() -> bool:
    return True


async def main(port: int, replica: Path, bucket: str, replicas: int) -> None:
    """Write one large entry at position 2 and print the outcome."""
    store = await KvStore.open(
        replica,
        partial(connect, port),
        node="child",
        replicas=replicas,
        log=null_logger(),
        clock=lambda: 0.0,
        heartbeat=lambda: b"",
        durable=durable,
        bucket=bucket,
    )
    await store.wait_current()
    try:
        await store.append(Append("log", 2, b"c" * ENTRY_BYTES))
        print("written", flush=True)  # noqa: T201 - read by the test
    except StorageUnavailableError as error:
        print(error.message, flush=True)  # noqa: T201 - read by the test
    await store.close()


if __name__ == "__main__":
    asyncio.run(main(int(sys.argv[1]), Path(sys.argv[2]), sys.argv[3], int(sys.argv[4])))
