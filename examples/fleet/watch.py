"""Keep one urgent alert open while machines are silent. Every user with the role "member" counts as a machine."""

import argparse
import asyncio
import sys
from collections import Counter, deque
from contextlib import AsyncExitStack, suppress
from datetime import UTC, datetime
from functools import partial
from itertools import count, pairwise

import unibus

SILENT_POLLS = 3  # a machine is silent after this many polls without a new message
UNSTEADY_POLLS = 30  # a machine that falls silent twice within this many polls stays in the alert
OVERDUE_POLLS = 10  # this program's own check pages after this many intervals without a ping
REPEAT_POLLS = 60  # an open alert is repeated, so that it outlasts the room's retention
# A part with a new time pages again. With a fixed time, neither a restart nor an expired report changes a part.
PART_TIME = datetime.fromtimestamp(0, UTC)

Poll = dict[str, str | None]  # the id of each machine's latest message, if it has one


async def poll(fleet: unibus.Room) -> Poll:
    ids = {handle: message.id for handle, message in (await fleet.latest()).items()}
    return {handle: ids.get(handle) for handle, role in fleet.members.items() if role == "member"}


def find_silent(polls: deque[Poll]) -> set[str]:
    """Return the machines without a new message since the first poll. Comparing ids trusts no machine's clock."""
    first = polls[0]
    silent = set()
    for machine in polls[-1].keys() & first.keys():  # a new machine gets time for its first report
        ids = {later.get(machine) for later in polls}
        if ids <= {first[machine], None}:  # a message that has expired is not a new message
            silent.add(machine)
    return silent


def label_silent(machines: Poll, verdicts: deque[set[str]]) -> list[str]:
    """Return the alert's entries. `verdicts` has the silent machines of each recent poll.

    An unsteady machine keeps its entry while it reports. Otherwise it would page each time, or make the alert flap,
    which would delay the page for another machine. If it then stays silent, its entry changes, and pages again.
    """
    silences = Counter(machine for before, after in pairwise([set(), *verdicts]) for machine in after - before)
    labels = []
    for machine in sorted(machines):
        if silences[machine] > 1:
            labels.append(f"{machine} (on and off)")
        elif machine in verdicts[-1]:
            labels.append(machine)
    return labels


def build_alert(room: str, silent: list[str], announced: list[str] | None, total: int) -> unibus.Alert:
    series = f"{room}-silent"
    if not silent:
        return unibus.Alert(f"No machine in {room} is silent.", sequence_id=series, status="resolved")
    parts = [(label, PART_TIME) for label in silent]  # only a further machine pages again
    if announced is not None and set(silent) - set(announced):
        # Readers compare over 100 parts only by their number and latest time, so a recovery could hide a death.
        parts.append(("further machine", datetime.now(UTC)))
    return unibus.Alert(
        ", ".join(silent),
        title=f"{len(silent)} of {total} machines silent in {room}",
        priority=5,
        sequence_id=series,
        status="firing",
        parts=parts,
    )


async def watch(options: argparse.Namespace) -> None:
    """Poll until a bus fails. The next call starts afresh, because no machine could report during the outage."""
    interval = options.interval
    connect = partial(unibus.connect, bot=True, timeout=interval)  # so that a longer outage raises an error
    polls: deque[Poll] = deque(maxlen=SILENT_POLLS + 1)
    verdicts: deque[set[str]] = deque(maxlen=UNSTEADY_POLLS)
    announced = None
    async with AsyncExitStack() as stack:
        client = await stack.enter_async_context(connect())
        fleet = await client.room(options.room)
        fleet_name = options.room
        if options.alerts_profile:
            fleet_name = f"{options.room}@{client.id[:8]}"  # other buses can have a room of the same name
            profile = unibus.profiles.load_profile(options.alerts_profile)
            client = await stack.enter_async_context(connect(profile=profile))
        alerts = await client.room(options.alerts)
        pings = await client.room(options.pings)
        period = OVERDUE_POLLS * interval
        ping = unibus.Alert("Watching.", sequence_id=f"{fleet_name}-watcher", status="resolved", expect=period)
        for number in count():
            polls.append(await poll(fleet))
            if len(polls) == polls.maxlen:
                verdicts.append(find_silent(polls))
                silent = label_silent(polls[-1], verdicts)
                if silent != announced or (silent and number % REPEAT_POLLS == 0):
                    await alerts.send(build_alert(fleet_name, silent, announced, len(polls[-1])))
                    announced = silent
                await pings.send(ping)  # last, so that a program that keeps starting afresh becomes overdue
            await asyncio.sleep(interval)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--room", default="fleet", help="the room of the reports (default: %(default)s)")
    parser.add_argument("--alerts", default="alerts", help="the room for the alert (default: %(default)s)")
    parser.add_argument("--pings", default="pings", help="the room for this program's pings (default: %(default)s)")
    parser.add_argument("--alerts-profile", help="the profile of another bus, for the alerts and the pings")
    parser.add_argument("--interval", type=int, default=60, help="seconds between a machine's reports (default: 60)")
    options = parser.parse_args()
    if options.interval < 1:
        parser.error("--interval must be at least 1")
    try:
        with suppress(KeyboardInterrupt):
            asyncio.run(unibus.retry_outages(partial(watch, options)))
    except unibus.UnibusError as error:
        sys.exit(f"cannot watch {options.room}: {error}")


if __name__ == "__main__":
    main()
