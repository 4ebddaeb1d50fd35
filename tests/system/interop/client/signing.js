/**
 * Ed25519 with libsodium's strictness, and compact JWS. OpenSSL accepts small-order points, so they are rejected
 * here. Signatures are always verified over the bytes as received.
 * (docs/reference/protocol.md, "Records")
 */

import { createPrivateKey, createPublicKey, sign as edSign, verify as edVerify } from "node:crypto";
import { ed25519 } from "@noble/curves/ed25519.js";
import { CompactSign, compactVerify } from "jose";
import { b64u, strictJson, unb64u } from "./encoding.js";
import { userKey } from "./nkeys.js";
import { exactly, object, user } from "./schemas.js";

/** Create a private key from a 32-byte seed. */
export function signingKey(seed) {
  const x = b64u(ed25519.getPublicKey(seed));
  return createPrivateKey({ key: { kty: "OKP", crv: "Ed25519", d: b64u(seed), x }, format: "jwk" });
}

export const sign = (key, data) => edSign(null, data, key);

/** Return whether `signature` is the user's signature over `data`. */
export function verify(user, data, signature) {
  return (
    signature.length === 64 &&
    !hasSmallOrder(signature.subarray(0, 32)) &&
    edVerify(null, data, publicKey(user), signature)
  );
}

function publicKey(user) {
  const raw = userKey(user);
  if (hasSmallOrder(raw)) throw new Error("a public key of small order");
  return createPublicKey({ key: { kty: "OKP", crv: "Ed25519", x: b64u(raw) }, format: "jwk" });
}

function hasSmallOrder(point) {
  return ed25519.Point.fromBytes(point, false).isSmallOrder(); // throws on an invalid or non-canonical point
}

/** Sort object keys recursively, as unibus does before signing. */
export function sortKeys(value) {
  if (Array.isArray(value)) return value.map(sortKeys);
  if (typeof value !== "object" || value === null) return value;
  return Object.fromEntries(
    Object.keys(value)
      .sort()
      .map((name) => [name, sortKeys(value[name])]),
  );
}

/** Sign a payload as a compact JWS. */
export function signJws(identity, typ, payload) {
  return new CompactSign(Buffer.from(JSON.stringify(sortKeys(payload))))
    .setProtectedHeader({ alg: "EdDSA", kid: identity.device, typ })
    .sign(identity.signing);
}

/** Verify a compact JWS of type `typ` and return its signer and payload. */
export async function readJws(jws, typ) {
  const parts = jws.split(".").map((part) => unb64u(part));
  const header = strictJson(parts[0]);
  if (!object({ alg: exactly("EdDSA"), kid: user, typ: exactly(typ) })(header)) throw new Error("invalid header");
  if (parts.length !== 3 || hasSmallOrder(parts[2].subarray(0, 32))) throw new Error("invalid signature");
  await compactVerify(jws, publicKey(header.kid), { algorithms: ["EdDSA"] });
  return { signer: header.kid, payload: strictJson(parts[1]) };
}
