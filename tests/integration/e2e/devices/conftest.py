"""These tests add and revoke devices themselves, so their users start with one."""

from dataclasses import replace

import pytest

from tests.support.clients import BusEndpoint


@pytest.fixture
def endpoint(endpoint: BusEndpoint) -> BusEndpoint:
    return replace(endpoint, single_device=True)
