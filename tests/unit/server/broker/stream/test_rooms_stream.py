"""Comparing stream configurations."""

from unibus.server.broker.stream import rooms_stream

SETTINGS = rooms_stream.build_config(1 << 20)


def test_omitted_settings_are_false() -> None:
    off = {name for name, value in SETTINGS.items() if value is False}
    assert off >= {"allow_direct", "allow_rollup_hdrs", "allow_msg_ttl", "allow_msg_schedules", "allow_atomic"}
    assert not rooms_stream.differs({name: value for name, value in SETTINGS.items() if name not in off}, SETTINGS)


def test_every_difference_is_detected() -> None:
    for name in SETTINGS:
        assert rooms_stream.differs({**SETTINGS, name: "other"}, SETTINGS)
