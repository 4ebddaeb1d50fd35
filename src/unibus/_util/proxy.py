"""Selects the forward proxy for a URL from HTTP_PROXY, HTTPS_PROXY and NO_PROXY, or the system's settings.

aiohttp's `trust_env` is not used: it would also send passwords from `.netrc` to any node that a server advertises.
"""

from urllib.request import getproxies, proxy_bypass

from yarl import URL

from unibus._util.addresses import is_loopback, try_parse_url
from unibus.errors import InvalidInputError


def proxy_for(url: URL) -> URL | None:
    """Return the proxy to use, if any. Loopback is never proxied.

    Raises:
        InvalidInputError: The setting is invalid. The message omits it, because it may contain a password.
    """
    text = None if is_loopback(url.host or "") else getproxies().get(url.scheme)
    if not text or proxy_bypass(f"{url.raw_host}:{url.port}"):
        return None
    proxy = try_parse_url(text if "://" in text else f"http://{text}")
    if proxy is not None and proxy.scheme in {"http", "https"}:
        # Basic authentication (RFC 7617) has no colon in the user, and aiohttp encodes it as Latin-1.
        user = proxy.user or ""
        password = proxy.password or ""
        if ":" in user or max(user + password, default="") > "\xff":
            raise InvalidInputError(
                f"{url.scheme.upper()}_PROXY has a colon in the user name, or credentials that are not Latin-1"
            )
        return proxy.with_path("")
    raise InvalidInputError(f"{url.scheme.upper()}_PROXY must have the form http://[USER:PASSWORD@]HOST:PORT")
