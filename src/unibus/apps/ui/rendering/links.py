"""Shows where a link leads."""

import html
import re
import unicodedata
from urllib.parse import urlsplit

from markdown_it.common.normalize_url import normalizeLink

_HOST = re.compile(r"(?<=://)[^\s/?#]+|(?<![\w.-])(?:[\w-]+\.)+[^\W\d_]{2,}")
_WWW_AND_PORT = re.compile(r"^www\.|:\d+$|[\[\]]")


def _host(url: str) -> str:
    """Return the host that a browser would open, in ASCII, or "" if that is unclear."""
    try:
        return urlsplit(normalizeLink(url)).hostname or ""
    except ValueError:
        return ""


def _named_hosts(label: str) -> set[str]:
    """Return the first host in each word. Normalizing turns imitations of a dot, such as U+2024, into one."""
    matches = map(_HOST.search, unicodedata.normalize("NFKC", label).lower().split())
    return {_WWW_AND_PORT.sub("", match[0]) for match in matches if match}


def is_allowed(url: str) -> bool:
    """Return whether `url` may become a link."""
    scheme = url.partition(":")[0].lower()
    return scheme == "mailto" or (scheme in {"http", "https"} and bool(_host(url)))


def open_link(url: str) -> str:
    """Return the opening tag of a link."""
    return f'<a href="{html.escape(normalizeLink(url))}">'


def close_link(url: str, label: str, title: str = "") -> str:
    """Return the closing tag, the destination unless it is the label, and a warning if the label names another host."""
    markup = "</a>"
    if title or url not in {label, f"mailto:{label}"}:
        destination = f'{url} "{title}"' if title else url
        markup += f' <span class="destination">({html.escape(destination)})</span>'
    host = _host(url)
    if host and _named_hosts(label) - {host.removeprefix("www.")}:
        markup += f' <span class="link-warning">Warning: opens {html.escape(host)}</span>'
    return markup
