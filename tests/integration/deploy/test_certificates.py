"""Tests for generating, renewing and validating cluster certificates."""

import subprocess
from collections.abc import Mapping
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import NameOID

from tests.support.example_cluster import GOLDEN, NAMES, NODES, NOW, example_cluster, random_bytes
from unibus.crypto import issuing
from unibus.crypto.certificates import load_certified_key
from unibus.deploy.cluster.certificate_plan import (
    EXPIRY_WARNING_SECONDS,
    CertificateCheck,
    RenewalMode,
    check_certificates,
    plan_certificates,
)
from unibus.deploy.cluster.layout import CLIENT_CA, KINDS, ROUTE_CA, PairPaths, pair_paths
from unibus.deploy.cluster.nodes import parse
from unibus.errors import InvalidInputError

DAY = 86_400
ROOTS = {CLIENT_CA.certificate, CLIENT_CA.key, ROUTE_CA.certificate, ROUTE_CA.key}
LEAVES = {
    name
    for node in NAMES
    for kind in KINDS
    for name in (pair_paths(node, kind).certificate, pair_paths(node, kind).key)
}


def generate(
    existing: Mapping[str, bytes], mode: RenewalMode = RenewalMode.KEEP, now: float = NOW, seed: int = 1
) -> dict[str, bytes]:
    """Return all files after running the generator."""
    files = plan_certificates(example_cluster(), existing, mode, now, random_bytes(seed))
    return {**existing, **{name: file.content for name, file in files.items()}}


@pytest.fixture(scope="module")
def initial_files() -> dict[str, bytes]:
    return generate({})


def changed_files(before: Mapping[str, bytes], after: Mapping[str, bytes]) -> set[str]:
    return {name for name in after if before.get(name) != after[name]}


def problems(existing: Mapping[str, bytes], now: float = NOW) -> dict[str, str]:
    return {row.name: row.problem for row in check_certificates(example_cluster(), existing, now) if row.problem}


def describe(certificate: bytes) -> list[str]:
    """Describe a certificate, omitting its keys, serial number and signature."""
    parsed = issuing.load(certificate)
    lines = [f"subject {parsed.subject.rfc4514_string()}", f"issuer {parsed.issuer.rfc4514_string()}"]
    lines += [f"from {parsed.not_valid_before_utc:%F %T} to {parsed.not_valid_after_utc:%F %T}"]
    ca = parsed.extensions.get_extension_for_class(x509.BasicConstraints)
    usage = parsed.extensions.get_extension_for_class(x509.KeyUsage)
    lines.append(f"authority {ca.value.ca}, critical {ca.critical}, path {ca.value.path_length}")
    lines.append(f"signs certificates {usage.value.key_cert_sign}, critical {usage.critical}")
    if not ca.value.ca:
        purposes = parsed.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
        lines.append(f"for {', '.join(sorted(purpose.dotted_string for purpose in purposes))}")
        lines.append(f"names {', '.join(sorted(issuing.subject_alt_names(certificate)))}")
    return lines


def test_generates_all_files(initial_files: dict[str, bytes]) -> None:
    assert set(initial_files) == ROOTS | LEAVES
    assert problems(initial_files) == {}
    files = plan_certificates(example_cluster(), {}, RenewalMode.KEEP, NOW, random_bytes())
    assert {name for name, file in files.items() if file.secret} == {name for name in files if name.endswith(".key")}
    assert len({content for name, content in initial_files.items() if name.endswith(".key")}) == 8


def test_matches_golden_file(initial_files: dict[str, bytes]) -> None:
    actual = "".join(
        f"{name}\n" + "".join(f"  {line}\n" for line in describe(content))
        for name, content in sorted(initial_files.items())
        if name.endswith(".crt")
    )
    assert actual == (GOLDEN / "certificates.txt").read_text()


def test_second_run_changes_nothing(initial_files: dict[str, bytes]) -> None:
    assert plan_certificates(example_cluster(), initial_files, RenewalMode.KEEP, NOW + DAY, random_bytes(2)) == {}


def test_renew_keeps_keys_and_cas(initial_files: dict[str, bytes]) -> None:
    later = NOW + 300 * DAY
    renewed = generate(initial_files, RenewalMode.RENEW, later, 2)
    assert changed_files(initial_files, renewed) == {name for name in LEAVES if name.endswith(".crt")}
    assert problems(renewed, later) == {}
    assert all(
        issuing.expires_at(renewed[name]) > issuing.expires_at(initial_files[name])
        for name in LEAVES
        if name.endswith(".crt")
    )


def test_force_keeps_only_client_ca(initial_files: dict[str, bytes]) -> None:
    forced = generate(initial_files, RenewalMode.FORCE, NOW, 2)
    assert changed_files(initial_files, forced) == LEAVES | {ROUTE_CA.certificate, ROUTE_CA.key}
    assert problems(forced) == {}


