"""A queue's defaults never page anybody."""

import pytest

from tests.support.queues import TIMEOUT
from unibus.errors import InvalidInputError


@pytest.mark.parametrize("name", ["title", "priority", "tags", "click"])
async def test_job_with_an_alerts_header_is_refused(open_as, name):
    room = await open_as("alice")
    with pytest.raises(InvalidInputError, match=f"'job-{name}'"):
        await room.queue("q").enqueue("job", headers={name: "5"})
    with pytest.raises(InvalidInputError, match="would make the job an alert"):
        await room.queue("q").submit("job", headers={name: "5"}, timeout=TIMEOUT)
    await room.queue("q").enqueue("job", headers={f"job-{name}": "5", "filename": "a.txt"})
    await room.send("alert", headers={name: "5"})
    assert [message.alert is None for message in await room.history(10)] == [True, False]
