"""Web servers that a hosted user's invite may be sent to, other than a working host."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread

from tests.support.pki import LocalCA
from unibus._util.tls import create_server_context


@contextmanager
def serve_https(authority: LocalCA, answer: Callable[[str], tuple[int, bytes] | None]) -> Iterator[str]:
    """Yield an origin. `answer` gets each token, and returns the status and body, or None to drop the connection."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            if response := answer(self.headers["X-Invite"]):
                self.send_response(response[0])
                self.end_headers()
                self.wfile.write(response[1])

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket = create_server_context(*authority.server()).wrap_socket(server.socket, server_side=True)
        Thread(target=server.serve_forever, args=[0.02]).start()
        try:
            yield f"https://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
