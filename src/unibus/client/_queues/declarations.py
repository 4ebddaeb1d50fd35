"""Declares a queue's workers in the room's log, and keeps a worker from starting where jobs would run twice."""

from collections import defaultdict
from collections.abc import Mapping, Set
from contextlib import aclosing
from datetime import datetime
from itertools import combinations

from unibus._errors import HeadConflictError
from unibus.client._queues.events import Snapshot, Update, parse_event
from unibus.client._queues.log import QueueLog, log
from unibus.client._queues.state import QueueState
from unibus.client.messages import START, Bookmark, queue_of
from unibus.errors import ForbiddenError, InvalidInputError, LimitReachedError
from unibus.model.bodies import LogNote
from unibus.model.room.queues import WorkerList, workers_note


async def open_as_worker(
    queue: QueueLog, since: Bookmark | datetime | None, *, refuse_old_jobs: bool, ordered: bool
) -> QueueState:
    """Return the state for a worker, after declaring its list if necessary. Raise if the worker must not run."""

    async def declare_and_check() -> None:
        await _add_own_list(queue, ordered=ordered)
        check_may_work(queue, ordered=ordered)

    async def admit(checkpoint: Snapshot | None) -> None:
        if queue.explicit_workers is None and queue.trust.binding is None:
            _check_undeclared(queue, checkpoint)
        if checkpoint is None and refuse_old_jobs:
            await queue.check_first_job()
        await declare_and_check()  # another user may have declared at the same moment

    if queue.declarations:  # refuse before reading any message, because systemd repeats a refused start
        await declare_and_check()
    return await queue.open(since, admit)


def _check_undeclared(queue: QueueLog, checkpoint: Snapshot | None) -> None:
    """Refuse a queue without a declaration that other users have run, either instead of this user or with it."""
    if checkpoint is not None:
        others = set(filter(queue.may_write, _read_list(checkpoint) - queue.workers))
    elif queue.ignores_declarations:
        others = set(filter(queue.may_write, queue.strangers))
    else:
        others = queue.strangers
    if not others:
        return
    everyone = others | queue.workers
    if queue.ignores_declarations:
        remedy = f"pass workers={sorted(everyone)} to each of their bots"
    else:
        remedy = _advise_declaration(queue, others)
    raise InvalidInputError(f"{_join(others)} ran queue {queue.name!r}, so jobs would run twice: {remedy}")


def check_may_work(queue: QueueLog, *, ordered: bool) -> None:
    """Raise `InvalidInputError` if the queue's declaration keeps a worker from running."""
    _check_is_declared(queue)
    if ordered == queue.is_ordered:
        return
    if queue.ignores_declarations:
        raise InvalidInputError(f"queue {queue.name!r} is ordered, and a bot would break the order: use another queue")
    command = f"unibus queue workers {queue.session.log.id} --queue {queue.name}"
    if ordered:
        handles = "" if queue.trust.binding else f" {queue.handle}"
        raise InvalidInputError(
            f"queue {queue.name!r} is not declared as ordered, so other workers could break the order: "
            f"omit --ordered (in Python, ordered=False), "
            f"or ask a room owner to run `{command} --ordered{handles}`"
        )
    raise InvalidInputError(
        f"queue {queue.name!r} is ordered, and this worker would break the order: "
        f"pass --ordered (in Python, ordered=True), or give up the order with `{command} --unordered`"
    )


def _check_is_declared(queue: QueueLog) -> None:
    binding = queue.trust.binding
    if binding is None or queue.may_work:
        return
    listed = binding.listed
    if queue.handle not in listed.workers:
        problem = f"queue {queue.name!r} is run by {_join(listed.workers)}, as {binding.signer} has declared"
        remedy = _advise_declaration(queue, listed.workers)
    else:
        problem = (
            f"{binding.signer} has declared the workers of queue {queue.name!r}, "
            f"but this worker would ignore the results of {_join(listed.trusted - queue.workers)}"
        )
        options = " ".join(f"--worker {handle}" for handle in sorted(listed.trusted))
        remedy = f"if you trust them, pass {options} (in Python, workers=)"
    raise InvalidInputError(f"{problem}, so jobs would run twice: {remedy}")


def _advise_declaration(queue: QueueLog, others: Set[str]) -> str:
    command = f"unibus queue workers {queue.session.log.id} --queue {queue.name}"
    advice = f"to take the queue over, ask a room owner to run `{command} {queue.handle}`"
    if active := sorted(filter(queue.may_write, others)):
        advice += f"; to share its jobs, add {' '.join(active)} to that command"
    return f"{advice}; to run each job on every machine, give each machine a queue of its own"


def _join(handles: Set[str]) -> str:
    return " and ".join(sorted(handles))


