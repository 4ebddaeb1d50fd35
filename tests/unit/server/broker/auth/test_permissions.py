"""Computing NATS permissions from grants."""

from hypothesis import given
from hypothesis import strategies as st

from tests.support.broker.harness import OTHER_ROOM, ROOM, Member
from unibus.server.broker.auth.permissions import ALLOW_ALL, Permissions, permissions_for
from unibus.server.services.interfaces import Grants

USER = Member().user


def test_a_member_gets_its_own_subjects() -> None:
    result = permissions_for(Grants(USER, write=(ROOM,), read=(ROOM, OTHER_ROOM)))
    assert result.publish == (
        f"room.{ROOM}.msg.{USER}",
        f"room.{ROOM}.sig.{USER}.*",
        f"ctl.{USER}.deliver",
        "$JS.FC.ROOMS.*.*",
        "$JS.FC.*.*.ROOMS.*.*",
    )
    assert result.subscribe == (
        f"_INBOX_{USER}.>",
        f"dlv.{USER}.*",
        f"ev.{USER}",
        f"room.{ROOM}.sig.*.all",
        f"room.{OTHER_ROOM}.sig.*.all",
        f"room.{ROOM}.sig.*.{USER}",
    )


@given(st.lists(st.text("abcdefghijklmnopqrstuvwxyz234567", min_size=26, max_size=26), max_size=20))
def test_subjects_name_the_user_except_shared_ones(rooms: list[str]) -> None:
    result = permissions_for(Grants(USER, tuple(rooms), tuple(rooms)))
    broadcasts = {f"room.{room}.sig.*.all" for room in rooms}
    assert broadcasts.isdisjoint(result.publish)
    own_subjects = {*result.publish, *result.subscribe} - {"$JS.FC.ROOMS.*.*", "$JS.FC.*.*.ROOMS.*.*"} - broadcasts
    assert len(own_subjects) == 3 * len(set(rooms)) + 4
    assert all(USER in subject for subject in own_subjects)


def test_empty_permissions_deny_everything() -> None:
    assert Permissions((), ()).claims() == {"pub": {"deny": [">"]}, "sub": {"deny": [">"]}}
    assert ALLOW_ALL.claims() == {"pub": {"allow": [">"]}, "sub": {"allow": [">"]}}
