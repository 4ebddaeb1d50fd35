"""Generates the OpenAPI 3.1 document from the declared operations."""

import json
from collections.abc import Iterable, Mapping, Sequence
from functools import cache
from http import HTTPStatus
from typing import Any

from aiohttp import web
from pydantic import BaseModel
from pydantic.json_schema import models_json_schema

from unibus._errors import PROBLEM_PREFIX, http_status
from unibus.errors import UnibusError
from unibus.model.api.problem import CONTENT_TYPE, Problem
from unibus.server.http.operations import Auth, Operation, Parameter, ResponseSpec
from unibus.server.http.routing import Call

_DESCRIPTION = """\
The control plane of a unibus node: users, room membership, sealed room keys and encrypted blobs. Messages are sent over
NATS, not through this API.

Clients must not trust the node and must verify every record. The protocol reference explains how, with test vectors.

Errors are problem details (RFC 9457). Statuses 405 and 417 have the type `about:blank`.

Later versions add response members, enum values and problem types. Ignore unknown members, and handle an unknown
problem type by its status.
"""

_SECURITY_SCHEMES = {
    Auth.USER: (
        "signature",
        {
            "type": "http",
            "scheme": "signature",
            "description": "HTTP Message Signatures (RFC 9421) in one narrow profile. `Signature-Input` is "
            '`unibus=("@method" "@target-uri" "content-digest");created=…;nonce="…";alg="ed25519";keyid="U…";'
            'tag="unibus:<bus id>"`, with `content-digest` (RFC 9530, SHA-256) only if there is a body; '
            "`Signature` is `unibus=:…:`. `created` must be within 60 s of the node's clock, `nonce` is 16 random, "
            "single-use bytes in base64url, and `keyid` is the signer's public nkey. Append a dot and the value of "
            "the `Unibus-Nonce` response header to the nonce to bind the request to this node, which saves a disk "
            "write. See “Signed requests” in the protocol reference for details and test vectors.",
        },
    ),
    Auth.INVITE: (
        "invite",
        {
            "type": "http",
            "scheme": "signature",
            "description": "As `signature`, signed with the invite's key instead of a user's.",
        },
    ),
    Auth.BOOTSTRAP: (
        "bootstrap",
        {
            "type": "http",
            "scheme": "bearer",
            "description": "The one-time token in the file `bootstrap-token` of the node's data directory.",
        },
    ),
}

_PROBLEM_HEADERS: Mapping[int, tuple[str, str]] = {
    401: ("WWW-Authenticate", "The `Signature` scheme"),
    429: ("Retry-After", "Seconds to wait"),
}


def with_openapi(operations: Sequence[Operation], version: str) -> list[Operation]:
    """Return `operations` plus `/openapi.json`, which is generated on first request to keep startup fast."""

    async def openapi(_call: Call) -> web.Response:
        """Get this OpenAPI 3.1 document."""
        return web.Response(body=document(), content_type="application/json")

    @cache
    def document() -> bytes:
        return json.dumps(build_document(all_operations, version)).encode()

    response = ResponseSpec(200, "The OpenAPI document", "application/json")
    all_operations = [*operations, Operation("GET", "/openapi.json", openapi, [response], Auth.NONE, allow_head=True)]
    return all_operations


def build_document(operations: Sequence[Operation], version: str) -> dict[str, Any]:
    """Return the JSON-serializable OpenAPI document."""
    models: set[type[BaseModel]] = {Problem}
    for operation in operations:
        bodies = (operation.request_body, *(response.body for response in operation.responses))
        models.update(body for body in bodies if isinstance(body, type))
    ordered = sorted(models, key=lambda model: model.__name__)
    _, schemas = models_json_schema(
        [(model, "validation") for model in ordered], ref_template="#/components/schemas/{model}"
    )
    paths: dict[str, dict[str, Any]] = {}
    for operation in operations:
        methods = paths.setdefault(operation.path, {})
        methods[operation.method.lower()] = _operation(operation)
        if operation.allow_head:
            methods["head"] = _head_operation(methods["get"])
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "unibus control plane",
            "version": version,
            "description": _DESCRIPTION,
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "servers": [{"url": "/"}],
        "paths": paths,
        "components": {"schemas": schemas["$defs"], "securitySchemes": dict(_SECURITY_SCHEMES.values())},
    }


