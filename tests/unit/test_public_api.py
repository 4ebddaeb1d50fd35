"""The exports of the `unibus` package."""

import pytest

import unibus


@pytest.mark.parametrize("name", vars(unibus)["__all__"])
def test_export_is_available(name: str) -> None:
    assert getattr(unibus, name) is not None
    assert name in dir(unibus)


def test_unknown_name_raises_attribute_error() -> None:
    with pytest.raises(AttributeError, match="no attribute 'disconnect'"):
        _ = unibus.disconnect  # type: ignore[attr-defined]  # mypy reports this comment if it accepts any name


def test_misspelled_option_is_a_type_error() -> None:
    with pytest.raises(TypeError, match="identiy"):
        unibus.Bot().run(identiy="x")  # type: ignore[call-arg]  # mypy reports this comment if it accepts any option
