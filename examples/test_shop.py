"""Test a web application on a real, temporary bus: python -m pytest examples/test_shop.py."""

from uuid import uuid4

import pytest
from examples.shop import Order, app
from fastapi.testclient import TestClient

import unibus.sync
from unibus.testing import TemporaryBus

pytest_plugins = ["unibus.testing"]


@pytest.fixture
def shop(unibus_bus: TemporaryBus) -> unibus.sync.Room:
    room = unibus_bus.room.client.create_room("shop")
    for handle in ("web", "packer"):
        unibus_bus.add_user(handle)  # the application finds a profile with this name
        room.add(handle)
    return room


def test_order_is_queued(shop: unibus.sync.Room) -> None:
    with TestClient(app) as browser:
        url = browser.post("/orders", json={"id": str(uuid4()), "item": "tea"}).json()["url"]
        assert browser.get(url).json() == {"state": "waiting", "result": None}
    assert [job.json(Order).item for job in shop.history()] == ["tea"]


def test_outage_is_reported(unibus_bus: TemporaryBus) -> None:
    unibus_bus.add_user("web")
    unibus_bus.stop()
    with TestClient(app) as browser:
        assert browser.post("/orders", json={"id": str(uuid4()), "item": "tea"}).status_code == 503
