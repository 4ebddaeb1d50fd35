"""`json(Model)` validates a payload, and its errors never quote one."""

import json
import subprocess
import sys
import traceback
from datetime import UTC, datetime
from typing import Any, Literal

import pytest
from hypothesis import given, settings
from pydantic import BaseModel, ConfigDict, Field, field_validator

from tests.support.saved_text import saved_lines
from unibus import Message, Position
from unibus.errors import InvalidInputError, JobError

SECRET = "hunter2"


class Tea(BaseModel):
    kind: Literal["tea"]


class Cake(BaseModel):
    kind: Literal["cake"]


class Order(BaseModel):
    model_config = ConfigDict(strict=True, extra="forbid")

    due: datetime
    counts: list[int] = []
    prices: dict[str, float] = {}
    item: Tea | Cake | None = Field(None, discriminator="kind")
    card: str = ""

    @field_validator("card")
    @classmethod
    def refuse_card(cls, card: str) -> str:
        raise ValueError(f"bad card {card}")


def message_with(data: str | bytes) -> Message:
    return Message(
        "room", "user", "web", data if isinstance(data, bytes) else data.encode(), datetime.now(UTC), Position(17, 0)
    )


def order_with(**fields: object) -> str:
    return json.dumps({"due": "2027-01-05T10:00:00Z", **fields})


def test_strict_model_accepts_a_time() -> None:
    assert message_with(order_with()).json(Order).due == datetime(2027, 1, 5, 10, tzinfo=UTC)
    assert message_with("[1]").json(list[int]) == [1]


PAYLOADS = {
    "is not a valid Order: due (missing)": "{}",
    "the payload (model_type)": f'"{SECRET}"',
    "card (value_error)": order_with(card=SECRET),
    "item (union_tag_invalid)": order_with(item={"kind": SECRET}),
    "prices.? (float_type)": order_with(prices={SECRET: SECRET}),
    "? (extra_forbidden)": order_with(**{SECRET: 1}),
    "Order: counts.1 (int_type)": order_with(counts=[1, *[SECRET] * 50_000]),
    "? (extra_forbidden), and 2 more": order_with(**{f"{SECRET}{number}": 1 for number in range(5)}),
    "Order: 50000 errors": order_with(**{f"{SECRET}{number}": 1 for number in range(50_000)}),
    "17.0 from web is not valid JSON": SECRET,
    "is not valid JSON": order_with(prices={"tea": float("nan")}),
    "not valid JSON": order_with()[:-1] + ', "due": "2028-01-05T10:00:00Z"}',
    "is nested more than 200 levels deep": "[" * 100_000,
}


@pytest.mark.parametrize("expected", PAYLOADS)
def test_invalid_payload_fails_its_job_at_once_and_is_not_quoted(expected: str) -> None:
    with pytest.raises(InvalidInputError) as raised:
        message_with(PAYLOADS[expected]).json(Order)
    error = raised.value
    assert error.message.endswith(expected)
    assert error.code == "invalid-input"
    assert isinstance(error, JobError)
    assert not error.retry
    assert SECRET not in "".join(traceback.format_exception(error))


@settings(derandomize=True, deadline=None)
@given(saved_lines())
def test_json_is_read_in_each_form(saved: Any) -> None:
    form, lines = saved
    message = message_with(form.save(json.dumps(lines, ensure_ascii=False, indent=1)))
    assert message.json() == message.json(list[str]) == lines


@pytest.mark.parametrize("model", [None, dict[str, str]])
def test_json_refuses_a_mixture_of_encodings(model: Any) -> None:
    message = message_with('{"name": "Müller", "note": "Gr'.encode() + b'\xc3"}')
    with pytest.raises(InvalidInputError, match="mixes UTF-8 with other bytes"):
        message.json(model)


@pytest.mark.parametrize(("model", "depth"), [(None, 256), (list[Any], 200)])
def test_the_stated_depth_is_the_limit(model: Any, depth: int) -> None:
    nested = "[" * depth + "1" + "]" * depth
    assert message_with(nested).json(model) == json.loads(nested)
    with pytest.raises(InvalidInputError, match=f"nested more than {depth} levels deep"):
        message_with(f"[{nested}]").json(model)


class Folder(BaseModel, defer_build=True):
    type: str = "list"
    default: dict[str, str] = {"type": "list"}
    metadata: list[Folder] = []


def test_a_model_may_be_deferred_and_recursive_and_resemble_a_schema() -> None:
    assert message_with('{"metadata": [{}]}').json(Folder) == Folder(metadata=[Folder()])
    with pytest.raises(InvalidInputError, match=r"Folder: metadata.0 \(model_type\)$"):
        message_with('{"metadata": [1, 2]}').json(Folder)


_VALIDATE_UNDER_A_CAP = """
import resource
from collections import deque
from collections.abc import Mapping, Sequence
from pydantic import create_model
from unibus.client._payloads import parse_payload
from unibus.errors import InvalidInputError

Line = create_model("Line", **{f"field{number}": int for number in range(30)})
items = ",".join(["{}"] * 330_000)
members = ",".join(f'"{number}":{{}}' for number in range(90_000))
resource.setrlimit(resource.RLIMIT_DATA, (400 * 2**20, 400 * 2**20))
for kinds, lines in (
    ((list[Line], tuple[Line, ...], deque[Line], Sequence[Line] | None), f"[{items}]"),
    ((dict[str, Line], Mapping[str, Line]), f"{{{members}}}"),
):
    for kind in kinds:
        try:
            parse_payload(f'{{"lines":{lines}}}'.encode(), "the job", create_model("Invoice", lines=kind))
        except InvalidInputError as error:
            print(error.message)
"""


def test_a_payload_of_invalid_items_needs_little_memory() -> None:
    errors = subprocess.check_output([sys.executable, "-c", _VALIDATE_UNDER_A_CAP], text=True).splitlines()
    assert [error.endswith("(missing), and 27 more") for error in errors] == [True] * 6
