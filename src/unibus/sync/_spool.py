"""The blocking spool."""

from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from functools import wraps
from types import TracebackType
from typing import Self

import unibus
from unibus.client.spool.spool import spool_totals
from unibus.sync._wrapping import _attribute, _blocking, _open_in_thread, _Wrapper


class Spool(_Wrapper[unibus.Spool]):
    """A `unibus.Spool` whose methods block. Create it with `spool`, and again after a fork. Provisional."""

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        try:
            if not self._thread.closed:  # closing the thread would limit the wait, and hide its errors
                self._thread.run(self._thread.stack.__aexit__(kind, error, traceback))
        finally:
            self._thread.close()

    stall_reason: str | None = _attribute()

    send = _blocking(unibus.Spool.send)

    def count_waiting(self) -> int:
        """Count the messages in the file; see `unibus.Spool.count_waiting`."""
        final_count = spool_totals(self._aio).waiting
        return self._thread.run(self._aio.count_waiting()) if final_count is None else final_count

    def close(self) -> None:
        """Wait for the saved messages and close the file, as the end of a `with` block does. Idempotent."""
        self.__exit__(None, None, None)


def _spool_opener[**P](open_spool: Callable[P, AbstractAsyncContextManager[unibus.Spool]]) -> Callable[P, Spool]:
    def spool(*args: P.args, **kwargs: P.kwargs) -> Spool:
        """Open a spool and return a `Spool`. Provisional.

            with unibus.sync.spool("fleet", "fleet.spool") as spool:
                spool.send({"free_gb": 58})

        The arguments and errors are the same as for `unibus.spool`.
        """
        return _open_in_thread(open_spool(*args, **kwargs), Spool)

    return wraps(open_spool, assigned=())(spool)


spool = _spool_opener(unibus.spool)
"""Open a spool and return a `Spool`. Provisional.

    with unibus.sync.spool("fleet", "fleet.spool") as spool:
        spool.send({"free_gb": 58})

The arguments and errors are the same as for `unibus.spool`.
"""
