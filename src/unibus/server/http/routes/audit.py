"""The HTTP side of the audit trail: notes the origin of requests and each refusal, and serves the trail to admins."""

from aiohttp import web

from unibus.errors import ForbiddenError, NonceUnknownError, UnibusError
from unibus.model.wire import AuditPage
from unibus.server.http.auth import Authenticator
from unibus.server.http.body import answer
from unibus.server.http.operations import Answer, Asker, Operation
from unibus.server.http.parameters import AFTER_ENTRY, LIMIT, LONGEST_WAIT, MAX_ENTRY, WAIT, number, page_size
from unibus.server.services.audit import ACTOR, ORIGIN, Audit
from unibus.server.services.authorizer import Authorizer


class Auditor:
    """Notes in `audit` where requests come from, and every refusal."""

    def __init__(self, audit: Audit) -> None:
        self._audit = audit

    def begins(self, request: web.Request) -> None:
        """See `Watcher.begins`."""
        ORIGIN.set(request.remote or "-")
        ACTOR.set("-")

    def ends(self, request: web.Request, status: int, error: UnibusError | None, seconds: float) -> None:  # noqa: ARG002 - a Watcher's signature
        """See `Watcher.ends`."""
        # Who names a nonce of before a restart is only asked to sign again: that would crowd out what was refused.
        if error is not None and status < 500 and not isinstance(error, NonceUnknownError):
            resource = request.match_info.route.resource
            where = resource.canonical if resource is not None else "none"
            self._audit.refused(f"{request.method} {where}", error, actor=ACTOR.get())


class AuditApi:
    """The handler for reading the trail."""

    def __init__(self, authenticator: Authenticator, gate: Authorizer, audit: Audit, node: str) -> None:
        self._authenticator = authenticator
        self._gate = gate
        self._audit = audit
        self._node = node

    def operations(self) -> list[Operation]:
        """The operation."""
        return [
            Operation(
                "GET",
                "/v1/audit",
                self.audit,
                Asker.USER,
                [Answer(200, "entries", AuditPage)],
                parameters=(AFTER_ENTRY, LIMIT, WAIT),
                problems=(ForbiddenError,),
            )
        ]

    async def audit(self, request: web.Request) -> web.Response:
        """A page of this node's audit trail, for admins."""
        caller = await self._authenticator.authenticate(request)
        self._gate.admin(caller.user)
        after, limit = number(request.query, "after", 0, MAX_ENTRY), page_size(request.query)
        wait = number(request.query, "wait", 0, LONGEST_WAIT)
        if wait:
            await self._audit.wait(after, wait)
            self._gate.admin(caller.user)  # a right may end while one waits
        return answer(AuditPage(node=self._node, entries=await self._audit.read(after, limit)))
