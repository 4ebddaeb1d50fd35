"""The audit log, in words and names instead of codes and keys."""

from unibus._util.durations import format_period
from unibus.admin import AuditEntry, DirectorySnapshot
from unibus.apps._rendering.summary import one_line
from unibus.apps.ui.views import View
from unibus.model.sizes import format_size

_DESCRIPTIONS = {
    "blob.delete": "Delete a file",
    "blob.store": "Upload a file",
    "bus.connect": "Connect",
    "bus.create": "Create the bus",
    "bus.send": "Send a message",
    "device.add": "Add a device",
    "device.request": "Ask to link a device",
    "device.revoke": "Revoke a device",
    "invite.create": "Create an invite",
    "invite.withdraw": "Withdraw an invite",
    "log.note": "Add a note",
    "recovery.replace": "Replace the recovery code",
    "room.accept": "Accept an invitation",
    "room.add": "Add a member",
    "room.archive": "Archive a room",
    "room.create": "Create a room",
    "room.delete": "Delete a message",
    "room.leave": "Leave a room",
    "room.purge": "Delete a room's messages and files",
    "room.remove": "Remove a member",
    "room.retention": "Change a room's retention",
    "room.role": "Change a member's role",
    "room.rotate": "Rotate a room's key",
    "room.topic": "Change a room's topic",
    "user.admit": "Add a user",
    "user.join": "Join the bus",
    "user.lock": "Lock a user",
    "user.rekey": "Replace a user key",
    "user.revoke": "Revoke a user",
    "user.role": "Change a user's role",
}
_LIMITS = {"max_age": ("maximum age", format_period), "max_bytes": ("maximum size", format_size)}


class AuditEntryView(View):
    """An audit entry.

    Attributes:
        node: The node in whose log the entry has its `number`.
        device: The actor's, if known.
        description: The `action` in words, or the action's code if there are none.
        room: The name of the room that the entry is about, or "".
    """

    node: str
    number: int
    at: float
    actor: str
    device: str
    action: str
    description: str
    target: str
    room: str
    outcome: str
    origin: str
    details: str


class AuditView(View):
    """A page of the matching entries, newest first.

    Attributes:
        first: How many matches precede this page.
        total: The number of all matches.
        nodes: The nodes whose logs were searched.
    """

    entries: list[AuditEntryView]
    first: int
    page_size: int
    total: int
    nodes: list[str]


def audit_entry_view(node: str, entry: AuditEntry, directory: DirectorySnapshot) -> AuditEntryView:
    """Describe an entry of a node's log."""
    details = {name: _label(directory, str(value)) for name, value in entry.details.items()}
    details.pop("room_name", None)  # its text must not pass for a key
    for name, (label, format_limit) in _LIMITS.items():
        if limit := details.pop(name, None):
            details[label] = format_limit(int(limit)) if limit.isdecimal() else limit
    signer = details.pop("by", "")
    devices = details.pop("device", "")
    target = _label(directory, entry.target or (entry.actor if devices else ""))
    if entry.action == "invite.create" and entry.target in directory.invites:  # the label has both
        details.pop("handle", None)
        details.pop("role", None)
    return AuditEntryView(
        node=node,
        number=entry.number,
        at=entry.at,
        actor=_label(directory, entry.actor),
        device=signer,
        action=entry.action,
        description=_DESCRIPTIONS.get(entry.action, entry.action),
        target=", ".join(f"{target}/{name}" for name in devices.split(",")) if devices else target,
        room=one_line(str(entry.details.get("room_name", ""))),
        outcome=entry.outcome,
        origin=entry.origin,
        details=", ".join(f"{name}: {value}" for name, value in details.items()),
    )


def _label(directory: DirectorySnapshot, value: str) -> str:
    """Replace a known key of a user, a device or an invite with a short name."""
    if user := directory.users.get(value):
        return user.handle
    if device := directory.devices.get(value):
        return f"{directory.users[device.user_id].handle}/{device.name}"
    if invite := directory.invites.get(value):
        return f"for {invite.reserved_handle or 'anyone'} as {invite.role} (invite {value[:8]}… by {invite.inviter})"
    if handle := directory.device_invites.get(value):
        return f"device token {value[:8]}… by {handle}"
    return value
