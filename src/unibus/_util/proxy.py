"""Selects the forward proxy for a URL from HTTP_PROXY, HTTPS_PROXY and NO_PROXY, or the system's settings.

aiohttp's `trust_env` is not used: it would also send passwords from `.netrc` to any node that a server advertises.
"""

import os
from contextlib import suppress
from ipaddress import ip_network
from urllib.parse import unquote_to_bytes
from urllib.request import getproxies, proxy_bypass

from yarl import URL

from unibus._util.addresses import is_loopback, try_parse_ip, try_parse_url
from unibus.errors import InvalidInputError


def proxy_for(url: URL) -> URL | None:
    """Return the proxy to use, if any. Loopback is never proxied.

    Raises:
        InvalidInputError: The setting is invalid. The message omits it, because it may contain a password.
    """
    host = url.host or ""
    if is_loopback(host):
        return None
    settings = getproxies()
    text = settings.get(url.scheme)
    if not text or proxy_bypass(f"{url.raw_host}:{url.port}") or _is_in_networks(host, settings.get("no", "")):
        return None
    return _parse_proxy(text, f"{url.scheme.upper()}_PROXY")


def _is_in_networks(host: str, no_proxy: str) -> bool:
    """Return whether `host` is an address in a network such as 10.9.0.0/24. As in curl, a name is not resolved."""
    address = try_parse_ip(host)
    for entry in no_proxy.split(",") if address else ():
        with suppress(ValueError):  # a name
            if address in ip_network(entry.strip(), strict=False):
                return True
    return False


def _parse_proxy(text: str, variable: str) -> URL:
    scheme, _, rest = (text if "://" in text else f"http://{text}").partition("://")
    credentials, _, host = rest.rpartition("@")
    proxy = try_parse_url(f"{scheme}://{host}")
    if proxy is None or proxy.scheme not in {"http", "https"}:
        raise InvalidInputError(f"{variable} must have the form http[s]://[USER:PASSWORD@]HOST:PORT")
    if not credentials:
        return proxy.origin()
    try:
        # Basic authentication (RFC 7617) joins the two with a colon again, so a colon in the user name changes nothing.
        user, _, password = unquote_to_bytes(os.fsencode(credentials)).decode().partition(":")
    except UnicodeError as error:
        raise InvalidInputError(f"the user and password in {variable} must be UTF-8") from error
    return proxy.origin().with_user(user).with_password(password)