def _operation(operation: Operation) -> dict[str, Any]:
    summary, _, details = operation.description.partition("\n\n")
    spec: dict[str, Any] = {
        "operationId": operation.name,
        "summary": " ".join(summary.split()),
        "security": [{_SECURITY_SCHEMES[operation.auth][0]: []}] if operation.auth in _SECURITY_SCHEMES else [],
        "responses": {
            **{str(response.status): _response(response) for response in operation.responses},
            **_error_responses(operation),
        },
    }
    if details:
        spec["description"] = " ".join(details.split())
    if operation.parameters:
        spec["parameters"] = [_parameter(parameter) for parameter in operation.parameters]
    if operation.request_body is not None:
        spec["requestBody"] = {"required": True, "content": _content(operation.request_body)}
    return spec


def _head_operation(operation: dict[str, Any]) -> dict[str, Any]:
    """Derive the HEAD operation from a GET by removing the response bodies."""
    responses = {
        status: {name: value for name, value in response.items() if name != "content"}
        for status, response in operation["responses"].items()
    }
    return {**operation, "operationId": f"{operation['operationId']}_head", "responses": responses}


def _parameter(parameter: Parameter) -> dict[str, Any]:
    return {
        "name": parameter.name,
        "in": parameter.location,
        "required": parameter.required,
        "description": parameter.description,
        "schema": parameter.schema,
    }


def _response(response: ResponseSpec) -> dict[str, Any]:
    spec: dict[str, Any] = {"description": response.description}
    if response.body is not None:
        spec["content"] = _content(response.body)
    if response.headers:
        spec["headers"] = {name: _header(text) for name, text in response.headers.items()}
    return spec


def _header(text: str) -> dict[str, Any]:
    return {"description": text, "schema": {"type": "string"}}


def _content(body: type[BaseModel] | str) -> dict[str, Any]:
    if isinstance(body, str):
        return {body: {"schema": {}}}
    return {"application/json": {"schema": {"$ref": f"#/components/schemas/{body.__name__}"}}}


def _error_responses(operation: Operation) -> dict[str, dict[str, Any]]:
    by_status: dict[int, list[type[UnibusError]]] = {400: []}
    for problem in operation.all_errors():
        by_status.setdefault(http_status(problem), []).append(problem)
    # A status that is also a regular response, such as 503 from /healthz, lists both bodies.
    declared = {response.status: response for response in operation.responses}
    return {
        str(status): _error_response(status, by_status[status], declared.get(status)) for status in sorted(by_status)
    }


def _error_response(
    status: int, problems: Iterable[type[UnibusError]], declared: ResponseSpec | None
) -> dict[str, Any]:
    errors = list(problems)
    types = [PROBLEM_PREFIX + problem.code for problem in errors]
    descriptions = [f"`{problem.code}`: {problem.title}" for problem in errors]
    if status == 400:
        types.append("about:blank")
        descriptions.append("`about:blank`: malformed HTTP request")
    narrowed = {"type": "object", "properties": {"type": {"examples": types}, "status": {"const": status}}}
    schema = {"allOf": [{"$ref": f"#/components/schemas/{Problem.__name__}"}, narrowed]}
    text = [declared.description] if declared is not None else [HTTPStatus(status).phrase]
    spec: dict[str, Any] = {"description": "\n".join((*text, *(f"- {line}" for line in descriptions)))}
    spec["content"] = {CONTENT_TYPE: {"schema": schema}} | (
        _content(declared.body) if declared is not None and declared.body is not None else {}
    )
    if status in _PROBLEM_HEADERS:
        name, description = _PROBLEM_HEADERS[status]
        spec["headers"] = {name: _header(description)}
    return spec
