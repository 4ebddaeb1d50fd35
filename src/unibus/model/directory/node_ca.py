"""The note with which an admin confirms the certificate authority (CA) that a node has created for itself."""

from hashlib import sha256

from unibus.crypto.encoding import b64u, unb64u
from unibus.model.bodies import LogNote
from unibus.model.directory.state import DirectoryState
from unibus.model.records import Record

CONFIRM_ADVICE = "an admin must run `unibus node-key confirm DIGEST`, with the digest from the node's log"
"""This advice never contains the digest, because whoever can forge a node's response would then choose the digest."""
ROTATION_GUIDE = "docs/how-to/encryption.md#rotate-the-key"
_NAME = "node-ca"
_DIGEST_BYTES = 32


def ca_digest(certificate: bytes) -> str:
    """Return the hexadecimal SHA-256 of a DER certificate, which names a CA in notes, requests and tokens."""
    return sha256(certificate).hexdigest()


def ca_note(digest: str) -> LogNote:
    """Build the note that confirms the CA with this digest."""
    return LogNote(name=_NAME, data=b64u(bytes.fromhex(digest)))


def read_ca_note(state: DirectoryState, record: Record) -> str | None:
    """Return the digest that a valid record confirms, or None unless the record is an admin's well-formed note."""
    note = record.body
    if not isinstance(note, LogNote) or note.name != _NAME or not state.is_admin(state.user_of(record.device)):
        return None
    digest = unb64u(note.data)
    return digest.hex() if len(digest) == _DIGEST_BYTES else None


def apply_ca_note(state: DirectoryState, record: Record) -> None:
    """Make the CA that a valid record confirms the current one. Any other record changes nothing."""
    digest = read_ca_note(state, record)
    if digest not in {None, state.node_ca}:
        if state.node_ca is not None:
            state.replaced_cas.append(state.node_ca)
        state.node_ca = digest
