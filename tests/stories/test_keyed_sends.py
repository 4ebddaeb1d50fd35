"""A sender that is unsure whether its message arrived can send it again. With an idempotency key, it is stored once."""

import unibus
from tests.stories.helpers import create_room, load_profile
from tests.support.cli import CliUser
from tests.support.cli_devices import history


async def test_retry_with_the_same_key_is_stored_once(alice: CliUser) -> None:
    create_room(alice, "orders")

    async with unibus.connect(profile=load_profile(alice)) as shop:
        orders = await shop.room("orders")
        receipt = await orders.send("one pizza", idempotency_key="order-17")
        assert await orders.send("one pizza", idempotency_key="order-17") == receipt

    # After a restart, the shop learns from the room which keys it has used.
    async with unibus.connect(profile=load_profile(alice)) as shop:
        orders = await shop.room("orders")
        assert await orders.send("one pizza", idempotency_key="order-17") == receipt
        assert history(alice, "orders") == ["one pizza"]

        await orders.send("one pizza", idempotency_key="order-18")
        assert history(alice, "orders") == ["one pizza", "one pizza"]
