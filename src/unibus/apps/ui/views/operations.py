"""The audit log, the nodes and the use of storage."""

from pydantic import JsonValue

from unibus.apps.ui.views import View
from unibus.apps.ui.views.rooms import RetentionView


class AuditEntryView(View):
    """An audit entry, with handles and room names in place of keys and ids. `device` is the actor's, if known."""

    number: int
    at: float
    actor: str
    device: str
    action: str
    target: str
    outcome: str
    origin: str
    details: str


class AuditView(View):
    """The newest matching entries, and the number of all matches."""

    entries: list[AuditEntryView]
    total: int


class NodeView(View):
    """A node, with its health report as the HTTP API defines it, or with the reason why there is none."""

    name: str
    url: str
    health: dict[str, JsonValue] | None
    error: str | None


class RoomStorageView(View):
    """The number and total size of a room's files."""

    name: str
    files: int
    bytes: int
    retention: RetentionView
