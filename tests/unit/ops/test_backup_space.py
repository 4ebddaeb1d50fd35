"""Which rooms a nightly backup leaves out. Sizes are those of a fleet on a disk of 40 GB."""

from collections.abc import Container, Mapping
from itertools import groupby
from pathlib import Path

import pytest

from unibus._machine.omitted_rooms import OmittedRooms
from unibus.model.api.backup import RoomSizes
from unibus.ops.backups.space import BusSize, Disk, Plan, plan_backup

MB = 10**6
GB = 10**9
REST = 10 * MB


def plan(rooms: Mapping[str, int], available: int, previous: Container[str] = (), other: int = MB) -> Plan:
    size = BusSize(other + sum(rooms.values()), REST, REST)
    disk = Disk(Path(), 40 * GB, available, 0, has_node=True, has_scratch=True, has_backups=True)
    return plan_backup(size, [disk], RoomSizes.model_construct(short_lived=dict(rooms), other_bytes=other), previous)


@pytest.mark.parametrize(
    ("rooms", "available", "omitted"),
    [
        ({"fleet": 5 * GB, "alerts": MB}, 16 * GB, ()),
        ({"fleet": 5 * GB, "alerts": MB}, 12 * GB, ("fleet",)),  # it would fit, but might refuse a sender
        ({"alerts": MB, "fleet": 23 * GB}, 15 * GB, ("fleet",)),
        ({"alerts": MB, "fleet": 33 * GB}, 2 * GB, ("fleet",)),  # leaving out more would not help the senders
        ({"logs": 2 * GB, "fleet": 20 * GB, "jobs": 900 * MB}, 16 * GB, ("fleet", "logs")),  # at most 1 GB stays
        ({"fleet": 20 * GB, "jobs": 900 * MB}, 2 * GB, ("fleet", "jobs")),
    ],
)
def test_largest_rooms_are_left_out(rooms: dict[str, int], available: int, omitted: tuple[str, ...]) -> None:
    assert plan(rooms, available).omitted == omitted


def test_small_rooms_stay_if_leaving_them_out_gains_nothing() -> None:
    assert plan({"alerts": MB}, 12 * GB, other=5 * GB).omitted == ()


@pytest.mark.parametrize("room_count", [1, 300])
@pytest.mark.parametrize("gigabytes", range(14, 34))
def test_nights_do_not_alternate(room_count: int, gigabytes: int) -> None:
    """The latest backup cannot be deleted, so a complete night leaves less space for the next night."""
    nights: list[set[str]] = [set()]
    latest = 0
    for night in range(10):
        rooms = {f"room {n}": 6 * GB * (100 + (n + night) % 5) // (100 * room_count) for n in range(room_count)}
        result = plan(rooms, gigabytes * GB - latest, nights[-1])
        latest = result.size.messages
        nights.append(set(result.omitted))
    for room in nights[-1] | nights[-2]:
        assert len(list(groupby(room in omitted for omitted in nights))) == 2


def test_room_returns_with_a_quarter_more_space_than_it_needs() -> None:
    rooms = {"fleet": 2 * GB}  # twice for the backup, and once each for the senders and for the previous night
    assert plan(rooms, 10 * GB, previous={"fleet"}).omitted == ("fleet",)
    assert plan(rooms, 11 * GB, previous={"fleet"}).omitted == ()


def test_only_a_newly_omitted_room_is_news(tmp_path: Path) -> None:
    def back_up(now: float, *names: str) -> tuple[list[str], float]:
        OmittedRooms.load(tmp_path).with_backup("bus", {name.upper(): name for name in names}, now).save(tmp_path)
        saved = OmittedRooms.load(tmp_path)
        assert sorted(saved.names.values()) == sorted(names)
        return saved.new_names, saved.new_since

    assert back_up(1) == ([], 0)
    assert back_up(2, "fleet") == (["fleet"], 2)
    assert back_up(3, "fleet") == (["fleet"], 2)
    assert back_up(4, "fleet", "logs") == (["logs"], 4)
    assert back_up(5) == ([], 0)
