"""The problems of the system itself, which the interface and `unibus pending` list."""

import os
import re
import shutil
import time
from collections import defaultdict
from collections.abc import Iterable
from contextlib import suppress

import platformdirs
from yarl import URL

from unibus import Client
from unibus._machine.backup_status import BackupStatus, Problem
from unibus._machine.omitted_rooms import OmittedRooms, describe_omission
from unibus._machine.server_layout import ServerLayout
from unibus._util.addresses import is_loopback
from unibus._util.text import sanitize, shorten
from unibus.admin import Health, NodeHealth
from unibus.apps._server import has_gateway
from unibus.apps._sources.checks import own_room_name
from unibus.apps._sources.diagnosis import OWN_ROOM_ADVICE
from unibus.apps._sources.management import find_gateway_handle
from unibus.apps.pager.notice import Notice
from unibus.apps.pager.self_test.certificate import find_renewal_problem
from unibus.apps.pager.system.lost_nodes import TAG_PREFIX, LostNodes
from unibus.apps.pager.system.storage import Content, Usage, describe_shortage, find_shortages, omit_shortages
from unibus.errors import UnibusError

# The hours after the last backup in which the next is overdue. Without a backup user they end, because that one may
# have been taken by hand.
BACKUP_OVERDUE = range(26, 8 * 24)
OMISSION_NOTICE_SECONDS = 24 * 3600
_MAX_TITLE_NAMES = 60  # characters
# What a node's reason means to its owner, by the reason's code.
_CONDITIONS = {
    "disk-low": "is low on disk space",
    "messages-nearly-full": "has almost no space left for messages",
    "messages-unwritable": "cannot store messages",
    "blobs-nearly-full": "has almost no space left for files",
    "broker-down": "cannot deliver messages",
    "not-durable": "could lose messages in a power cut",
    "overloaded": "cannot keep up with its messages",
    "clock": "has the wrong time",
    "certificate": "has a problem with its certificate",
    "node-key-unconfirmed": "has a key that no admin has confirmed",
    "data-damaged": "has damaged data",
    "node-down": "has lost contact with another node",
    "task-failed": "has a background task that keeps failing",
}
# The problems of a whole cluster, which several of its nodes report.
_CLUSTER_CONDITIONS = {
    "replica-missing": "has too few replicas",
    "history-unconfirmed": "serves history that it could not confirm",
    "node-removed": "has a node that was removed",
    "peer-data-loss": "has lost data",
}


def has_duties(client: Client) -> bool:
    """Return whether `fetch_problems` can have any for this user: an admin, or the owner of a whole server."""
    return client.user_id in client.admin.directory.admins or load_backup_status(client) is not None


async def fetch_problems(client: Client, known: Iterable[Notice] = ()) -> list[Notice]:
    """Return the problems of the bus, and of the server on this machine. Only an admin gets those of the nodes.

    A lost node among the `known` problems stays lost while no node can tell, so that it gets no false all-clear.
    """
    directory = client.admin.directory
    problems = [
        find_backup_problem(client),
        _find_new_omission(client),
        find_renewal_problem(),
        await _find_heartbeat_problem(client),
    ]
    notices = [_to_notice(*problem) for problem in problems if problem]
    if client.user_id not in directory.admins:
        return notices
    config = platformdirs.user_config_path()
    scheduled = any(
        user.role == "backup" and user.id not in directory.revoked_users for user in directory.users.values()
    )
    # The unit writes this file. A node knows only that it has sent a backup, and not whether that was stored.
    failed = all(map(os.path.exists, [config / "unibus/backup-failed", config / "systemd/user/unibus-backup.timer"]))
    nodes = await client.admin.health()
    if not LostNodes(nodes).is_known:
        notices += [notice for notice in known if notice.tag.startswith(TAG_PREFIX)]
    shortages = _find_bus_shortages(client, nodes)
    for content, usage in shortages.items():
        advice = await describe_shortage(client, content, usage)
        notices.append(_to_notice(f"The space for {content} is running out", advice))
    nodes = [omit_shortages(node, shortages) for node in nodes]
    if load_backup_status(client):  # it knows more about its backups than the nodes do
        return notices + find_node_problems(nodes, _read_origin())
    return notices + find_problems(nodes, scheduled=scheduled, failed=failed)


async def _find_heartbeat_problem(client: Client) -> tuple[str, str] | None:
    """Without the gateway's heartbeat, a whole server's self-test cannot show that an alert is stored and read."""
    status = load_backup_status(client)
    if status is None or not has_gateway() or client.user_id not in client.admin.directory.admins:
        return None
    rooms = await client.rooms(on_missing=lambda _error: None, on_invalid=lambda _room_id, _error: None)
    handle = find_gateway_handle(client)
    own_rooms = [room for room in rooms if room.name == own_room_name(handle) and not room.archived]
    if any(room.members.get(handle) in {"owner", "member"} for room in own_rooms):
        return None
    return "The server cannot test whether alerts arrive", f"on the server, {OWN_ROOM_ADVICE}"


