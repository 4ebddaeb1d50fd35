"""Certificates with unsupported key types."""

from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.pki import LocalCA
from unibus.crypto.certificates import check_route_certificate, load_certified_key, share_trust
from unibus.errors import InvalidInputError

UNSUPPORTED = Path(__file__).with_name("secp224k1.pem").read_bytes()
"""A key and certificate from openssl, on a curve that `cryptography` does not support."""

Operation = Callable[[bytes, bytes], object]


@pytest.mark.parametrize(
    "operation",
    [
        lambda _chain, _key: load_certified_key(UNSUPPORTED, UNSUPPORTED, 0),
        lambda chain, _key: load_certified_key(chain, UNSUPPORTED, 0),
        lambda _chain, key: load_certified_key(UNSUPPORTED, key, 0),
        lambda chain, _key: check_route_certificate(chain, UNSUPPORTED),
        lambda chain, _key: share_trust(chain, UNSUPPORTED),
        lambda chain, _key: share_trust(UNSUPPORTED, chain),
    ],
)
def test_unsupported_key_is_rejected(tmp_path: Path, operation: Operation) -> None:
    chain, key = LocalCA(tmp_path).route()
    with pytest.raises(InvalidInputError, match="unsupported key type"):
        operation(chain.read_bytes(), key.read_bytes())