def test_existing_ed25519_ca_is_used(initial_files: dict[str, bytes]) -> None:
    key = Ed25519PrivateKey.generate()
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "existing CA")])
    template = issuing.load(initial_files[CLIENT_CA.certificate])
    builder = x509.CertificateBuilder(
        name, name, key.public_key(), 1, template.not_valid_before_utc, template.not_valid_after_utc
    )
    builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
    before = {
        CLIENT_CA.certificate: builder.sign(key, None).public_bytes(Encoding.PEM),
        CLIENT_CA.key: key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()),
    }
    after = generate(before)
    assert changed_files(before, after) == LEAVES | {ROUTE_CA.certificate, ROUTE_CA.key}
    assert problems(after) == {}


def test_rejects_cas_with_same_key(initial_files: dict[str, bytes]) -> None:
    key = initial_files[CLIENT_CA.key]
    other = issuing.create_ca("another name", key, NOW, random_bytes(3))
    mixed = {**initial_files, ROUTE_CA.certificate: other.certificate, ROUTE_CA.key: key}
    with pytest.raises(InvalidInputError, match="could join as a node"):
        generate(mixed)
    assert "distinct CA keys" in problems(mixed)


@pytest.mark.parametrize(
    ("missing", "reason"),
    [
        (ROUTE_CA.key, "is missing its key cluster/secrets/route-ca.key"),
        (ROUTE_CA.certificate, "is missing"),
        (CLIENT_CA.key, "is missing its key tls/ca.key"),
        (pair_paths("homer", "route").key, "restore it, or run unibus cluster certs --force"),
        (pair_paths("homer", "server").certificate, "run unibus cluster certs --renew"),
    ],
)
def test_rejects_incomplete_pair(initial_files: dict[str, bytes], missing: str, reason: str) -> None:
    with pytest.raises(InvalidInputError, match=reason):
        generate({name: content for name, content in initial_files.items() if name != missing})


def test_renew_reissues_missing_certificate(initial_files: dict[str, bytes]) -> None:
    missing = pair_paths("homer", "server").certificate
    assert (
        problems(
            generate(
                {name: value for name, value in initial_files.items() if name != missing}, RenewalMode.RENEW, NOW, 2
            )
        )
        == {}
    )


@pytest.mark.parametrize(
    ("path", "replacement", "reason"),
    [
        (pair_paths("homer", "route").certificate, pair_paths("magnus", "route").certificate, "does not match"),
        (pair_paths("homer", "route").key, pair_paths("magnus", "route").key, "does not match"),
        (ROUTE_CA.certificate, CLIENT_CA.certificate, "does not match"),
        (ROUTE_CA.certificate, pair_paths("homer", "route").certificate, "is not a CA certificate"),
    ],
)
def test_rejects_mismatched_files(initial_files: dict[str, bytes], path: str, replacement: str, reason: str) -> None:
    mixed = {**initial_files, path: initial_files[replacement]}
    with pytest.raises(InvalidInputError, match=reason):
        generate(mixed)
    assert any(reason in problem for problem in problems(mixed).values())


def test_check_reports_missing_key(initial_files: dict[str, bytes]) -> None:
    missing = pair_paths("homer", "route").key
    assert (
        f"is missing its key {missing}"
        in problems({name: value for name, value in initial_files.items() if name != missing}).values()
    )


def test_new_address_requires_renewal(initial_files: dict[str, bytes]) -> None:
    moved = parse(NODES.replace("10.9.0.1", "10.9.0.77"))
    with pytest.raises(InvalidInputError, match=r"is not valid for 10\.9\.0\.77: run unibus cluster certs --renew"):
        plan_certificates(moved, initial_files, RenewalMode.KEEP, NOW, random_bytes(2))
    renewed = {
        name: value.content
        for name, value in plan_certificates(moved, initial_files, RenewalMode.RENEW, NOW, random_bytes(2)).items()
    }
    assert not any(row.problem for row in check_certificates(moved, {**initial_files, **renewed}, NOW))


def test_check_reports_expiry(initial_files: dict[str, bytes]) -> None:
    end = NOW + issuing.NODE_VALIDITY.total_seconds()
    leaves = {name for name in LEAVES if name.endswith(".crt")}
    assert problems(initial_files, end - EXPIRY_WARNING_SECONDS + 1) == dict.fromkeys(
        leaves, "expires soon: run unibus cluster up --yes"
    )
    assert problems(initial_files, end) == dict.fromkeys(leaves, "has expired")
    assert CertificateCheck(
        ROUTE_CA.certificate, int(NOW + issuing.CA_VALIDITY.total_seconds()), ""
    ) in check_certificates(example_cluster(), initial_files, NOW)


