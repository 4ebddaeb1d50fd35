"""Message rendering and trust warnings in the web interface."""

import re

import pytest

from unibus import errors
from unibus.apps.ui.rendering import MAX_SHOWN_CHARS, render_body
from unibus.apps.ui.trust import Warnings


@pytest.mark.parametrize("content_type", [None, "text/html"])
@pytest.mark.parametrize(
    "text",
    [
        "<script>alert(1)</script>",
        "[a](JaVaScRiPt:alert(1)) [b](data:text/html,x) [c](/api/users) [d](#token=x) <javascript:alert(1)>",
        "![a](//tracker.invalid/a.png)",
        '```"><img src=x>\n</code><img src=x>\n```',
        '```python\n"</span><img src=x>"\n```',
        '{"<img src=x>": "\\ud800"}',
        pytest.param("<img src=x>" * 2000, id="long"),
        pytest.param("[" * 1500, id="nested"),
    ],
)
def test_hostile_text_has_no_active_markup(text: str, content_type: str | None) -> None:
    assert set(re.findall(r"<(\w+)", render_body(text.encode(), content_type))) <= {"p", "pre", "code", "span"}


def test_remote_image_becomes_a_link_without_referrer() -> None:
    link = '<a href="https://example.com/a.png" target="_blank" rel="noopener noreferrer">a</a>'
    assert render_body(b"![a](https://example.com/a.png) deploy.sh") == f"<p>!{link} deploy.sh</p>\n"


@pytest.mark.parametrize("url", ["http://xn--ib9b.com", "https://xn--80ak6aa92e.com"], ids=["surrogate", "homograph"])
def test_punycode_links_are_shown_as_written(url: str) -> None:
    assert f">{url}</a>" in render_body(url.encode())


@pytest.mark.parametrize("newline", [b"\n", b"\r"])
@pytest.mark.parametrize(("size", "formatted"), [(10, True), (72, False)])
def test_huge_tables_are_not_formatted(newline: bytes, size: int, formatted: bool) -> None:
    table = newline.join([b"|a" * size, b"|-" * size, *[b"a"] * size])
    assert ("<table>" in render_body(table)) == formatted


def test_literal_text_is_escaped() -> None:
    assert render_body(b"*<b>*", literal=True) == '<p class="plain">*&lt;b&gt;*</p>'


def test_json_is_indented() -> None:
    assert re.sub("<.*?>", "", render_body(b'{"a":1}')) == '{\n  "a": 1\n}\n'


def test_binary_and_oversized_bodies_are_summarized() -> None:
    assert "2 bytes of binary data" in render_body(b"\xff\xfe")
    assert render_body(b"x" * 2 * MAX_SHOWN_CHARS).count("x") == MAX_SHOWN_CHARS


def test_only_verification_failures_warn_and_repeats_are_merged() -> None:
    warnings = Warnings()
    for error in (errors.UnreachableError, errors.LogForkedError, errors.FrameMissingError, errors.FrameMissingError):
        warnings.report(error(), "ops")
    assert list(warnings.active) == [
        "The server is showing a conflicting history in ops",
        "Messages are missing in ops",
    ]
