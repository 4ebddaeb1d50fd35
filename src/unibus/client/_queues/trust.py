"""Derives from a queue's declarations whose events count for one user, and whether that user may work. No I/O."""

from collections.abc import Iterable, Set
from typing import NamedTuple

from unibus.client._bots.policy import AllowList
from unibus.model.room.queues import Declaration


class Trust(NamedTuple):
    """One user's view of a queue's workers.

    Attributes:
        workers: The handles whose events count.
        binding: The declaration that this user's workers must obey, if any.
    """

    workers: Set[str]
    binding: Declaration | None

    @property
    def is_ordered(self) -> bool:
        return self.binding is not None and self.binding.listed.ordered

    def permits_work(self, handle: str) -> bool:
        """Return whether the user is a declared worker, and sees the claims of all the others."""
        if self.binding is None:
            return True
        return handle in self.binding.listed.workers and self.binding.listed.trusted <= self.workers


def follow_declarations(declarations: Iterable[Declaration], handle: str, queue: str, allowed: AllowList) -> Trust:
    """Begin with the user alone, and adopt each list that a trusted user or an allowed owner has signed.

    Anyone else's declaration can stop the user's workers, but never gains their trust.
    """
    workers: Set[str] = {handle}
    binding = None
    for declaration in declarations:
        # A trusted user can make jobs run again, so an owner whose own jobs are refused must not choose one.
        if declaration.signer in workers or (declaration.by_owner and allowed.permits(declaration.signer, "owner")):
            workers = declaration.listed.trusted
            binding = declaration
        elif declaration.by_owner or queue != handle:  # a queue that is named after a user is reserved for that user
            binding = declaration
    return Trust(workers, binding)


def keep_list(declarations: Iterable[Declaration], workers: Set[str]) -> Trust:
    """Trust exactly `workers`. Obey owners and listed users from their first declaration that overlaps the list."""
    binding = None
    for declaration in declarations:
        is_authorized = declaration.by_owner or declaration.signer in workers
        if is_authorized and (binding or declaration.listed.trusted & workers):
            binding = declaration
    return Trust(workers, binding)
