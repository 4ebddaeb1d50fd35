"""The exact routes of the public listener. Add one here only if a thief with a phone may use it."""

from collections import defaultdict
from pathlib import Path
from unittest.mock import Mock

from unibus import Profile
from unibus.apps.ui.public.access import PublicGuard, PublicOptions
from unibus.apps.ui.public.first_run import FirstRun
from unibus.apps.ui.public.hosting import Host
from unibus.apps.ui.routes.table import Audience, audience_of

ORIGIN = "https://chat.example.org"
EXPECTED = {
    Audience.SIGNED_OUT: {
        "POST pair",
        "POST host",
        "POST invite",
        "POST join",
        "POST first-run/describe",
        "POST first-run/start",
        "POST first-run/finish",
    },
    # Nothing here may appoint an admin, link a device, use the recovery code, or return a key or a backup.
    Audience.ADMINISTRATOR: {
        "GET backups",
        "GET hosted",
        "GET invites",
        "GET server",
        "GET sources/next_runs",
        "POST directory/revoke_user",
        "POST hosted/reset",
        "POST invites",
        "POST invites/create_link",
        "POST invites/describe_link",
        "POST invites/{invite}/withdraw",
        "POST phones/pair",
        "POST preferences/set_verified",
        "POST sources",
        "POST sources/expect",
        "POST sources/pause",
        "POST sources/replace_secret",
        "POST sources/resume",
        "POST sources/revoke",
        "POST sources/test",
        "POST sources/watch_gateway",
    },
    Audience.HOSTED: {
        "POST phones/review",
        "POST rooms",
        "POST rooms/{room}/add",
        "POST rooms/{room}/archive",
        "POST rooms/{room}/remove",
        "POST rooms/{room}/rotate",
        "POST rooms/{room}/set_retention",
        "POST rooms/{room}/set_role",
        "POST rooms/{room}/set_topic",
        "POST browsers/add",
        "POST rooms/{room}/leave",
        "POST warnings/dismiss",
    },
    Audience.PAIRED: {
        "GET announcements",
        "GET attention",
        "GET devices/revoked",
        "GET events",
        "GET journal",
        "GET phone-check",
        "GET phones",
        "GET phones/activity",
        "GET rooms/{room}",
        "GET rooms/{room}/around",
        "GET rooms/{room}/changes",
        "GET rooms/{room}/files/{blob}",
        "GET rooms/{room}/frames/{position}",
        "GET rooms/{room}/items",
        "GET rooms/{room}/jobs",
        "GET rooms/{room}/latest",
        "GET rooms/{room}/messages/{id}",
        "GET rooms/{room}/messages/{id}/answer-problem",
        "GET rooms/{room}/messages/{id}/body",
        "GET rooms/{room}/messages/{id}/data",
        "GET rooms/{room}/messages/{id}/source",
        "GET rooms/{room}/newer",
        "GET rooms/{room}/older",
        "GET rooms/{room}/search",
        "GET rooms/{room}/topic",
        "GET session",
        "GET status",
        "GET users",
        "POST announcements/dismiss",
        "POST direct",
        "POST invitations/{room}/accept",
        "POST invitations/{room}/decline",
        "POST phone-check/report",
        "POST phone-check/start",
        "POST phones/unpair",
        "POST invites/is_own",
        "POST preferences/dismiss_restore",
        "POST preferences/set_theme",
        "POST preview",
        "POST rooms/{room}/files",
        "POST rooms/{room}/jobs/cancel",
        "POST rooms/{room}/jobs/dismiss",
        "POST rooms/{room}/jobs/retry",
        "POST rooms/{room}/messages",
        "POST rooms/{room}/messages/{id}/delete",
        "POST rooms/{room}/messages/{id}/acknowledge/{position}",
        "POST rooms/{room}/messages/{id}/deny/{position}",
        "POST rooms/{room}/notifications/set_level",
        "POST rooms/{room}/notifications/snooze",
        "POST rooms/{room}/read",
        "POST rooms/{room}/visit",
        "POST subscribe",
    },
}


def test_who_may_use_each_public_route(tmp_path: Path) -> None:
    guard = PublicGuard(Mock(), {}, ORIGIN)
    profile = Profile("ada", ORIGIN, tmp_path / "ada.nk")
    host = Host(Mock(), profile, PublicOptions(ORIGIN, 0))
    first_run = FirstRun(Mock(), profile, Mock(), ORIGIN)
    declared = defaultdict(set)
    for route in guard.routes() + host.routes() + first_run.routes():
        declared[audience_of(route.handler)].add(f"{route.method} {route.path.removeprefix('/api/')}")
    assert declared == EXPECTED
