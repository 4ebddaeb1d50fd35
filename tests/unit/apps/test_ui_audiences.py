"""The exact routes of the public listener. Add one here only if a thief with a phone may use it."""

from collections import defaultdict
from pathlib import Path
from unittest.mock import Mock

from unibus import Profile
from unibus.apps.ui.hosting import Host
from unibus.apps.ui.public import PublicGuard, PublicOptions
from unibus.apps.ui.routes.table import Audience, audience_of

ORIGIN = "https://chat.example.org"
EXPECTED = {
    Audience.SIGNED_OUT: {"POST pair", "POST host", "POST invite", "POST join"},
    Audience.HOSTED: {"GET browsers", "POST browsers/add", "POST rooms/{room}/leave", "POST warnings/dismiss"},
    Audience.PAIRED: {
        "GET attention",
        "GET devices/revoked",
        "GET events",
        "GET rooms/{room}",
        "GET rooms/{room}/around",
        "GET rooms/{room}/changes",
        "GET rooms/{room}/files/{blob}",
        "GET rooms/{room}/frames/{position}",
        "GET rooms/{room}/items",
        "GET rooms/{room}/messages/{id}",
        "GET rooms/{room}/messages/{id}/body",
        "GET rooms/{room}/messages/{id}/data",
        "GET rooms/{room}/messages/{id}/source",
        "GET rooms/{room}/newer",
        "GET rooms/{room}/older",
        "GET rooms/{room}/search",
        "GET rooms/{room}/topic",
        "GET session",
        "GET users",
        "POST direct",
        "POST invitations/{room}/accept",
        "POST invitations/{room}/decline",
        "POST preferences/set_theme",
        "POST preview",
        "POST rooms/{room}/files",
        "POST rooms/{room}/messages",
        "POST rooms/{room}/messages/{id}/delete",
        "POST rooms/{room}/notifications/set_level",
        "POST rooms/{room}/read",
        "POST rooms/{room}/visit",
        "POST subscribe",
    },
}


def test_who_may_use_each_public_route(tmp_path: Path) -> None:
    guard = PublicGuard(Mock(), {}, ORIGIN)
    host = Host(Mock(), Profile("ada", ORIGIN, tmp_path / "ada.nk"), PublicOptions(ORIGIN, 0))
    declared = defaultdict(set)
    for route in guard.routes() + host.routes():
        declared[audience_of(route.handler)].add(f"{route.method} {route.path.removeprefix('/api/')}")
    assert declared == EXPECTED
