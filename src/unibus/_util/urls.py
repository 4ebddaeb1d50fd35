"""Parses untrusted URLs. yarl checks hosts lazily, and the resolver fails on some with errors other than `OSError`."""

from yarl import URL


def try_parse_url(text: str) -> URL | None:
    """Return the URL, or None unless it has a host that can be looked up."""
    try:
        url = URL(text)
        usable = url.host and (url.raw_host or "").encode("idna") and url.origin().host and url.port != 0
    except (ValueError, IndexError):  # yarl raises IndexError for `http://[]@`
        return None
    return url if usable and text.isprintable() else None
