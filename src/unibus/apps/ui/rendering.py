"""Turns untrusted message bodies into safe HTML.

Three independent layers stop injection: the Markdown parser escapes raw HTML, nh3 allows only the tags below, and the
page's Content Security Policy blocks inline scripts and remote content.
"""

import html
import json
from contextlib import suppress

import nh3
from markdown_it import MarkdownIt
from pygments import highlight
from pygments.formatters.html import HtmlFormatter
from pygments.lexers import get_lexer_by_name

# Longer input is shown with less formatting, so that a sender cannot make rendering slow.
MAX_HIGHLIGHTED_CHARS = 2_000
MAX_FORMATTED_CHARS = 16_000
MAX_SHOWN_CHARS = 64_000
MAX_TABLE_CELLS = 5_000
_LANGUAGES = {"bash", "diff", "go", "javascript", "js", "json", "py", "python", "rust", "sh", "sql", "toml", "yaml"}
_CLEANER = nh3.Cleaner(
    tags={"a", "blockquote", "br", "code", "em", "hr", "li", "ol", "p", "pre", "s", "span", "strong", "ul"}
    | {"h1", "h2", "h3", "h4", "h5", "h6", "table", "tbody", "td", "th", "thead", "tr"},
    attributes={"*": set(), "a": {"href"}, "ol": {"start"}, "span": {"class"}},
    set_tag_attribute_values={"a": {"target": "_blank"}},
)


class _Markdown(MarkdownIt):
    def validateLink(self, url: str) -> bool:  # noqa: N802 - overrides
        return url.lower().startswith(("https://", "http://", "mailto:"))

    def normalizeLinkText(self, link: str) -> str:  # noqa: N802 - overrides
        return link  # decoded Punycode can imitate another host, or contain lone surrogates


def _highlight(code: str, language: str, _attributes: str = "") -> str:
    if language not in _LANGUAGES or len(code) > MAX_HIGHLIGHTED_CHARS:
        return html.escape(code)
    return highlight(code, get_lexer_by_name(language), HtmlFormatter(nowrap=True))


def render_body(data: bytes, content_type: str | None = None, *, literal: bool = False) -> str:
    """Render JSON indented, text without another content type as Markdown, and anything else literally."""
    try:
        text = data.decode()
    except UnicodeDecodeError:
        return f"<p><em>{len(data):,} bytes of binary data</em></p>"
    if not literal and len(text) <= MAX_FORMATTED_CHARS:
        with suppress(Exception):  # a parser bug must not let one message make its whole room unreadable
            formatted = _format(text, content_type)
            if formatted is not None and len(formatted) <= MAX_SHOWN_CHARS:
                return _CLEANER.clean(formatted)
    note = "<p><em>Shortened. Read all of it with unibus tail.</em></p>" if len(text) > MAX_SHOWN_CHARS else ""
    return f'<p class="plain">{html.escape(text[:MAX_SHOWN_CHARS])}</p>{note}'


def _format(text: str, content_type: str | None) -> str | None:
    if text.lstrip().startswith(("{", "[")):
        with suppress(ValueError, RecursionError):
            indented = json.dumps(json.loads(text), indent=2, ensure_ascii=False)
            code = indented.encode(errors="backslashreplace").decode()  # JSON can contain lone surrogates
            return f"<pre><code>{_highlight(code, 'json')}</code></pre>"
    lines = text.encode().splitlines() or [b""]  # unlike str, bytes split only where Markdown does
    if len(lines) * max(line.count(b"|") for line in lines) > MAX_TABLE_CELLS:
        return None  # short rows are padded, so a small message can describe a huge table
    if content_type is None or content_type.startswith("text/markdown"):
        return str(_MARKDOWN.render(text))
    return None


_MARKDOWN = _Markdown("gfm-like", {"html": False, "breaks": True, "highlight": _highlight}).disable("image")
_MARKDOWN.linkify.set({"fuzzy_link": False})  # type: ignore[union-attr]  # otherwise deploy.sh becomes a link
