"""Records rejected requests in the audit log, and serves the log to admins."""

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
    """Sets each request's audit context and records rejections."""

    def __init__(self, audit: Audit) -> None:
        self._audit = audit

    def begins(self, request: web.Request) -> None:
        """Set the origin and clear the actor."""
        ORIGIN.set(request.remote or "-")
        ACTOR.set("-")

    def ends(self, request: web.Request, status: int, error: UnibusError | None, seconds: float) -> None:  # noqa: ARG002 - protocol signature
        """Record the request if it was rejected."""
        # Expired server nonces are routine after a restart and would crowd out real rejections.
        if error is not None and status < 500 and not isinstance(error, NonceUnknownError):
            resource = request.match_info.route.resource
            where = resource.canonical if resource is not None else "none"
            self._audit.refused(f"{request.method} {where}", error, actor=ACTOR.get())


class AuditApi:
    """The audit log endpoint."""

    def __init__(self, authenticator: Authenticator, gate: Authorizer, audit: Audit, node: str) -> None:
        self._authenticator = authenticator
        self._gate = gate
        self._audit = audit
        self._node = node

    def operations(self) -> list[Operation]:
        """Return the operation declarations."""
        return [
            Operation(
                "GET",
                "/v1/audit",
                self.audit,
                Asker.USER,
                [Answer(200, "A page of entries", AuditPage)],
                parameters=(AFTER_ENTRY, LIMIT, WAIT),
                problems=(ForbiddenError,),
            )
        ]

    async def audit(self, request: web.Request) -> web.Response:
        """List this node's audit log entries. Requires an admin."""
        caller = await self._authenticator.authenticate(request)
        self._gate.admin(caller.user)
        after, limit = number(request.query, "after", 0, MAX_ENTRY), page_size(request.query)
        wait = number(request.query, "wait", 0, LONGEST_WAIT)
        if wait:
            await self._audit.wait(after, wait)
            self._gate.admin(caller.user)  # the role may have been revoked during the wait
        return answer(AuditPage(node=self._node, entries=await self._audit.read(after, limit)))
