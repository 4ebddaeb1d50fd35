"""The exports of the `unibus` package."""

import pytest

import unibus


@pytest.mark.parametrize("name", unibus.__all__)
def test_what_it_announces_is_there(name: str) -> None:
    assert getattr(unibus, name) is not None
    assert name in dir(unibus)


def test_what_it_does_not_have_is_an_attribute_error() -> None:
    with pytest.raises(AttributeError, match="no attribute 'disconnect'"):
        _ = unibus.disconnect
