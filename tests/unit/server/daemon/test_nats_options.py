"""The NATS flags: valid URLs and conflicting combinations."""

from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from unibus._errors import StartupError
from unibus.crypto.nkeys import SigningKey, encode_public, encode_seed
from unibus.server.daemon.config.broker import NatsLimits, NatsUrl, parse_limits, parse_url
from unibus.server.daemon.config.flags import DEFAULT_NATS_CONNECTIONS, Flags
from unibus.server.daemon.config.options import resolve
from unibus.server.daemon.main import command

OPERATOR, OTHER_OPERATOR = (SigningKey.from_seed(bytes([number]) * 32).public for number in (1, 2))


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("nats://127.0.0.1", NatsUrl("127.0.0.1", 4222, False, None)),
        ("nats://127.8.9.1:1/", NatsUrl("127.8.9.1", 1, False, None)),
        ("nats://[::1]:4333", NatsUrl("::1", 4333, False, None)),
        ("nats://localhost:4222", NatsUrl("localhost", 4222, False, None)),
        ("tls://nats.example:443", NatsUrl("nats.example", 443, True, None)),
        ("tls://10.0.0.1", NatsUrl("10.0.0.1", 4222, True, None)),
    ],
)
def test_valid_urls(text: str, expected: NatsUrl) -> None:
    assert parse_url(text, None) == expected


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("nats://nats.example", "requires TLS: use tls://nats.example:4222"),
        ("nats://10.0.0.1:4222", "requires TLS"),
        ("nats://0.0.0.0:4222", "requires TLS"),
        ("nats://localhost.example:4222", "requires TLS"),
        ("nats://127.0.0.1.example", "requires TLS"),
        ("nats://user:secret@127.0.0.1", "must not contain credentials"),
        ("tls://token@nats.example", "must not contain credentials"),
        ("http://127.0.0.1", "must be tls://HOST:PORT"),
        ("ws://127.0.0.1", "must be tls://HOST:PORT"),
        ("127.0.0.1:4222", "must be tls://HOST:PORT"),
        ("nats://", "must be tls://HOST:PORT"),
        ("nats://127.0.0.1:99999", "must be tls://HOST:PORT"),
        ("nats://127.0.0.1/x", "must be tls://HOST:PORT"),
        ("tls://a.example?x=1", "must be tls://HOST:PORT"),
        ("nats://[::1", "must be tls://HOST:PORT"),
    ],
)
def test_invalid_urls(text: str, expected: str) -> None:
    with pytest.raises(StartupError, match=expected) as exc_info:
        parse_url(text, None)
    assert "secret" not in exc_info.value.message


@pytest.mark.parametrize(
    ("overrides", "flag"),
    [
        ({"nats_bind": "127.0.0.1:4250"}, "--nats-bind"),
        ({"nats_server": Path("nats-server")}, "--nats-server"),
        ({"nats_max_connections": 20}, "--nats-max-connections"),
        ({"nats_max_store": "1G"}, "--nats-max-store"),
        ({"nats_blob_percent": 10}, "--nats-blob-percent"),
        ({"nats_operator": [OPERATOR]}, "--nats-operator"),
    ],
)
def test_embedded_flags_conflict_with_nats_url(overrides: dict[str, Any], flag: str) -> None:
    with pytest.raises(StartupError, match=f"{flag} applies only to the embedded nats-server"):
        resolve(Flags(nats_url="nats://127.0.0.1", **overrides))


def test_external_server_address() -> None:
    options = resolve(Flags(nats_url="nats://127.0.0.1:4333"))
    assert (options.nats_host, options.nats_port, options.nats_url) == (
        "127.0.0.1",
        4333,
        NatsUrl("127.0.0.1", 4333, False, None),
    )
    assert resolve(Flags()).nats_url is None


@pytest.mark.parametrize(
    ("overrides", "expected"),
    [
        ({"nats_ca": Path("ca")}, "--nats-ca requires --nats-url"),
        ({"nats_ca": Path("ca"), "nats_url": "nats://127.0.0.1"}, "--nats-ca requires tls://"),
        ({"nats_max_store": "much"}, "--nats-max-store: invalid size"),
        ({"nats_max_store": "1M"}, "--nats-max-store must be at least 64M"),
    ],
)
def test_invalid_flags_are_rejected(overrides: dict[str, Any], expected: str) -> None:
    with pytest.raises(StartupError, match=expected):
        resolve(Flags(**overrides))


def test_limits() -> None:
    assert parse_limits(DEFAULT_NATS_CONNECTIONS, None) == NatsLimits()
    assert parse_limits(20, "2G") == NatsLimits(20, 2 << 30)


def test_operators_are_deduplicated() -> None:
    assert resolve(Flags()).nats_operators == ()
    assert resolve(Flags(nats_operator=(OPERATOR, OTHER_OPERATOR, OPERATOR))).nats_operators == (
        OPERATOR,
        OTHER_OPERATOR,
    )


@pytest.mark.parametrize(
    "key",
    [
        "",
        "U",
        "admin",
        OPERATOR.lower(),
        OPERATOR[:-1] + "A",
        encode_public("A", bytes(32)),
        encode_seed("U", bytes(32)),
    ],
)
def test_invalid_operator_key_is_not_echoed(key: str) -> None:
    with pytest.raises(StartupError, match="--nats-operator must be a public user nkey") as exc_info:
        resolve(Flags(nats_operator=(OPERATOR, key)))
    assert not key or key not in exc_info.value.message.removeprefix("--nats-operator must be a public user nkey (U…)")


def test_environment_accepts_several_operators(tmp_path: Path) -> None:
    keys = {"UNIBUS_NATS_OPERATOR": f"{OPERATOR} {OTHER_OPERATOR}"}
    for url, expected in (
        (["--nats-url", "nats://127.0.0.1"], "--nats-operator applies only"),
        (["--nats-ca", "x"], "--nats-ca"),
    ):
        result = CliRunner().invoke(command, ["--data-dir", str(tmp_path / "data"), *url], env=keys)
        assert (result.exit_code, expected in result.output) == (78, True), result.output
