"""The OpenAPI document is valid and complete, and the daemon conforms to it."""

import asyncio
import json
import re
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from openapi_spec_validator import OpenAPIV31SpecValidator

from tests.support.builders import identity, seal_chunks
from tests.support.daemon import Daemon, fork
from tests.support.people import Place
from tests.support.processes import no_nats_server
from unibus.errors import BY_CODE
from unibus.model.problem import Problem, to_problem

HTTP_METHODS = {"get", "head", "post", "put", "patch", "delete"}


@pytest.fixture
async def daemon(tmp_path: Path) -> AsyncIterator[Daemon]:
    """A daemon process on free ports."""
    running = Daemon(await fork(tmp_path / "data"), tmp_path / "data")
    await running.ready()
    yield running
    await running.stop()
    await no_nats_server(tmp_path / "data")


async def fetch(daemon: Daemon, path: str) -> tuple[bytes, dict[str, str]]:
    async with aiohttp.ClientSession() as session, session.get(daemon.url + path) as answer:
        assert answer.status == 200
        return await answer.read(), {name.lower(): value for name, value in answer.headers.items()}


async def document_of(daemon: Daemon) -> dict[str, Any]:
    document: dict[str, Any] = json.loads((await fetch(daemon, "/openapi.json"))[0])
    return document


async def test_the_document_is_valid_and_tells_of_every_operation(daemon: Daemon) -> None:
    document = await document_of(daemon)
    OpenAPIV31SpecValidator(document).validate()
    operations = [
        operation for methods in document["paths"].values() for method, operation in methods.items() if method != "head"
    ]
    names = [operation["operationId"] for operation in operations]
    assert len(set(names)) == len(names)
    assert all(operation["summary"].endswith(".") for operation in operations)
    assert {"/healthz", "/livez", "/readyz", "/metrics", "/openapi.json", "/docs"} <= set(document["paths"])
    open_to_all = {
        path
        for path, methods in document["paths"].items()
        if not (methods.get("get") or next(iter(methods.values())))["security"]
    }
    assert open_to_all == {"/healthz", "/livez", "/readyz", "/metrics", "/openapi.json", "/docs", "/v1/bus"}


async def test_no_blob_is_told_to_be_smaller_than_an_empty_one(daemon: Daemon) -> None:
    schemas = (await document_of(daemon))["components"]["schemas"]
    told = [schemas[name]["properties"]["size"]["minimum"] for name in ("BlobBegin", "BlobView")]
    assert told == [len(seal_chunks(bytes(32), b"", 0, ends=True))] * 2


async def test_every_operation_names_its_refusals(daemon: Daemon) -> None:
    document = await document_of(daemon)
    for path, methods in document["paths"].items():
        for method, operation in methods.items():
            refusals = {
                int(status): made["content"]["application/problem+json"]["schema"]["allOf"][1]["properties"]["type"][
                    "enum"
                ]
                for status, made in operation["responses"].items()
                if "application/problem+json" in made.get("content", {})
            }
            for status, kinds in refusals.items():
                codes = [kind.rpartition(":")[2] for kind in kinds if kind != "about:blank"]
                assert [BY_CODE[code].status for code in codes] == [status] * len(codes), (method, path)
                assert ("storage-unavailable" in codes) == ("no-quorum" in codes), (method, path)
            if method != "head":
                assert {400, 414, 429, 431, 500, 503, 504} <= set(refusals), (method, path)


@pytest.mark.parametrize("code", BY_CODE)
def test_every_problem_fits_its_model(code: str) -> None:
    made = to_problem(BY_CODE[code]("what is wrong", sequence=7, retry_after=0.5))
    assert Problem.model_validate(made).model_dump(exclude_none=True) == made


async def test_the_daemon_keeps_to_its_description(daemon: Daemon) -> None:
    from tests.integration.server.http.fuzzing import Signing, explore  # slow to import

    place = Place(daemon.url, daemon.data_dir)
    await place.found("bob")
    async with place.enter("ada") as ada:
        await ada.create_room("plans")
    bus = json.loads((await fetch(daemon, "/v1/bus"))[0])["bus"]
    document = await document_of(daemon)
    signing = Signing(identity("ada").signing, bus)
    found = await asyncio.to_thread(explore, daemon.url, document, signing, 4)
    assert sorted(found.wrong) == []
    operations = {
        f"{method.upper()} {path}"
        for path, methods in document["paths"].items()
        for method in methods.keys() & HTTP_METHODS
    }
    assert set(found.statuses) == operations
    # Every operation got past authentication at least once.
    assert {name for name, statuses in found.statuses.items() if set(statuses) <= {401, 405}} == set()
    assert [entry for entry in daemon.log if entry.get("level") in {"error", "critical"}] == []


async def test_swagger_ui_is_served_locally(daemon: Daemon) -> None:
    page, headers = await fetch(daemon, "/docs")
    assert headers["content-type"] == "text/html; charset=utf-8"
    policy = headers["content-security-policy"]
    assert policy.startswith("default-src 'none';")
    assert {source for rule in policy.split(";") for source in rule.split()[1:]} == {"'none'", "'self'", "data:"}
    paths = re.findall(r'(?:src|href)="(?!data:)([^"]+)"', page.decode())
    for path, expected in zip(paths, (b".swagger-ui", b"SwaggerUIBundle", b"/openapi.json"), strict=True):
        assert expected in (await fetch(daemon, path))[0]
