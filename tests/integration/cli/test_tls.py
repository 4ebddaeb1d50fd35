"""Tests for the TLS options and certificate error messages."""

import asyncio
import shlex
import ssl
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from cryptography.x509 import DNSName

from tests.support.bus import RunningBus, run_bus_sync
from tests.support.cli import CliUser
from tests.support.pki import HOUR, LocalCA


@pytest.fixture
def authority(tmp_path: Path) -> LocalCA:
    return LocalCA(tmp_path / "pki")


@pytest.fixture
def mtls_daemon(tmp_path: Path, authority: LocalCA) -> Iterator[RunningBus]:
    """A daemon that requires mutual TLS."""
    chain, key = authority.server()
    home = tmp_path / "daemon"
    home.mkdir()
    with run_bus_sync(home, f"--tls-cert={chain}", f"--tls-key={key}", f"--tls-client-ca={authority.ca}") as daemon:
        yield daemon


def test_tls_environment_applies_to_all_commands(mtls_daemon: RunningBus, authority: LocalCA, tmp_path: Path) -> None:
    cli_user = CliUser(tmp_path / "ada", mtls_daemon.url.replace("http://", "https://"))
    cli_user.environment |= {"UNIBUS_CA": str(authority.ca), "UNIBUS_CLIENT_CERT": str(authority.client())}
    cli_user.run_ok("init", "ada", "--token-file", str(mtls_daemon.data_dir / "bootstrap-token"))
    cli_user.run_ok("room", "create", "ops")
    cli_user.run_ok("send", "ops", "over tls")
    assert "over tls" in cli_user.run_ok("tail", "ops", "--since", "start", "--limit", "1")
    assert "missing https://" in cli_user.run("user", "invite", "--public-url", "http://bus.example:8470").err
    assert cli_user.run("--json", "health").json[0]["tls"] is True
    assert "not highly available" in cli_user.run_ok("health")
    assert "not highly available" in cli_user.run_ok("cluster", "posture")
    required = cli_user.run("cluster", "posture", "--require-ha")
    assert (required.status, required.err.startswith("not highly available")) == (1, True)


def test_suggested_init_command_includes_tls_options(
    mtls_daemon: RunningBus, authority: LocalCA, tmp_path: Path
) -> None:
    files = {"YOURS.pem": str(authority.client()), "AUTHORITY.pem": str(authority.ca), "YOUR-HANDLE": "ada"}
    command = [files.get(word, word) for word in shlex.split(mtls_daemon.banner[-1])]
    assert CliUser(tmp_path / "daemon").run_ok(*command[1:]).startswith("you are ada, the first admin of bus ")


@pytest.mark.parametrize(
    ("certificate", "fault", "remedy"),
    [
        (
            {"expires_in": -HOUR},
            "certificate has expired",
            "; ask the operator to renew it, or correct this machine's clock",
        ),
        ({"starts_in": HOUR}, "certificate is not yet valid", "; correct this machine's clock, or wait"),
        (
            {"host": DNSName("else.example")},
            "'127.0.0.1'",
            "; connect with a host name or address listed in the certificate",
        ),
    ],
)
def test_certificate_error_suggests_matching_fix(
    authority: LocalCA, tmp_path: Path, certificate: dict[str, Any], fault: str, remedy: str
) -> None:
    chain, key = authority.server(**certificate)
    cli_user = CliUser(tmp_path / "eve")

    async def attempt() -> str:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(chain, key)
        server = await asyncio.start_server(lambda _reader, writer: writer.close(), "127.0.0.1", 0, ssl=context)
        async with server:
            url = f"https://127.0.0.1:{server.sockets[0].getsockname()[1]}"
            return await asyncio.to_thread(cli_user.run_error, "--ca", str(authority.ca), "--url", url, "health")

    error = asyncio.run(attempt())
    assert fault in error  # newer OpenSSL versions append details
    assert error.endswith(remedy)


def test_gateway_with_tls_rejects_an_http_url(authority: LocalCA, tmp_path: Path) -> None:
    chain, key = authority.server()
    flags = (f"--tls-cert={chain}", f"--tls-key={key}", "--public-url=http://alerts.example")
    result = CliUser(tmp_path / "ada").run("gateway", *flags)
    assert (result.status, "serves only TLS: use https://" in result.err) == (2, True)


def test_nats_port_is_detected(tmp_path: Path) -> None:
    with run_bus_sync(tmp_path) as daemon:
        (nats,) = (line.split()[1] for line in daemon.banner if line.startswith("  nats"))
        cli_user = CliUser(tmp_path / "eve", f"http://{nats}")
        for command in (["health"], ["cluster", "posture"]):
            output = cli_user.run(*command).err
            assert output.endswith("the response is not HTTP; use the node's HTTP port, not the NATS port\n")
            assert output.count("\n") == 1


def test_missing_tls_option_is_named(mtls_daemon: RunningBus, authority: LocalCA, tmp_path: Path) -> None:
    cli_user = CliUser(tmp_path / "eve", mtls_daemon.url.replace("http://", "https://"))
    for options, expected in (
        ((), "; specify its certificate authority with --ca"),
        (("--url", cli_user.environment["UNIBUS_URL"].replace("https", "http")), "if it has TLS, use https://"),
        (("--ca", str(authority.ca)), "if it requires a client certificate, pass --client-cert"),
        (("--ca", str(tmp_path / "none")), "cannot load the CA certificates in"),
        (("--ca", str(authority.ca), "--client-cert", str(authority.ca)), "cannot load the certificate and key in"),
    ):
        result = cli_user.run(*options, "health")
        assert (result.status, result.err.count("\n")) == (1, 1)
        assert expected in result.err
