"""Searches the audit logs of all nodes."""

from operator import attrgetter

from pydantic import Field

from unibus.apps.ui.routes.table import Call, Params, RouteTable
from unibus.apps.ui.views.audit import AuditEntryView, AuditView, audit_entry_view
from unibus.client._admin.admin import read_audit_logs

PAGE_SIZE = 200  # entries
routes = RouteTable()


class _Filter(Params, str_strip_whitespace=True, str_to_lower=True):
    actor: str = ""
    text: str = ""
    outcome: str = ""
    first: int = Field(0, ge=0)

    def matches(self, entry: AuditEntryView) -> bool:
        action = f"{entry.description} {entry.action} {entry.target} {entry.room} {entry.details}"
        searchable = f"{action} {entry.origin} {entry.actor} {entry.device} {entry.node}".lower()
        return self.actor in entry.actor.lower() and self.outcome in entry.outcome and self.text in searchable


@routes.get("/api/audit")
async def _search_audit_logs(call: Call, params: _Filter) -> AuditView:
    admin = call.client.admin
    newest: list[AuditEntryView] = []
    nodes = set()
    total = 0
    async for page in read_audit_logs(admin):
        directory = admin.directory
        views = (audit_entry_view(page.node, entry, directory) for entry in page.entries)
        matches = list(filter(params.matches, views))
        newest = sorted([*newest, *matches], key=attrgetter("at", "number"), reverse=True)[: params.first + PAGE_SIZE]
        nodes.add(page.node)
        total += len(matches)
    entries = newest[params.first :]
    return AuditView(entries=entries, first=params.first, page_size=PAGE_SIZE, total=total, nodes=sorted(nodes))
