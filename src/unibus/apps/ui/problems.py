"""The problems of the system itself, which the interface and `unibus pending` list."""

import os

import platformdirs

from unibus import Client
from unibus.admin import NodeHealth
from unibus.apps.ui.notifications.notice import Notice

# The hours after the last backup in which the next is overdue. Without a backup user they end, because that one may
# have been taken by hand.
BACKUP_OVERDUE = range(26, 8 * 24)


async def fetch_problems(client: Client) -> list[Notice]:
    """Return the problems of the bus, and of this machine's nightly backup. The client must be an admin's."""
    directory = client.admin.directory
    config = platformdirs.user_config_path()
    scheduled = any(
        user.role == "backup" and user.id not in directory.revoked_users for user in directory.users.values()
    )
    # The unit writes this file. A node knows only that it has sent a backup, and not whether that was stored.
    failed = all(map(os.path.exists, [config / "unibus/backup-failed", config / "systemd/user/unibus-backup.timer"]))
    return find_problems(await client.admin.health(), scheduled=scheduled, failed=failed)


def find_problems(nodes: list[NodeHealth], *, scheduled: bool = False, failed: bool = False) -> list[Notice]:
    """Return what is wrong with a bus's nodes and backups. An id stays the same for as long as its problem lasts."""
    found = {}
    if failed:
        found["The nightly backup failed"] = "on its host, see journalctl --user -u unibus-backup"
    for node in nodes:
        if node.health is None:
            found[f"Cannot reach {node.url}"] = node.error.message if node.error else ""
        elif node.health.status != "ok":
            for reason in node.health.reasons or [node.health.status]:
                condition = "low on disk space" if "disk space" in reason else "degraded"
                title = f"{node.url} is {condition}"
                found[title] = f"{found[title]}; {reason}" if title in found else reason
    ages = []
    for node in nodes:
        health = node.health
        if health and health.time and health.last_backup is not None:
            ages.append(health.time - health.last_backup)
    # A node that does not say may have sent the latest one.
    hours = int(min(ages, default=0) // 3600) if len(ages) == len(nodes) else 0
    if hours in BACKUP_OVERDUE or (scheduled and hours >= BACKUP_OVERDUE.stop):
        last = f"was {hours} hours ago" if hours in BACKUP_OVERDUE else "was over a week ago, if there was any"
        found["The backup is overdue"] = f"the last one {last}: check its job, or run unibus backup FILE"
    return [Notice(title, title, body, title, priority=4) for title, body in found.items()]
