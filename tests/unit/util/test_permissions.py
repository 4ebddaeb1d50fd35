"""Which owners and modes are accepted for secrets and data directories."""

import os
from pathlib import Path

import pytest

from unibus._util.permissions import Access, find_directory_problem, find_secret_problem, read_secret
from unibus.errors import KeyStoreError

ROOT, ME, OTHER = 0, 1000, 998
PATH = Path("path")


@pytest.mark.parametrize(
    ("uid", "access"),
    [
        pytest.param(ME, Access(ME, 0o600, public_parent=True), id="private"),
        pytest.param(ME, Access(ROOT, 0o444, read_only=True), id="swarm"),
        pytest.param(ME, Access(OTHER, 0o644, read_only=True), id="compose"),
        pytest.param(ME, Access(ROOT, 0o644, read_only=True, public_parent=True), id="kubernetes"),
        pytest.param(ROOT, Access(ROOT, 0o644, read_only=True), id="kubernetes as root"),
        pytest.param(ME, Access(ME, 0o660, volume_group=True), id="fsGroup"),
        pytest.param(ME, Access(ROOT, 0o440), id="systemd"),
        pytest.param(ROOT, Access(ROOT, 0o440), id="0440 as root"),
        pytest.param(ME, Access(ROOT, 0o640), id="certbot"),
        pytest.param(ME, Access(OTHER, 0o640), id="agent"),
    ],
)
def test_safe_secret(uid: int, access: Access) -> None:
    assert find_secret_problem(PATH, access, uid) is None


@pytest.mark.parametrize(
    ("uid", "access", "advice"),
    [
        (ME, Access(ME, 0o644), "chmod 600"),
        (ME, Access(ME, 0o440), "chmod 600"),
        (ROOT, Access(ROOT, 0o444), "chmod 600"),
        (ME, Access(ME, 0o664, volume_group=True), "chmod 600"),
        (ME, Access(ME, 0o444, read_only=True), "mode 0400"),
        (ME, Access(ROOT, 0o660), "go-w"),
        (ME, Access(ROOT, 0o666, read_only=True), "go-w"),
        (ME, Access(OTHER, 0o640, public_parent=True), "move or chown"),
        (ROOT, Access(ME, 0o644), "chmod o="),
    ],
)
def test_unsafe_secret(uid: int, access: Access, advice: str) -> None:
    assert advice in str(find_secret_problem(PATH, access, uid))


@pytest.mark.parametrize("access", [Access(ME, 0o755), Access(ROOT, 0o770), Access(ME, 0o770, volume_group=True)])
def test_safe_directory(access: Access) -> None:
    assert find_directory_problem(PATH, access, ME) is None


@pytest.mark.parametrize("access", [Access(ME, 0o770), Access(ROOT, 0o777), Access(ROOT, 0o777, volume_group=True)])
def test_shared_directory_suggests_a_subdirectory(access: Access) -> None:
    assert "path/bus" in str(find_directory_problem(PATH, access, ME))


@pytest.mark.parametrize("uid", [ROOT, ME])
def test_foreign_directory_is_rejected_even_for_root(uid: int) -> None:
    problem = find_directory_problem(PATH, Access(OTHER, 0o700), uid)
    assert problem == "belongs to another user (uid 998): run this as that user"


def test_pipe_can_be_read_twice() -> None:
    reader, writer = os.pipe()
    os.write(writer, b"secret")
    os.close(writer)
    with os.fdopen(reader, "rb"):
        assert [read_secret(Path(f"/dev/fd/{reader}"), "key") for _ in range(2)] == [b"secret"] * 2


def test_device_is_rejected() -> None:
    with pytest.raises(KeyStoreError, match="is not a file"):
        read_secret(Path("/dev/zero"), "key")