async def _add_own_list(queue: QueueLog, *, ordered: bool) -> None:
    """Declare a starting worker's list, if the list is the queue's first, or only adds users or the order."""
    if _plan_own_list(queue, ordered=ordered) is None:
        return
    if queue.declarations and len(queue.workers) > 1:
        _check_one_history(queue, queue.workers, await _read_lists(queue))

    def build() -> LogNote | None:
        listed = _plan_own_list(queue, ordered=ordered)
        return listed and workers_note(queue.digest, listed)

    try:
        await queue.session.log.append(build)
    except (LimitReachedError, HeadConflictError) as error:  # the next start tries again
        log.warning("cannot declare the workers of queue %s yet: %s", queue.name, error.message)


def _plan_own_list(queue: QueueLog, *, ordered: bool) -> WorkerList | None:
    workers = frozenset(queue.workers)
    # Each machine of a fleet has a queue with its own name, and their notes would compete for the log's head.
    if queue.ignores_declarations or (workers == {queue.name} and not ordered):
        return None
    earlier = [declaration.listed for declaration in queue.declarations]
    if not earlier:
        return WorkerList(workers, ordered=ordered)
    last = earlier[-1]
    if not (last.trusted <= workers and _may_declare(queue)):
        return None
    # An old unit that is restarted must not bring back what a later declaration has dropped.
    added = workers.difference(*(listed.trusted for listed in earlier))
    adds_order = ordered and not any(listed.ordered for listed in earlier)
    planned = WorkerList(last.workers | added, last.former, last.ordered or adds_order)
    return planned if planned != last and queue.handle in planned.workers else None


def _may_declare(queue: QueueLog) -> bool:
    directory = queue.context.directory
    return queue.session.log.state.may_declare_workers(
        queue.context.user, queue.digest, directory, directory.head.sequence
    )


async def declare_workers(queue: QueueLog, workers: Set[str], forget: Set[str], *, ordered: bool | None) -> None:
    """Change a queue's declaration. Its earlier workers stay trusted, except those in `forget`.

    Without `workers`, or if `ordered` is None, that part of the declaration stays as it is.
    """
    await queue.session.log.catch_up()
    if not workers and (binding := queue.trust.binding):
        if not binding.listed.trusted <= queue.workers:  # an owner's signature would make everyone trust that list
            raise InvalidInputError(f"name the workers of queue {queue.name!r}: you do not trust the declared list")
        workers = binding.listed.workers - forget
    _check_handles(queue, workers, forget)
    lists = await _read_lists(queue)

    def build() -> LogNote | None:
        if not _may_declare(queue):
            raise ForbiddenError(f"only a worker or a room owner can change the workers of queue {queue.name!r}")
        last = queue.declarations[-1] if queue.declarations else None
        earlier = last.listed.trusted if last else frozenset(lists)
        is_ordered = bool(last and last.listed.ordered) if ordered is None else ordered
        listed = WorkerList(frozenset(workers), earlier - workers - forget, is_ordered)
        _check_one_history(queue, listed.trusted, lists)
        if len(listed.trusted) > 1 and queue.session.log.state.history == "since-join":
            raise InvalidInputError(
                "workers of several users need a room with shared history: name one user, and --forget the others"
            )
        is_repeat = last and (last.signer, last.listed) == (queue.handle, listed)
        return None if is_repeat else workers_note(queue.digest, listed)

    await queue.session.log.append(build)


def _check_handles(queue: QueueLog, workers: Set[str], forget: Set[str]) -> None:
    if not workers:
        problem = "would have no worker" if queue.declarations else "has no declared workers"
        raise InvalidInputError(f"queue {queue.name!r} {problem}: check its name, and name the users who run it")
    for handle in sorted(workers | forget):
        if not queue.context.directory.owner_of(handle):
            raise InvalidInputError(f"{handle!r:.200} is not a user: correct it, or invite them first")
    for handle in sorted(workers):
        if handle in forget:
            raise InvalidInputError(f"{handle} cannot be both a worker and forgotten")
        if not queue.may_write(handle):
            raise InvalidInputError(f"{handle} cannot write in {queue.session.log.name}: add them as a member first")


async def _read_lists(queue: QueueLog) -> dict[str, set[str]]:
    """Return everyone who has worked on the queue, each with all the users whom their events list as workers."""
    lists = defaultdict[str, set[str]](set)
    async with aclosing(queue.read_after(START)) as messages:
        async for message in messages:
            if queue_of(message) == queue.name and isinstance(event := parse_event(message), Update | Snapshot):
                lists[message.handle] |= _read_list(event)
    return lists


def _read_list(event: Update | Snapshot) -> set[str]:
    return {handle for handle in event.workers if isinstance(handle, str)} if isinstance(event.workers, list) else set()


def _check_one_history(queue: QueueLog, trusted: Set[str], lists: Mapping[str, Set[str]]) -> None:
    """Refuse users who ran the queue without trusting each other. Merging their events would repeat or skip jobs."""
    for one, other in combinations(sorted(lists.keys() & trusted), 2):
        if one not in lists[other] and other not in lists[one]:
            raise InvalidInputError(
                f"{one} and {other} ran queue {queue.name!r} separately, so merging their results would repeat or skip "
                "jobs: declare only one of them with `unibus queue workers`, and pass --forget for the other"
            )
