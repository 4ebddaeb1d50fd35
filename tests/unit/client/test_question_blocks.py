"""A question's block, and the reason in a refusal."""

from datetime import UTC, datetime

import pytest
from hypothesis import given
from hypothesis import strategies as st

from unibus import Question
from unibus.errors import InvalidInputError
from unibus.model.questions import compose_text, read_reason

DEADLINE = datetime.fromtimestamp(0, UTC)


def with_code(code: str) -> Question:
    text, block = compose_text("Run?", code, None)
    return Question(text, ("approve", "deny"), (), DEADLINE, block)


@given(st.lists(st.sampled_from(["\n", "\n\n", "\r", "\u2028", "\x85", "\x0c", " " * 9, "\t", "\\", "```", "ls"])))
def test_no_code_leaves_its_block(pieces: list[str]) -> None:
    shown = with_code("".join(pieces) + "end").reveal_text()
    heading, gap, *lines = shown.splitlines()
    assert (heading, gap) == ("Run?", "")
    assert all(line.startswith("    ") for line in lines)
    assert Question(shown, (), (), DEADLINE, "code").reveal_text() == shown


def test_block_is_revealed_without_its_indentation() -> None:
    shown = with_code(" " * 64 + "a\r\n" + " " * 65 + "b\u202e\n").reveal_text()
    assert shown == "Run?\n\n" + " " * 68 + "a⟨U+000D⟩\n     ⟨65 spaces⟩ b⟨U+202E⟩"


@pytest.mark.parametrize(
    ("code", "error"),
    [("ls\n" * 499, "500 lines, but this one has 3498 characters and 501 lines"), ("\n", "block is empty")],
)
def test_bad_block(code: str, error: str) -> None:
    with pytest.raises(InvalidInputError, match=error):
        with_code(code)


@pytest.mark.parametrize(
    ("reply", "reason"),
    [
        ("deny, use staging.", "use staging."),
        (" Deny - see\nthe log", "see\nthe log"),
        ("deny --force is too much", "--force is too much"),
        ("İPTAL: yarın", "yarın"),
        ("deny!", None),
        ("deny...", None),
        ("approve, thanks", None),
    ],
)
def test_reason(reply: str, reason: str | None) -> None:
    question = Question("Run?", ("approve", "deny", "İptal"), (), DEADLINE)
    assert read_reason(question, reply) == reason
