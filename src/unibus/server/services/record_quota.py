"""Each user's daily quota of records, which are never deleted. A node counts what it has accepted since it started.

Beyond the quota, each device has an allowance of its own, so that a thief cannot keep the owner from undoing the
damage. Repairs are never refused. See docs/decisions/0073.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field

from unibus.crypto.nkeys import DeviceId
from unibus.errors import LimitReachedError
from unibus.model.bodies import BusCreate, DeviceRequest, LogNote, UserJoin
from unibus.model.directory import DeviceEntry, Directory
from unibus.model.records import DEFAULT_MAX_BYTES, Record
from unibus.model.room import VerifiedRoom
from unibus.model.sizes import format_size, pluralize
from unibus.server.services.repairs import DAY, is_repair

ALLOWANCE = 0.2  # of each limit
_RECORDS, _BYTES, _DIRECTORY = "--record-quota-count", "--record-quota-size", "--directory-quota-size"


@dataclass(frozen=True, slots=True)
class RecordLimits:
    """What a user may append in a day. `directory_bytes` covers all notes, and the directory records of non-admins."""

    records: int = 10_000
    total_bytes: int = 512 << 20
    directory_bytes: int = 256 << 10


@dataclass(slots=True)
class _Usage:
    """One user's day, counted by flag. `exceeded_at` is the directory's sequence when a limit first applied."""

    ends: float
    total: Counter[str] = field(default_factory=Counter)
    by_device: defaultdict[DeviceId, Counter[str]] = field(default_factory=lambda: defaultdict(Counter))
    exceeded_at: int | None = None

    def allowance_used(self, device: DeviceEntry, directory: Directory) -> Counter[str]:
        self.exceeded_at = self.exceeded_at or directory.head.sequence
        while device.added > self.exceeded_at:  # or adding devices would add allowances without end
            device = directory.devices[device.added_by]
        return self.by_device[device.id]


class RecordQuota:
    """Counts appends by user. A user's day starts with their first record."""

    def __init__(self, limits: RecordLimits) -> None:
        self._limits = {_RECORDS: limits.records, _BYTES: limits.total_bytes, _DIRECTORY: limits.directory_bytes}
        self._usage: dict[str, _Usage] = {}

    @contextmanager
    def spend(
        self, record: Record, sealed: Mapping[str, bytes], directory: Directory, room: VerifiedRoom | None, now: float
    ) -> Iterator[None]:
        """Count a valid record if the block, which appends it, succeeds. `now` is in monotonic seconds.

        Raises:
            LimitReachedError: The user's quota and the device's allowance are both spent.
        """
        body = record.body
        if isinstance(body, BusCreate | UserJoin):  # a join uses up an invite, which was counted
            yield
            return
        signer = directory.invites[body.invite].device if isinstance(body, DeviceRequest) else record.device
        device = directory.devices[signer]
        usage = self._usage.get(device.user)
        if usage is None or now >= usage.ends:
            usage = self._usage[device.user] = _Usage(now + DAY)
        cost = {_RECORDS: 1, _BYTES: len(record.raw) + sum(map(len, sealed.values()))}
        if isinstance(body, LogNote) or (room is None and not directory.is_admin(device.user)):
            cost[_DIRECTORY] = max(len(record.raw), DEFAULT_MAX_BYTES)  # a small record can permit a larger repair
        excess = {flag: amount for flag, amount in cost.items() if usage.total[flag] >= self._limits[flag]}
        used = usage.allowance_used(device, directory) if excess else Counter()
        if not is_repair(record, directory, room):
            for flag in excess:
                if used[flag] >= self._limits[flag] * ALLOWANCE:
                    raise self._error(flag, usage.ends - now)
        elif room is not None:
            excess = {}  # a thief chooses how many removals and rotations the owner needs
        yield
        usage.total.update(cost)
        used.update(excess)

    def _error(self, flag: str, seconds: float) -> LimitReachedError:
        limit, (hours, minutes) = self._limits[flag], divmod(math.ceil(seconds / 60), 60)
        amount = {
            _RECORDS: pluralize(limit, "record"),
            _BYTES: f"{format_size(limit)} of records and sealed keys",
            _DIRECTORY: f"{format_size(limit)} of device records and notes",
        }[flag]
        return LimitReachedError(
            f"you have used your daily quota of {amount}: try again in {hours} h {minutes} min, "
            f"or ask the operator to raise {flag}. Removals and revocations still work"
        )
