"""Certificates with unsupported key types."""

from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.pki import Authority
from unibus.crypto.certificates import check_route, read_pair, share_trust
from unibus.errors import InvalidInputError

ODD = Path(__file__).with_name("secp224k1.pem").read_bytes()
"""A key and certificate from openssl, on a curve that `cryptography` does not support."""

Use = Callable[[bytes, bytes], object]


@pytest.mark.parametrize(
    "use",
    [
        lambda _chain, _key: read_pair(ODD, ODD, 0),
        lambda chain, _key: read_pair(chain, ODD, 0),
        lambda _chain, key: read_pair(ODD, key, 0),
        lambda chain, _key: check_route(chain, ODD),
        lambda chain, _key: share_trust(chain, ODD),
        lambda chain, _key: share_trust(ODD, chain),
    ],
)
def test_a_key_that_is_not_known_here_is_refused_and_breaks_nothing(tmp_path: Path, use: Use) -> None:
    chain, key = Authority(tmp_path).route()
    with pytest.raises(InvalidInputError, match="unsupported key type"):
        use(chain.read_bytes(), key.read_bytes())
