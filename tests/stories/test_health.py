"""`/healthz` tells a monitor whether a node works, and how it is secured. It needs no identity."""

from pathlib import Path

from tests.stories.helpers import create_admin, create_room, get_health, wait_healthy
from tests.support.bus import RunningBus, run_bus
from tests.support.polling import wait_until


def test_healthy_node_reports_its_posture(bus: RunningBus) -> None:
    wait_healthy(bus)

    _, health = get_health(bus)
    assert health["bus_auth"] == "enforce"
    assert health["acl"] is True
    assert health["tls"] is False


async def test_node_that_needs_attention_says_why(tmp_path: Path) -> None:
    async with run_bus(tmp_path / "data", "--blob-quota-total=1000000", process=True) as bus:
        alice = create_admin(bus, tmp_path)
        create_room(alice, "photos")

        alice.run_ok("blob", "put", "photos", "-", "--name", "large.jpg", stdin=bytes(900_000))

        wait_until(lambda: get_health(bus)[0] == 503, lambda: get_health(bus))
        result = alice.run("health")
        assert result.status == 1
        assert "blob quota is nearly full" in result.out
