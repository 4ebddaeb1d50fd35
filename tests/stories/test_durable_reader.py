"""A durable reader saves its position under a name. After a stop or a crash, it continues without missing a message."""

from collections.abc import Callable
from contextlib import aclosing

import pytest

import unibus
from tests.stories.helpers import create_room, load_profile
from tests.support.cli import CliUser


async def run_billing(user: CliUser, process: Callable[[str], None]) -> None:
    """Start the billing program, which processes the orders that are new to it, and then exits."""
    async with unibus.connect(profile=load_profile(user)) as client:
        orders = await client.room("orders")
        async with aclosing(orders.messages("start", durable="billing", follow=False)) as messages:
            async for message in messages:
                process(message.text)


async def test_reader_resumes_at_the_first_unprocessed_message(alice: CliUser) -> None:
    create_room(alice, "orders")
    billed: list[str] = []

    def crash_on_cake(order: str) -> None:
        if order == "cake":
            raise LookupError("no price for cake")
        billed.append(order)

    alice.run_ok("send", "orders", "tea")
    await run_billing(alice, billed.append)
    assert billed == ["tea"]

    # Three orders arrive while the program is stopped. Its next run crashes on the second.
    alice.run_ok("send", "orders", stdin=b"coffee\ncake\njuice\n")
    with pytest.raises(LookupError):
        await run_billing(alice, crash_on_cake)
    assert billed == ["tea", "coffee"]

    await run_billing(alice, billed.append)
    assert billed == ["tea", "coffee", "cake", "juice"]