def test_leaf_does_not_outlive_ca(initial_files: dict[str, bytes]) -> None:
    later = NOW + issuing.CA_VALIDITY.total_seconds() - DAY
    renewed = generate(initial_files, RenewalMode.RENEW, later, 2)
    assert {issuing.expires_at(renewed[name]) for name in LEAVES if name.endswith(".crt")} == {int(later + DAY)}
    with pytest.raises(InvalidInputError, match="has expired"):
        generate(initial_files, RenewalMode.RENEW, later + DAY, 2)


@pytest.mark.parametrize(
    "damaged",
    [
        ROUTE_CA.certificate,
        ROUTE_CA.key,
        pair_paths("homer", "route").certificate,
        pair_paths("homer", "route").key,
    ],
)
def test_damaged_file_is_reported_and_force_replaces_it(initial_files: dict[str, bytes], damaged: str) -> None:
    corrupted = {**initial_files, damaged: b"nonsense"}
    with pytest.raises(InvalidInputError, match="not a PEM") as caught:
        generate(corrupted)
    assert damaged in caught.value.message
    assert any(
        damaged in f"{path} {problem}" for path, problem in problems(corrupted).items() if "is damaged" in problem
    )
    assert problems(generate(corrupted, RenewalMode.FORCE, NOW, 2)) == {}


def test_renew_rejects_damaged_key(initial_files: dict[str, bytes]) -> None:
    key = pair_paths("homer", "server").key
    with pytest.raises(InvalidInputError, match=f"{key}: not a PEM private key"):
        generate({**initial_files, key: b"nonsense"}, RenewalMode.RENEW)


def test_daemon_accepts_pairs(initial_files: dict[str, bytes]) -> None:
    for node in NAMES:
        for kind in KINDS:
            paths = pair_paths(node, kind)
            assert load_certified_key(initial_files[paths.certificate], initial_files[paths.key], NOW).expires > NOW


@pytest.mark.parametrize(
    ("certificate", "root", "purpose", "host", "valid"),
    [
        (pair_paths("magnus", "server"), CLIENT_CA, "sslserver", ["-verify_ip", "192.0.2.1"], True),
        (pair_paths("magnus", "server"), CLIENT_CA, "sslserver", ["-verify_ip", "10.9.0.1"], True),
        (pair_paths("homer", "server"), CLIENT_CA, "sslserver", ["-verify_hostname", "homer.example.org"], True),
        (pair_paths("homer", "route"), ROUTE_CA, "sslserver", ["-verify_ip", "fd00::9:2"], True),
        (pair_paths("homer", "route"), ROUTE_CA, "sslclient", ["-verify_hostname", "homer"], True),
        (pair_paths("magnus", "server"), CLIENT_CA, "sslserver", ["-verify_ip", "10.9.0.3"], False),
        (pair_paths("magnus", "server"), CLIENT_CA, "sslclient", [], False),
        (pair_paths("magnus", "server"), ROUTE_CA, "sslserver", [], False),
        (pair_paths("magnus", "route"), CLIENT_CA, "sslclient", [], False),
    ],
)
@pytest.mark.root
def test_openssl_enforces_purpose_and_host(
    initial_files: dict[str, bytes],
    tmp_path: Path,
    certificate: PairPaths,
    root: PairPaths,
    purpose: str,
    host: list[str],
    valid: bool,
) -> None:
    leaf, authority = tmp_path / "leaf.crt", tmp_path / "root.crt"
    leaf.write_bytes(initial_files[certificate.certificate])
    authority.write_bytes(initial_files[root.certificate])
    options = ["-x509_strict", "-attime", str(int(NOW) + 60), "-purpose", purpose, *host]
    command = ["openssl", "verify", "-CAfile", str(authority), *options, str(leaf)]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (result.returncode == 0) is valid, result.stderr


@pytest.mark.root
def test_node_cannot_issue_certificates(initial_files: dict[str, bytes], tmp_path: Path) -> None:
    paths = pair_paths("homer", "route")
    stolen = issuing.PemPair(initial_files[paths.certificate], initial_files[paths.key])
    forged = issuing.issue_leaf(
        "route", "intruder", ["intruder"], issuing.generate_key(random_bytes(5)), stolen, NOW, random_bytes(6)
    )
    for name, content in (("leaf", forged.certificate), ("middle", stolen.certificate)):
        (tmp_path / name).write_bytes(content)
    (tmp_path / "root").write_bytes(initial_files[ROUTE_CA.certificate])
    files = ["-CAfile", f"{tmp_path}/root", "-untrusted", f"{tmp_path}/middle", f"{tmp_path}/leaf"]
    command = ["openssl", "verify", "-attime", str(int(NOW) + 60), *files]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    assert result.returncode != 0
