"""Runs the next release's daemon, command line and library in processes of their own."""

import asyncio
import json
import multiprocessing
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import Executor, ProcessPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Concatenate

from tests.support.builders import identity
from tests.support.forkserver import NEXT_RELEASE
from tests.support.next_release.additions import install_client
from unibus import Client, connect

ACTION_TIMEOUT = 40.0  # seconds


def next_environment(trace: Path) -> dict[str, str]:
    """Return the variables that make a forked daemon or command the next release. A daemon writes to `trace`."""
    return {NEXT_RELEASE: str(trace)}


def published(trace: Path, prefix: str) -> list[dict[str, Any]]:
    """Return the JSON messages that next daemons have published on subjects with a prefix."""
    lines = (line.partition(" ") for line in trace.read_text().split("\n")[:-1])
    return [json.loads(payload) for subject, _, payload in lines if subject.startswith(prefix)]


@dataclass(frozen=True)
class NextClient:
    """A user of the next release's library, who connects again for each action."""

    process: Executor
    url: str
    name: str = "ada"
    ca: Path | None = None

    async def run[**P, T](
        self, action: Callable[Concatenate[Client, P], Awaitable[T]], *args: P.args, **kwargs: P.kwargs
    ) -> T:
        """Run a function of `actions`, and return its result or raise its error."""
        future = self.process.submit(_run, self.url, self.name, self.ca, action, args, kwargs)
        result: T = await asyncio.wrap_future(future)
        return result


@contextmanager
def next_client_process() -> Iterator[Executor]:
    """Start a process for `NextClient`."""
    with ProcessPoolExecutor(1, multiprocessing.get_context("forkserver"), install_client) as process:
        yield process


def _run(url: str, name: str, ca: Path | None, action: Any, args: Any, kwargs: Any) -> Any:
    async def main() -> Any:
        async with asyncio.timeout(ACTION_TIMEOUT), connect(url, identity(name), ca=ca) as client:
            return await action(client, *args, **kwargs)

    return asyncio.run(main())
