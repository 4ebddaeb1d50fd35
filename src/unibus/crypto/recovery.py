"""Recovery codes: a secret on paper, from which a device is derived that the user's other devices cannot revoke.

code = base32(20 random bytes | the first 5 bytes of their SHA-256), in eight groups of five characters

This format has no version prefix, to keep codes short. A later format must start with "unibus2.", like a token.
"""

import base64
import re
import secrets
from hashlib import sha256

from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from unibus._util.versions import check_prefix
from unibus.crypto.encoding import transcript
from unibus.crypto.identity import IdentityKeys
from unibus.errors import InvalidInputError

_SECRET_BYTES = 20
_CHECK_BYTES = 5
_LENGTH = 40
_GROUP_LENGTH = 5
_LOOKALIKES = str.maketrans("018", "OIB")  # base32 has none of these digits


def new_recovery_code() -> str:
    """Generate a recovery code. It has no effect until it is passed to `Devices.set_recovery_code`.

    Returns:
        Eight groups of five letters and digits, separated by hyphens.
    """
    text = _encode(secrets.token_bytes(_SECRET_BYTES))
    return "-".join(text[start : start + _GROUP_LENGTH] for start in range(0, _LENGTH, _GROUP_LENGTH))


def read_recovery_code(code: str) -> bytes:
    """Return a code's secret. Case, spaces and hyphens are ignored.

    Raises:
        InvalidInputError: The code is mistyped. The message never quotes it.
        UpgradeRequiredError: A newer unibus wrote it.
    """
    check_prefix("this recovery code", code.strip().lower(), "unibus")
    text = re.sub(r"[\s-]", "", code).upper().translate(_LOOKALIKES)
    if len(text) != _LENGTH:
        raise InvalidInputError(f"a recovery code has {_LENGTH} letters and digits, not {len(text)}: type it again")
    secret = base64.b32decode(text)[:_SECRET_BYTES] if re.fullmatch("[A-Z2-7]+", text) else b""
    if _encode(secret) != text:
        raise InvalidInputError("the recovery code is mistyped (checksum mismatch): check each group and type it again")
    return secret


def recovery_identity(code: str, bus: str) -> IdentityKeys:
    """Derive a code's device for one bus with HKDF-SHA256 (RFC 5869). Raises as `read_recovery_code`."""
    kdf = HKDF(SHA256(), length=32, salt=None, info=transcript("unibus recovery v1", bus))
    return IdentityKeys.from_secret(kdf.derive(read_recovery_code(code)))


def _encode(secret: bytes) -> str:
    return base64.b32encode(secret + sha256(secret).digest()[:_CHECK_BYTES]).decode("ascii")
