"""The daemon's blob size limit and quotas."""

import io

import pytest

from tests.support.node_options import StartDaemon
from tests.support.people import Place
from unibus.errors import QuotaExceededError, TooLargeError


async def test_the_limits_hold_and_what_is_deleted_counts_no_more(start_daemon: StartDaemon) -> None:
    daemon = await start_daemon("--blob-max=100K", "--blob-quota-user=200K", "--blob-quota-total=350K")
    place = Place(daemon.url, daemon.data_dir)
    await place.found("bob", "cyd")
    async with place.enter("ada") as ada, place.enter("bob") as bob, place.enter("cyd") as cyd:
        room = await ada.create_room("ops")
        await room.add("bob")
        await room.add("cyd")
        with pytest.raises(TooLargeError, match="102400 bytes"):
            await room.put_blob(io.BytesIO(bytes(102400)), "x")
        blob = await room.put_blob(io.BytesIO(bytes(100_000)), "x")
        with pytest.raises(QuotaExceededError, match="delete some of your blobs"):
            await room.put_blob(io.BytesIO(bytes(100_000)), "x")
        await (await bob.room("ops")).put_blob(io.BytesIO(bytes(100_000)), "x")
        with pytest.raises(QuotaExceededError, match="the bus's blob quota is exceeded"):
            await (await cyd.room("ops")).put_blob(io.BytesIO(bytes(100_000)), "x")
        await room.delete_blob(blob)
        await (await cyd.room("ops")).put_blob(io.BytesIO(bytes(100_000)), "x")
