"""The self-test's verdict, its timing, and the certificate that it reads."""

import asyncio
from datetime import timedelta
from pathlib import Path
from types import SimpleNamespace

import pytest
from aiohttp import web

from tests.support.pki import LocalCA
from unibus._machine.server_layout import INSTANCE_HEADER, INSTANCE_VARIABLE, ServerLayout
from unibus._util.tasks import cancel_tasks
from unibus.apps import _public_address
from unibus.apps._public_address import AddressResult, probe_address
from unibus.apps._sources.checks import OWN_PERIOD
from unibus.apps._web import serve
from unibus.apps.gateway import health
from unibus.apps.pager import changes, pinger
from unibus.apps.pager.phones import delivery, webpush
from unibus.apps.pager.self_test import probes, verdict
from unibus.apps.pager.self_test.certificate import find_renewal_problem, read_validity
from unibus.apps.pager.self_test.verdict import Evidence, Failure, ServerEvidence, find_failure
from unibus.apps.pager.system import backlog, status
from unibus.apps.pager.system.room_problems import describe_lost_room

DOMAIN = "home.example.org"
FAILS = AddressResult("fails", "connection refused")


def gateway_says(*reasons: str) -> ServerEvidence:
    return ServerEvidence(gateway_reasons=frozenset(reasons))


@pytest.mark.parametrize(
    ("evidence", "cause"),
    [
        (Evidence(), None),
        (Evidence(heartbeat_age=OWN_PERIOD / 2 + health.CHECK_INTERVAL), None),
        (Evidence(heartbeat_age=OWN_PERIOD), "heartbeat"),
        (Evidence(server=ServerEvidence(AddressResult("never-answered", "connection refused"))), None),
        (Evidence(server=ServerEvidence(FAILS)), "address"),
        (Evidence(server=ServerEvidence(FAILS), heartbeat_age=OWN_PERIOD), "heartbeat"),
        (Evidence(server=ServerEvidence(FAILS), failing_room="ops"), "reader"),
        (Evidence(server=ServerEvidence(FAILS, has_certificate_expired=True)), "certificate"),
        (Evidence(server=ServerEvidence(gateway_reasons=None), heartbeat_age=OWN_PERIOD), "gateway"),
        (Evidence(server=gateway_says("storage-full", "other"), heartbeat_age=OWN_PERIOD), "storage"),
        (Evidence(server=ServerEvidence(is_disk_full=True), is_disconnected=True), "storage"),
        (Evidence(server=gateway_says("revoked")), "heartbeat"),
        (Evidence(server=gateway_says("task-failed")), "task"),
        (Evidence(server=gateway_says("bus-unreachable"), is_disconnected=True, failing_room="ops"), "bus"),
        (Evidence(server=gateway_says("room-lost")), None),
        (Evidence(server=gateway_says("room-lost"), pushes_work=False), "push"),
        (Evidence(server=gateway_says("room-lost").for_hosted_user()), None),
        (Evidence(server=ServerEvidence(FAILS).for_hosted_user()), None),
    ],
)
def test_verdict(evidence: Evidence, cause: str | None) -> None:
    failure = find_failure(evidence)
    assert (failure.cause if failure else None) == cause


def test_the_public_detail_names_no_room() -> None:
    failure = find_failure(Evidence(failing_room="secret"))
    assert failure is not None
    assert "secret" in failure.title
    assert "secret" not in failure.detail


def test_the_real_intervals_page_with_the_cause_within_15_minutes() -> None:
    probe_time = max(_public_address.TIMEOUT, probes.GATEWAY_TIMEOUT)
    gateway_knows = OWN_PERIOD / 2 + 2 * health.CHECK_INTERVAL
    pager_knows = gateway_knows + probes.INTERVAL + 2 * probe_time
    noticed = max(pager_knows, verdict.MAX_HEARTBEAT_AGE) + changes.MAX_INTERVAL
    assert noticed + max(status.MAX_SILENT_OUTAGE, pinger.INTERVAL) + backlog.RECHECK_DELAY < 15 * 60
    address_noticed = probes.INTERVAL + 2 * probe_time
    assert address_noticed + status.MAX_SILENT_ADDRESS_FAILURE + backlog.RECHECK_DELAY < 15 * 60
    # A late heartbeat does not page before its cause is known, and neither do fewer than three failed probes.
    assert pager_knows < verdict.MAX_HEARTBEAT_AGE + status.MAX_SILENT_OUTAGE
    assert 3 * (probes.RETRY_INTERVAL + probe_time) < status.MAX_SILENT_OUTAGE


def test_whatever_a_dropped_line_breaks_is_retried_while_its_notice_waits() -> None:
    assert probes.RETRY_INTERVAL + 2 * _public_address.TIMEOUT < backlog.RECHECK_DELAY
    assert pinger.INTERVAL + pinger.TIMEOUT < backlog.RECHECK_DELAY
    assert delivery.MAX_RETRY_DELAY + 2 * webpush.TIMEOUT < backlog.RECHECK_DELAY


