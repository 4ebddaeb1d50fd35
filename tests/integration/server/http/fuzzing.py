"""Fuzzes a running daemon with Schemathesis, using signed requests.

Every response must match the OpenAPI document in status, media type, body and headers, and none may be a server error.
"""

import secrets
import time
from collections import Counter, defaultdict
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

import schemathesis
from requests import PreparedRequest
from requests.auth import AuthBase
from schemathesis.config import SchemathesisConfig
from schemathesis.engine import events, from_schema

from unibus.crypto import httpsig
from unibus.crypto.encoding import b64u
from unibus.crypto.nkeys import SigningKey
from unibus.server.http.parameters import MAX_WAIT_SECONDS

# Schema-valid input can still be rejected, for example as an unsigned record or for its size.
_CLIENT_ERRORS = ["400", "401", "403", "404", "405", "409", "413", "422"]
_SETTINGS: Mapping[str, Any] = {
    "request-timeout": 2 * MAX_WAIT_SECONDS,  # a long poll may take its whole wait
    "generation": {"deterministic": True, "database": "none"},
    "phases": {"stateful": {"enabled": False}},
    "checks": {
        "positive_data_acceptance": {"expected-statuses": ["2xx", "3xx", *_CLIENT_ERRORS]},
        "negative_data_rejection": {"expected-statuses": _CLIENT_ERRORS},
        # A missing bootstrap token gets the same response as a wrong one.
        "missing_required_header": {"enabled": False},
    },
}


class RequestSigner(AuthBase):
    """Signs requests for the `requests` library, which Schemathesis uses."""

    def __init__(self, key: SigningKey, bus: str) -> None:
        self._key = key
        self._bus = bus

    def __call__(self, request: PreparedRequest) -> PreparedRequest:
        body = request.body if isinstance(request.body, bytes) else str(request.body or "").encode()
        nonce, created = b64u(secrets.token_bytes(16)), int(time.time())
        request.headers.update(
            httpsig.sign(
                self._key, str(request.method), str(request.url), body, bus=self._bus, created=created, nonce=nonce
            )
        )
        return request


@dataclass
class Findings:
    """Status counts per operation, and one line per failed check."""

    statuses: dict[str, Counter[int]] = field(default_factory=lambda: defaultdict(Counter))
    failures: set[str] = field(default_factory=set)


def fuzz(url: str, document: Mapping[str, Any], signer: RequestSigner, examples: int) -> Findings:
    """Send `examples` requests per operation and phase. Blocking."""
    settings = {**_SETTINGS, "generation": {**_SETTINGS["generation"], "max-examples": examples}}
    schema = schemathesis.openapi.from_dict(dict(document), config=SchemathesisConfig.from_dict(settings))
    schema.config.update(base_url=url)
    schema.auth.set_from_requests(signer)
    findings = Findings()
    for event in from_schema(schema).execute():
        match event:
            case events.ScenarioFinished(recorder=recorder):
                for interaction in recorder.interactions.values():
                    if interaction.response is not None:
                        findings.statuses[recorder.label][interaction.response.status_code] += 1
                for check in (check for checks in recorder.checks.values() for check in checks):
                    if check.failure_info is not None:
                        failure = check.failure_info.failure
                        findings.failures.add(f"{recorder.label}: {check.name}: {failure.title}: {failure.message}")
            case events.NonFatalError() | events.FatalError():
                findings.failures.add(str(event))
    return findings
