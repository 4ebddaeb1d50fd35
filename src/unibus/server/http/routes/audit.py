"""Records rejected requests in the audit log, and serves the log to admins."""

from aiohttp import web

from unibus._errors import NonceUnknownError
from unibus.errors import ForbiddenError, UnibusError
from unibus.model.api.schemas import AuditPage
from unibus.server.http.auth import Authenticator
from unibus.server.http.body import json_response
from unibus.server.http.operations import Auth, Operation, ResponseSpec
from unibus.server.http.parameters import AFTER_ENTRY, LIMIT, MAX_ENTRY, MAX_WAIT_SECONDS, WAIT, page_size, query_int
from unibus.server.services.audit import ACTOR, ORIGIN, AuditLog
from unibus.server.services.authorizer import Authorizer


class RequestAuditor:
    """Sets each request's audit context and records rejections."""

    def __init__(self, audit: AuditLog) -> None:
        self._audit = audit

    def on_start(self, request: web.Request) -> None:
        """Set the origin and clear the actor."""
        ORIGIN.set(request.remote or "-")
        ACTOR.set("-")

    def on_finish(self, request: web.Request, status: int, error: UnibusError | None, seconds: float) -> None:  # noqa: ARG002 - protocol signature
        """Record the request if it was rejected."""
        # Expired server nonces are routine after a restart and would crowd out real rejections.
        if error is not None and status < 500 and not isinstance(error, NonceUnknownError):
            resource = request.match_info.route.resource
            route = resource.canonical if resource is not None else "none"
            self._audit.record_rejection(f"{request.method} {route}", error, actor=ACTOR.get())


class AuditApi:
    """The audit log endpoint."""

    def __init__(self, authenticator: Authenticator, authorizer: Authorizer, audit: AuditLog, node: str) -> None:
        self._authenticator = authenticator
        self._authorizer = authorizer
        self._audit = audit
        self._node = node

    def operations(self) -> list[Operation]:
        """Return the operation declarations."""
        return [
            Operation(
                "GET",
                "/v1/audit",
                self.list_audit_entries,
                Auth.USER,
                [ResponseSpec(200, "A page of entries", AuditPage)],
                parameters=(AFTER_ENTRY, LIMIT, WAIT),
                errors=(ForbiddenError,),
            )
        ]

    async def list_audit_entries(self, request: web.Request) -> web.Response:
        """List this node's audit log entries. Requires an admin."""
        caller = await self._authenticator.authenticate(request)
        self._authorizer.require_admin(caller.user)
        after, limit = query_int(request.query, "after", 0, MAX_ENTRY), page_size(request.query)
        wait = query_int(request.query, "wait", 0, MAX_WAIT_SECONDS)
        if wait:
            await self._audit.wait(after, wait)
            # The device or the role may have been revoked during the wait.
            self._authorizer.require_admin(self._authenticator.require_active(caller.device))
        return json_response(AuditPage(node=self._node, entries=await self._audit.read(after, limit)))