ADDRESS = verdict.ADDRESS_FAILS
BUS = verdict.DISCONNECTED
LATE = verdict.NOT_DELIVERING
GATEWAY = verdict.GATEWAY_DOWN
TIMELINES = {
    "new addresses": ([*[ADDRESS] * 10, None] * 2, {}),
    "a new address after a start": ([BUS, *[ADDRESS] * 6, BUS, None], {}),
    "a lost address": ([ADDRESS] * 11, {10: ADDRESS}),
    "another failure meanwhile": ([ADDRESS, *[BUS] * 4], {4: BUS}),
    "the address and another cause in turn": ([ADDRESS, BUS] * 6, {10: ADDRESS}),
    "blips": ([BUS, BUS, None, LATE, LATE, None], {}),
    "a reminder": ([BUS] * 10, {3: BUS, 8: BUS}),
    "links that recover in turn": ([*[BUS] * 4, LATE, LATE, None], {3: BUS}),
    "alternating causes": ([BUS, LATE] * 4, {3: LATE}),
    "a new cause": ([*[GATEWAY] * 4, BUS, LATE, BUS, BUS], {3: GATEWAY, 7: BUS}),
}


@pytest.mark.parametrize(("each_minute", "pages"), TIMELINES.values(), ids=TIMELINES)
async def test_when_failures_page(
    monkeypatch: pytest.MonkeyPatch, each_minute: list[Failure | None], pages: dict[int, Failure]
) -> None:
    system = status.SystemStatus(changes.Changes())
    first_shown: dict[str, tuple[int, str]] = {}
    for minute, failure in enumerate(each_minute):
        monkeypatch.setattr(status, "time", SimpleNamespace(monotonic=lambda now=1 + minute * 60: now))
        system.track_outage(failure)
        if notice := system.describe_outage(is_hosted=False):
            first_shown.setdefault(notice.id, (minute, notice.title))
    assert list(first_shown.values()) == [(minute, failure.title) for minute, failure in pages.items()]


def test_each_room_is_reminded_by_itself(monkeypatch: pytest.MonkeyPatch) -> None:
    system = status.SystemStatus(changes.Changes())
    first_shown: dict[str, int] = {}
    for minute in range(9):
        monkeypatch.setattr(status, "time", SimpleNamespace(monotonic=lambda now=minute * 60: now))
        rooms = ["ops"] if minute < 2 else ["ops", "jobs"]
        system.track_rooms([describe_lost_room(room, "removed") for room in rooms])
        for notice in system.describe_rooms(is_hosted=False):
            first_shown.setdefault(notice.id, minute)
    assert list(first_shown.values()) == [0, 2, 5, 7]


@pytest.fixture
def layout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> ServerLayout:
    """The files of a running server with a domain, and without a gateway."""
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.setattr(ServerLayout, "find_proxy", lambda _: "http://127.0.0.1:1")
    monkeypatch.setenv(INSTANCE_VARIABLE, "own")
    layout = ServerLayout.load()
    layout.serve_dir.mkdir(parents=True)
    layout.origin_path.write_text(f"https://{DOMAIN}")
    layout.caddyfile_path.write_text(f"\n{DOMAIN} {{\n}}\n")
    return layout


def issue(layout: ServerLayout, authority: str, lifetime_days: float, days_left: float) -> None:
    directory = layout.serve_dir / "caddy/certificates" / authority / DOMAIN
    directory.mkdir(parents=True)
    LocalCA(directory).server(DOMAIN, starts_in=timedelta(days_left - lifetime_days), expires_in=timedelta(days_left))


@pytest.mark.parametrize(
    ("lifetime_days", "days_left", "warns"),
    [(90, 29, False), (90, 14, True), (6, 2, False), (6, 0.5, True), (90, -1, False)],
)
def test_the_warning_depends_on_the_lifetime(
    layout: ServerLayout, lifetime_days: float, days_left: float, warns: bool
) -> None:
    issue(layout, "current", lifetime_days, days_left)
    issue(layout, "former", 90, -100)
    assert (find_renewal_problem() is not None) == warns


async def test_an_expired_certificate_counts_only_while_caddy_serves_the_domain(layout: ServerLayout) -> None:
    issue(layout, "current", 90, -1)
    server = probes.ServerProbes("https://127.0.0.1:1", layout)
    probed = asyncio.Event()
    task = asyncio.create_task(server.run(probed.set))
    await probed.wait()
    await cancel_tasks(task)
    assert server.evidence is not None
    assert find_failure(Evidence(server=server.evidence)) == verdict.CERTIFICATE_EXPIRED
    layout.caddyfile_path.write_text("http://:8480 {\n}\n")
    assert read_validity(layout) is None


async def test_only_the_servers_own_response_counts(layout: ServerLayout) -> None:
    responders = iter(["another", "own", "another"])

    async def respond(_request: web.Request) -> web.Response:
        return web.Response(headers={INSTANCE_HEADER: next(responders)})

    app = web.Application()
    app.router.add_get("/readyz", respond)
    async with serve(app) as url:
        states = [(await probe_address(str(url), layout)).state for _ in range(3)]
    assert states == ["never-answered", "works", "fails"]
    assert (await probe_address("http://127.0.0.1:1", layout)).state == "never-answered"
