"""Nothing in an invite, a server's response, the environment or a profile causes an internal error."""

import json
import os
import socket
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest
from aiohttp import encode_basic_auth
from hypothesis import example, given
from hypothesis import strategies as st
from yarl import URL

import unibus
from tests.support.builders import identity
from unibus._util.proxy import proxy_for
from unibus.client._config.identity_file import save_identity
from unibus.client._config.profiles import tls_context_for
from unibus.client._http.nodes import endpoint_url, merge_nodes, shareable_nodes
from unibus.client._nats.dialer import nats_addresses
from unibus.crypto.invites import DecodedToken
from unibus.errors import UnibusError
from unibus.model.api.schemas import BusView
from unibus.server.daemon.config.proxy import parse_public_url

FRAGMENTS = [*"[]@:/%.,a0é℀ß?# \n\\-~\0\udcff", "[]@", "::1", "xn--", "99999", "%ff", "a" * 70, "a" * 300]
TEXTS = st.lists(st.sampled_from(FRAGMENTS), max_size=4).map("".join)
URLS = st.tuples(st.sampled_from(["http://", "https://", ""]), TEXTS).map("".join)
PATHS = TEXTS.map(lambda text: text.replace("..", "").lstrip("/")) | st.sampled_from(["/", "loop", "loop/a", "deep"])
LOCAL = URL("http://127.0.0.1:1/")


def check_usable(url: URL) -> None:
    """Do what a connection does with a URL, short of a lookup."""
    assert url.origin().host
    (url.raw_host or "").encode("idna")
    assert url.port is not None


@contextmanager
def environment(**variables: str) -> Iterator[Path]:
    """Work in a temporary home directory that has an identity, and accept only `UnibusError`."""
    with tempfile.TemporaryDirectory() as home, pytest.MonkeyPatch.context() as patch:
        patch.chdir(home)
        Path("loop").symlink_to("loop")
        Path("deep").write_text("[" * 100_000)
        save_identity(identity("ada"), Path(home, "unibus", "identity.nk"))
        for name, value in ({"HOME": home, "XDG_CONFIG_HOME": home, "XDG_STATE_HOME": home} | variables).items():
            patch.setenv(name, value.replace("\0", ""))
        patch.setattr(socket, "getaddrinfo", fail_lookup)
        with suppress(UnibusError):
            yield Path(home)


def fail_lookup(host: str, *_: object, **_options: object) -> None:
    host.encode("idna")
    raise socket.gaierror(socket.EAI_NONAME, "tests stay off the network")


def load_settings() -> None:
    profile = unibus.profiles.resolve_profile()
    profile.pinned_bus()
    tls_context_for(profile)
    unibus.profiles.load_identity(profile.identity)


@given(URLS, st.lists(st.binary(min_size=1, max_size=8), max_size=1))
@example("http://[]@", [])
@example("http://xn--", [])
@example("http://a..b", [])
async def test_invite(url: str, ca: list[bytes]) -> None:
    token = DecodedToken("A" * 43, identity("ada").signing, url.encode(errors="replace").decode(), tuple(ca))
    if "0" not in url and ":1" not in url:  # an address needs no lookup
        with environment():
            await unibus.profiles.join_profile(token.text, "bob", timeout=0.02)


@given(URLS)
@example("http://[]@")
@example("http://xn--")
@example("http://a..b")
def test_node_urls_from_a_server(text: str) -> None:
    for url in merge_nodes([LOCAL], [text]):
        check_usable(endpoint_url(url, URL("/v1/bus")))
    with suppress(UnibusError):
        check_usable(shareable_nodes([LOCAL], text)[0])
    with suppress(UnibusError):
        check_usable(URL(parse_public_url(text) or ""))


@given(TEXTS)
@example("[]@")
@example("a..b")
def test_nats_host_from_a_server(host: str) -> None:
    view = BusView.model_construct(bus=None, nats_host=host, nats_port=1, nats_tls=False)
    with suppress(UnibusError):
        check_usable(URL(nats_addresses(LOCAL, view, None)[0].url))


@given(URLS, TEXTS)
@example("http://[]@", "")
@example("a..b", "")
@example("user:€@proxy", "")
@example("a%3Ab:c@proxy", "")
def test_proxy_variables(proxy: str, no_proxy: str) -> None:
    with environment(http_proxy=proxy, no_proxy=no_proxy):
        check_usable(url := proxy_for(URL("http://example.org")) or LOCAL)
        encode_basic_auth(url.user or "", url.password or "", "utf-8")


@given(st.sampled_from(["PROFILE", "IDENTITY", "STATE", "CA", "CLIENT_CERT"]), PATHS)
@example("IDENTITY", "/")
@example("IDENTITY", "loop")
@example("STATE", "/")
@example("STATE", "deep")
def test_unibus_variables(name: str, value: str) -> None:
    with environment(**{f"UNIBUS_{name}": value}):
        load_settings()


@given(
    st.dictionaries(st.sampled_from(["identity", "state", "ca", "client_cert", "bus", "x"]), PATHS | st.none())
    .map(lambda fields: json.dumps({"version": 1, "url": str(LOCAL), "identity": "unibus/identity.nk"} | fields))
    .map(str.encode)
    | st.binary()
)
@example(b"[" * 100_000)
@example(b'{"version": 1, "url": "a", "identity": "\\u0000"}')
@example(b'{"version": 1, "url": "a", "identity": "\\ud800"}')
def test_profile_file(content: bytes) -> None:
    with environment(UNIBUS_PROFILE="work") as home:
        (home / "unibus" / "profiles").mkdir()
        (home / "unibus" / "profiles" / "work.json").write_bytes(content)
        load_settings()


def test_no_home_directory(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """As in a container that runs with an arbitrary user id."""
    monkeypatch.chdir(tmp_path)
    save_identity(identity("ada"), tmp_path / "ada.nk")
    for name in ("HOME", "XDG_CONFIG_HOME", "XDG_STATE_HOME"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setattr(os, "getuid", lambda: 1_234_567)
    assert unibus.profiles.resolve_profile(identity="ada.nk").state_path == Path("ada.nk.state")
    os.mkfifo("secret")  # like a mounted secret, it can have no state file beside it
    assert unibus.profiles.resolve_profile(url="http://a.example", identity="secret", state="state").state_path == Path(
        "state"
    )
    with pytest.raises(UnibusError, match="HOME"):
        unibus.profiles.save_profile(unibus.Profile("work", str(LOCAL), Path("ada.nk")))
