"""The container's health check. It requests `/readyz` from the whole server if one runs, and otherwise from the node.

A warning must not fail the check, because a proxy such as Traefik drops the route to an unhealthy container.
Run the check as `python -m unibus.serve.probe`. This module imports little, because it runs every half minute.
"""

import os
import sys
from contextlib import closing
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from urllib.parse import urlsplit

from unibus._machine.server_layout import ServerLayout
lazy from unibus.client._config.profiles import resolve_profile, tls_context_for
lazy from unibus.errors import UnibusError

_TIMEOUT = 10  # seconds


def main() -> None:
    """Print the report, and exit with status 1 unless the server is ready."""
    url = ServerLayout.load().find_proxy()
    if url is None:
        if _is_node_ready():
            sys.exit(0)
        # This command says what is wrong. It also works through a proxy, which does not publish a node's /readyz.
        os.execvp("unibus", ["unibus", "health"])  # noqa: S606, S607 - the image's own program
    try:
        with closing(HTTPConnection(url.removeprefix("http://"), timeout=_TIMEOUT)) as connection:
            connection.request("GET", "/readyz")
            response = connection.getresponse()
            sys.stdout.buffer.write(response.read())
    except (OSError, HTTPException) as error:
        sys.exit(f"Caddy does not respond at {url}: {error}")
    sys.exit(0 if response.status == 200 else 1)


def _is_node_ready() -> bool:
    """Return whether `/readyz` succeeds on the profile's first node, which `unibus health` would also ask first."""
    try:
        profile = resolve_profile()
        node = urlsplit(profile.url.partition(",")[0])
        connection: HTTPConnection
        if node.scheme == "https":
            connection = HTTPSConnection(node.netloc, timeout=_TIMEOUT, context=tls_context_for(profile))
        else:
            connection = HTTPConnection(node.netloc, timeout=_TIMEOUT)
        with closing(connection):
            connection.request("GET", node.path.rstrip("/") + "/readyz")
            return connection.getresponse().status == 200
    except OSError, HTTPException, UnibusError, ValueError:
        return False
