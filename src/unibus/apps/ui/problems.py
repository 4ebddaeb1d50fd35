"""The problems of the system itself, which the interface and `unibus pending` list."""

from unibus.admin import NodeHealth
from unibus.apps.ui.notifications.notice import Notice

# The hours after the last backup in which the next is overdue. They end, because that one may have been taken by hand.
BACKUP_OVERDUE = range(26, 8 * 24)


def find_problems(nodes: list[NodeHealth]) -> list[Notice]:
    """Return what is wrong with a bus's nodes. An id stays the same for as long as its problem lasts."""
    found: dict[str, str] = {}
    for node in nodes:
        if node.health is None:
            found[f"Cannot reach {node.url}"] = node.error.message if node.error else ""
        elif node.health.status != "ok":
            for reason in node.health.reasons or [node.health.status]:
                title = f"{node.url} is {'low on disk space' if 'disk space' in reason else 'degraded'}"
                found[title] = f"{found[title]}; {reason}" if title in found else reason
    ages = [
        it.time - it.last_backup for node in nodes if (it := node.health) and it.time and it.last_backup is not None
    ]
    # A node that does not say may have sent the latest one.
    if len(ages) == len(nodes) and (hours := int(min(ages, default=0) // 3600)) in BACKUP_OVERDUE:
        found["The backup is overdue"] = f"the last one was {hours} hours ago: check its job, or run unibus backup FILE"
    return [Notice(title, title, body, title, priority=4) for title, body in found.items()]