def _find_bus_shortages(client: Client, nodes: list[NodeHealth]) -> dict[Content, Usage]:
    free_disk = None
    if load_backup_status(client):  # the node is on this machine
        with suppress(OSError):  # the node reports a data directory that it cannot use
            free_disk = shutil.disk_usage(ServerLayout.load().data_dir).free
    shortages: dict[Content, Usage] = {}
    for node in nodes:
        if node.health:
            shortages |= find_shortages(node.health, free_disk)
    return shortages


def find_backup_problem(client: Client) -> Problem | None:
    """Return what is wrong with a whole server's backups, if this machine takes them."""
    status = load_backup_status(client)
    return status.find_problem(time.time(), client.admin.directory.revoked_devices) if status else None


def _find_new_omission(client: Client) -> Problem | None:
    """Return the news that the nightly backup has begun to leave out a room. It lasts a day, so it notifies once."""
    omitted = load_omitted_rooms(client)
    if time.time() - omitted.new_since > OMISSION_NOTICE_SECONDS:
        return None
    names = shorten(sanitize(", ".join(sorted(omitted.new_names))), _MAX_TITLE_NAMES)
    advice = f"to fit on the disk, it {describe_omission(omitted.new_names)}: a larger disk brings them back"
    return Problem(f"The nightly backup now leaves out {names}", advice)


def load_omitted_rooms(client: Client) -> OmittedRooms:
    """Return the rooms that this machine's backups of the client's bus leave out."""
    with suppress(UnibusError):  # the next backup reports a file that it cannot use
        omitted = OmittedRooms.load(ServerLayout.load().root)
        if omitted.bus == client.id:
            return omitted
    return OmittedRooms()


def load_backup_status(client: Client) -> BackupStatus | None:
    """Return the status of a whole server's backups, if this machine takes them for the client's bus."""
    with suppress(UnibusError):  # the server replaces a damaged file
        status = BackupStatus.load(ServerLayout.load().root)
        if status and status.bus == client.id:
            return status
    return None


def find_problems(nodes: list[NodeHealth], *, scheduled: bool = False, failed: bool = False) -> list[Notice]:
    """Return what is wrong with a bus's nodes and backups. An id stays the same for as long as its problem lasts."""
    notices = []
    if failed:
        notices.append(_to_notice("The nightly backup failed", "on its host, see journalctl --user -u unibus-backup"))
    notices += find_node_problems(nodes)
    ages = []
    for node in nodes:
        health = node.health
        if health and health.time and health.last_backup is not None:
            ages.append(health.time - health.last_backup)
    # A node that does not say may have sent the latest one.
    hours = int(min(ages, default=0) // 3600) if len(ages) == len(nodes) else 0
    if hours in BACKUP_OVERDUE or (scheduled and hours >= BACKUP_OVERDUE.stop):
        last = f"was {hours} hours ago" if hours in BACKUP_OVERDUE else "was over a week ago, if there was any"
        advice = f"the last backup {last}: check the backup job, or run unibus backup FILE"
        notices.append(_to_notice("The backup is overdue", advice))
    return notices


def find_node_problems(nodes: list[NodeHealth], origin: str = "") -> list[Notice]:
    """Return what is wrong with the nodes. A whole server's only node is named by the server's public `origin`."""
    lost = LostNodes(nodes)
    found = defaultdict[str, list[str]](list)
    for node in nodes:
        name = _name_server(origin or node.url) if len(nodes) == 1 else f"The node {URL(node.url).authority}"
        if node.health is None:
            if not lost.explains_silence:
                found[f"{name} does not respond"].append(node.error.message if node.error else "")
        elif node.health.status != "ok":
            for reason in node.health.reasons or [node.health.status]:
                if lost.explains(node.health, reason):
                    continue
                code = node.health.reason_codes.get(reason, "")
                condition = _CONDITIONS.get(code, "has a problem")
                if code in _CLUSTER_CONDITIONS:
                    found[f"The cluster {_CLUSTER_CONDITIONS[code]}"].append(reason)
                elif code in {"", "data-damaged"} and _names_other_node(node.health, reason):
                    found[f"The cluster {condition}"].append(f"{node.health.node} reports: {reason}")
                else:
                    found[f"{name} {condition}"].append(reason)
    notices = [_to_notice(title, "; ".join(dict.fromkeys(reasons))) for title, reasons in found.items()]
    return lost.describe() + notices


def _names_other_node(health: Health, reason: str) -> bool:
    """A healthy node also reports the faults of other nodes, such as a broken link between them."""
    peers = health.cluster.nodes if health.cluster else []
    return any(re.search(rf"\b{re.escape(peer.name)}\b", reason) for peer in peers if peer.name != health.node)


def _name_server(url: str) -> str:
    host = URL(url).host
    return host if host and not is_loopback(host) else "The server"


def _read_origin() -> str:
    with suppress(OSError):  # the problem matters more than the server's name
        return ServerLayout.load().origin_path.read_text()
    return ""


def _to_notice(title: str, body: str) -> Notice:
    return Notice(title, title, body, title, priority=4)
