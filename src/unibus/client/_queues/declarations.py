"""Declares a queue's workers in the room's log, and keeps a worker from starting where jobs would run twice."""

from collections import defaultdict
from collections.abc import Mapping, Set
from contextlib import aclosing
from datetime import datetime
from functools import partial
from itertools import combinations

from unibus._errors import HeadConflictError
from unibus.client._queues.events import Snapshot, Update, parse_event
from unibus.client._queues.log import QueueLog, log
from unibus.client._queues.state import QueueState
from unibus.client.messages import START, Bookmark, queue_of
from unibus.errors import ForbiddenError, InvalidInputError, LimitReachedError
from unibus.model.bodies import LogNote
from unibus.model.room.queues import WorkerList, workers_note


async def open_as_worker(queue: QueueLog, since: Bookmark | datetime | None, *, refuse_old_jobs: bool) -> QueueState:
    """Return the state for a worker, after declaring its list if necessary. Raise if the worker must not run."""
    if queue.declarations:  # refuse before reading any message, because systemd repeats a refused start
        await _add_own_list(queue)
        check_may_work(queue)
    return await queue.open(since, partial(_admit, queue, refuse_old_jobs=refuse_old_jobs))


async def _admit(queue: QueueLog, checkpoint: Snapshot | None, *, refuse_old_jobs: bool) -> None:
    check_may_work(queue)
    if queue.explicit_workers is None and queue.trust.binding is None:
        _check_undeclared(queue, checkpoint)
    if checkpoint is None and refuse_old_jobs:
        await queue.check_first_job()
    if not queue.declarations:
        await _add_own_list(queue)
        check_may_work(queue)  # another user may have declared at the same moment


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


def check_may_work(queue: QueueLog) -> None:
    """Raise `InvalidInputError` if a declaration keeps this user's workers from running."""
    binding = queue.trust.binding
    if binding is None or queue.may_work:
        return
    listed = binding.listed
    if queue.handle not in listed.workers:
        problem = f"queue {queue.name!r} is run by {_join(listed.workers)}"
        remedy = _advise_declaration(queue, listed.workers)
    else:
        problem = f"this worker would ignore the results of {_join(listed.trusted - queue.workers)}"
        options = " ".join(f"--worker {handle}" for handle in sorted(listed.trusted))
        remedy = f"if you trust them, pass {options} (in Python, workers=)"
    raise InvalidInputError(f"{problem}, as {binding.signer} has declared, so jobs would run twice: {remedy}")


def _advise_declaration(queue: QueueLog, others: Set[str]) -> str:
    command = f"unibus queue workers {queue.session.log.id} --queue {queue.name}"
    advice = f"to take the queue over, have a room owner run `{command} {queue.handle}`"
    if active := sorted(filter(queue.may_write, others)):
        advice += f"; to share its jobs, add {' '.join(active)} to that command"
    return f"{advice}; to run each job on every machine, give each machine a queue of its own"


def _join(handles: Set[str]) -> str:
    return " and ".join(sorted(handles))


async def _add_own_list(queue: QueueLog) -> None:
    """Declare a starting worker's list, if the list is the queue's first, or only adds users."""
    if _plan_own_list(queue) is None:
        return
    if queue.declarations:
        _check_one_history(queue, queue.workers, await _read_lists(queue))

    def build() -> LogNote | None:
        listed = _plan_own_list(queue)
        return listed and workers_note(queue.digest, listed)

    try:
        await queue.session.log.append(build)
    except (LimitReachedError, HeadConflictError) as error:  # the next start tries again
        log.warning("cannot declare the workers of queue %s yet: %s", queue.name, error.message)


def _plan_own_list(queue: QueueLog) -> WorkerList | None:
    workers = frozenset(queue.workers)
    # Each machine of a fleet has a queue with its own name, and their notes would compete for the log's head.
    if queue.ignores_declarations or workers == {queue.name}:
        return None
    if not queue.declarations:
        return WorkerList(workers)
    last = queue.declarations[-1].listed
    added = workers - last.trusted
    # An old unit that is restarted must not bring back a user whom a later declaration has dropped.
    is_new = added and not any(added & declaration.listed.trusted for declaration in queue.declarations)
    if is_new and last.trusted <= workers and _may_declare(queue):
        return last._replace(workers=last.workers | added)
    return None


def _may_declare(queue: QueueLog) -> bool:
    directory = queue.context.directory
    return queue.session.log.state.may_declare_workers(
        queue.context.user, queue.digest, directory, directory.head.sequence
    )


async def declare_workers(queue: QueueLog, workers: Set[str], forget: Set[str]) -> None:
    """Make `workers` the queue's workers. The users who ran the queue before stay trusted, except those in `forget`."""
    await queue.session.log.catch_up()
    _check_handles(queue, workers, forget)
    lists = await _read_lists(queue)

    def build() -> LogNote | None:
        if not _may_declare(queue):
            raise ForbiddenError(f"only a worker or a room owner can change the workers of queue {queue.name!r}")
        last = queue.declarations[-1] if queue.declarations else None
        earlier = last.listed.trusted if last else frozenset(lists)
        listed = WorkerList(frozenset(workers), earlier - workers - forget)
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
        raise InvalidInputError("name the users who run the queue's workers")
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
