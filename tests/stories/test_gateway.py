"""The gateway takes alerts from anything that speaks HTTP, and encrypts them into a room."""

from tests.stories.helpers import start_gateway
from tests.support.cli import CliUser

ALERTMANAGER = {
    "status": "firing",
    "groupKey": "disk",
    "alerts": [{"status": "firing", "labels": {"alertname": "DiskFull"}, "annotations": {"summary": "db1 is full"}}],
}
UPTIME_KUMA = {"monitor": {"id": 1, "name": "Blog"}, "heartbeat": {"status": 0, "msg": "timeout"}, "msg": "down"}


async def test_each_kind_of_sender_reaches_the_room(alice: CliUser) -> None:
    async with start_gateway(alice, "monitoring") as gateway:
        await gateway.post("/monitoring", data="Hello")
        await gateway.post("/", json={"topic": "monitoring", "title": "From ntfy", "message": "door open"})
        await gateway.post("/message", json={"title": "From Gotify", "message": "update ready"})
        await gateway.post("/monitoring/alertmanager", json=ALERTMANAGER)
        await gateway.post("/monitoring?template=uptime-kuma", json=UPTIME_KUMA)

        guess = {"Authorization": "Bearer tk_guess"}
        async with gateway.post("/monitoring", data="spam", headers=guess, raise_for_status=False) as response:
            assert response.status == 401

    plain, ntfy, gotify, alertmanager, uptime_kuma = alice.run_json("tail", "monitoring", "--no-follow")
    assert plain["handle"] == "gateway"
    assert plain["text"] == "Hello"
    assert ntfy["headers"]["title"] == "From ntfy"
    assert gotify["headers"]["title"] == "From Gotify"
    assert alertmanager["headers"]["title"] == "db1 is full"
    assert uptime_kuma["headers"]["title"] == "Blog is down"
