"""`json(Model)` validates a payload, and its errors never quote one."""

import json
import traceback
from datetime import UTC, datetime
from typing import Literal

import pytest
from pydantic import BaseModel, ConfigDict, Field, field_validator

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


def message_with(data: str) -> Message:
    return Message("room", "user", "web", data.encode(), datetime.now(UTC), Position(17, 0))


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
    "counts.2 (int_type), and 2 more": order_with(counts=[SECRET] * 5),
    "Order: 50000 errors": order_with(counts=[SECRET] * 50_000),
    "17.0 from web is not valid JSON": SECRET,
    "is not valid JSON": order_with(prices={"tea": float("nan")}),
    "not valid JSON": order_with()[:-1] + ', "due": "2028-01-05T10:00:00Z"}',
    "valid JSON": "[" * 100_000,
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
