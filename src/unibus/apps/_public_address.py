"""Requests a whole server's own public address, as a sender would. That tests DNS, proxies, TLS and Caddy."""

import logging
from dataclasses import dataclass
from typing import Literal

from yarl import URL

from unibus._errors import UnreachableError, describe_os_error
from unibus._machine.server_layout import INSTANCE_HEADER, ServerLayout
from unibus._util import files
from unibus.apps import outbound

TIMEOUT = 15.0  # seconds; longer than Caddy waits for a frozen interface
_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class AddressResult:
    """The outcome of one request.

    Attributes:
        state: `never-answered` is no failure, because some routers cannot reach their own public address.
        cause: Unless the address works, a clause such as "the certificate is not valid: certificate has expired".
    """

    state: Literal["works", "fails", "never-answered"]
    cause: str = ""


async def probe_address(origin: str, layout: ServerLayout) -> AddressResult:
    """Find out whether `origin` leads to this server. Only a process that `unibus serve` has started can tell.

    Caddy marks its response, so the address also works while a part behind Caddy is down.
    """
    cause = await _request(origin, layout.instance)
    has_answered = True
    try:
        if cause:
            has_answered = files.read_text(layout.answered_path) == origin
        else:
            files.replace_if_changed(layout.answered_path, origin)
    except OSError as error:
        _log.warning("cannot remember whether %s has answered: %s", origin, describe_os_error(error))
    if not cause:
        return AddressResult("works")
    return AddressResult("fails" if has_answered else "never-answered", cause)


async def _request(origin: str, instance: str) -> str:
    """Return what went wrong, or an empty string."""
    if not instance:
        return "this process was not started by unibus serve"
    try:
        async with outbound.request("GET", URL(origin) / "readyz", timeout=TIMEOUT) as response:
            if response.headers.get(INSTANCE_HEADER) == instance:
                return ""
            return f"a proxy or another server responded in its place, with status {response.status}"
    except UnreachableError as error:
        return error.message
