"""Claims in the store, such as nonces, each followed by an update of the directory.

Must never let anything be decided by a directory that is older than the claim.
"""

from collections.abc import Callable

from unibus.server.services.state_cache import StateCache
from unibus.server.store.interface import Store


class Claims:
    """Claims in the store. After each one, the directory here is at least as new as the claim.

    `check_clock` raises StorageUnavailableError while this node's clock cannot be trusted. A node that is `alone` has no
    others to wait for.
    """

    def __init__(
        self, store: Store, books: StateCache, check_clock: Callable[[], None] = lambda: None, *, alone: bool = False
    ) -> None:
        self._store = store
        self._books = books
        self._check_clock = check_clock
        self._alone = alone

    async def claim(self, name: str, expires_at: int) -> bool:
        """See `Store.claim`."""
        self._check_clock()
        claimed = await self._store.claim(name, expires_at)
        await self._books.refresh()
        return claimed

    async def turn(self, what: str, every: float, now: float) -> bool:
        """Whether this node should do `what`, which only one node does in each period of `every` seconds.

        The first to claim the period that contains the Unix time `now` does it. Raises StorageUnavailableError.
        """
        if self._alone:
            return True
        span = int(now // every)
        # On a clock that was set back the store refuses what ends sooner, for as long as it had been ahead.
        until = max(int((span + 2) * every), await self._store.forgotten() + 1)
        return await self.claim(f"upkeep/{what}/{span}", until)

    async def catch_up(self) -> None:
        """Update the directory to everything that any node has acknowledged. Raises StorageUnavailableError.

        In a cluster this takes one write, which all concurrent callers share.
        """
        self._check_clock()
        self._books.check_read()
        if not self._alone:
            await self._store.sync()
        await self._books.refresh()
