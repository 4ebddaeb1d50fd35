"""Shows how a whole server is doing. No browser can download a backup, or displace one with a newer one."""

import getpass
import shlex
import shutil
import time
from dataclasses import replace

from yarl import URL

from unibus._errors import describe_os_error
from unibus._machine.server_layout import ServerLayout
from unibus._util.files import read_text
from unibus._util.version import __version__, build_id
from unibus.apps.pager.self_test.certificate import read_validity
from unibus.apps.pager.self_test.probes import measure_heartbeat_age
from unibus.apps.pager.self_test.verdict import ROOM_PROBLEM, Evidence, ServerEvidence, find_failure
from unibus.apps.pager.system.problems import find_backup_problem, load_backup_status, load_omitted_rooms
from unibus.apps.ui.routes.table import Audience, Call, RouteTable
from unibus.apps.ui.session.session import Session
from unibus.apps.ui.views.operations import BackupView
from unibus.apps.ui.views.server import TileView, certificate_tile, disk_tile, monitor_tile, self_test_tile
from unibus.errors import NotFoundError

_ROOM_ADVICE = "Other rooms are not affected. To repair the room or revoke its sources, see Status and Needs attention."
routes = RouteTable()


@routes.get("/api/server", Audience.ADMINISTRATOR)
async def _describe_server(call: Call) -> dict[str, TileView]:
    layout = ServerLayout.load()
    status = call.session.status
    now = time.time()
    return {
        "Self-test": await _describe_self_test(call.session),
        "Outside monitor": monitor_tile(status.monitor_host, status.pinged_at, now),
        "Disk space": _describe_disk(layout),
        "Certificate": certificate_tile(read_validity(layout), now),
        "Version": TileView(value=__version__, detail=f"Build {build_id()}"),
    }


async def _describe_self_test(session: Session) -> TileView:
    failure = session.find_failure(pushes_work=not session.status.phone_problems)
    has_room_problem = bool(session.status.room_problems)
    if failure is None and session.probes:  # the last probe can be minutes old
        reasons = await session.probes.ask_gateway()
        failure = find_failure(Evidence(server=ServerEvidence(gateway_reasons=reasons)))
        has_room_problem |= "room-lost" in (reasons or ())
    if failure is None and has_room_problem:
        failure = replace(ROOM_PROBLEM, detail=_ROOM_ADVICE)
    evidence = session.probes.evidence if session.probes and session.has_evidence else None
    age = measure_heartbeat_age(session.feeds.values(), session.own_gateway)
    return self_test_tile(failure, evidence, None if age is None else time.time() - age)


def _describe_disk(layout: ServerLayout) -> TileView:
    try:
        usage = shutil.disk_usage(layout.data_dir if layout.has_live_bus() else layout.root)
    except OSError as error:
        return TileView(value="Unknown", detail=describe_os_error(error))
    return disk_tile(usage.free, usage.total)


@routes.get("/api/backups", Audience.ADMINISTRATOR)
async def _describe_backups(call: Call) -> BackupView:
    status = load_backup_status(call.client)
    if status is None:
        raise NotFoundError("this machine does not back up a whole server: see unibus service status")
    problem = find_backup_problem(call.client)
    return BackupView(
        at=status.succeeded_at or None,
        bytes=status.size,
        directory=status.directory,
        shares_disk=status.shares_disk,
        problem=problem._asdict() if problem else None,
        omitted_rooms=sorted(load_omitted_rooms(call.client).names.values()),
        copy_command=_suggest_copy(status.directory),
    )


def _suggest_copy(directory: str) -> str:
    layout = ServerLayout.load()
    if layout.in_compose:
        return shlex.join(["docker", "compose", "cp", f"unibus:{directory}/.", "unibus-backups"])
    if layout.in_container:
        return shlex.join(["docker", "cp", f"unibus:{directory}/.", "unibus-backups"])
    host = URL(read_text(layout.origin_path)).host
    return shlex.join(["rsync", "-a", f"{getpass.getuser()}@{host}:{directory}/", "unibus-backups"])
