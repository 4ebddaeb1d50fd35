"""Shows where a link leads."""

import html
import re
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
    host, claimed = _host(url), _HOST.search(label)
    if host and claimed and _WWW_AND_PORT.sub("", claimed[0].lower()) != host.removeprefix("www."):
        markup += f' <span class="link-warning">Warning: opens {html.escape(host)}</span>'
    return markup
