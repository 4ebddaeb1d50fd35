"""Subprocess for the durability tests: `child.py write|fill|race PATH`."""

import asyncio
import json
import os
import resource
import sys
from pathlib import Path

from unibus._errors import StorageUnavailableError
from unibus.server.store.interface import Append, PositionConflictError
from unibus.server.store.sqlite.engine import SqliteStore

WRITERS = 8


def report(**fields: object) -> None:
    print(json.dumps(fields), flush=True)  # noqa: T201 - read by the test


async def write(path: Path) -> None:
    """Write to several logs forever, reporting each acknowledged append and claim."""
    store = await SqliteStore.open(path)

    async def write_log(log: str) -> None:
        last = await store.last(log)
        position = last.position if last else 0
        while True:
            position += 1
            value = b"%d" % position
            await store.append(
                Append(log, position, value * 50, {"a": value}, {f"{log}/last": value}),
                Append("audit", None, f"{log} {position}".encode()),
            )
            report(log=log, position=position)
            if await store.claim(f"{log} {position}", 100):
                report(claim=f"{log} {position}")

    await asyncio.gather(*(write_log(f"log{n}") for n in range(WRITERS)))


async def fill(path: Path) -> None:
    """Simulate a full disk and its recovery with a file size limit."""
    store = await SqliteStore.open(path)
    _, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    await store.append(Append("log", 1, b"before"))

    # Only a few pages fit, which the probe must not mistake for a writable disk.
    wal = path.with_name(path.name + "-wal")
    large = Append("large", 1, b"x" * 1024 * 1024, {"a": b"x"}, {"large": b"x"})
    resource.setrlimit(resource.RLIMIT_FSIZE, (wal.stat().st_size + 64 * 1024, hard))
    try:
        await store.append(large)
    except StorageUnavailableError as error:
        report(tight=error.message, reasons=[reason.text for reason in (await store.status()).reasons])

    # Small writes fit, but the large one in the same batch does not.
    resource.setrlimit(resource.RLIMIT_FSIZE, (wal.stat().st_size + 512 * 1024, hard))
    results = await asyncio.gather(
        store.append(large),
        *(store.append(Append(f"small{n}", 1, b"v")) for n in range(5)),
        *(store.claim(f"small{n}", 100) for n in range(5)),
        return_exceptions=True,
    )
    report(crowded=[error.message if isinstance(error, StorageUnavailableError) else repr(error) for error in results])

    resource.setrlimit(resource.RLIMIT_FSIZE, (4096, hard))
    for attempt in (store.append(Append("log", 2, b"full", {"a": b"x"}, {"full": b"x"})), store.claim("full", 100)):
        try:
            await attempt
        except StorageUnavailableError as error:
            report(full=error.message)
    report(
        reasons=[reason.text for reason in (await store.status()).reasons],
        readable=len(await store.entries("log", 0, 10)),
    )

    resource.setrlimit(resource.RLIMIT_FSIZE, (hard, hard))
    report(reasons=[reason.text for reason in (await store.status()).reasons])
    await store.append(Append("log", 2, b"after"))
    report(claimed=await store.claim("full", 100))
    await store.close()


async def race(path: Path) -> None:
    """Append 50 entries to a contended log, retrying on conflict."""
    store = await SqliteStore.open(path)
    position = 1
    added = 0
    while added < 50:
        try:
            await store.append(Append("log", position, b"%d" % os.getpid()))
            report(position=position)
            added += 1
        except PositionConflictError as conflict:
            position = conflict.length
        position += 1
    await store.close()


if __name__ == "__main__":
    asyncio.run({"write": write, "fill": fill, "race": race}[sys.argv[1]](Path(sys.argv[2])))
