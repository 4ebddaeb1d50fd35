/**
 * Derive signing and sealing keys from a 32-byte secret, and create and verify cards.
 * (docs/reference/protocol.md, "Identities")
 */

import { createHash } from "node:crypto";
import { ed25519 } from "@noble/curves/ed25519.js";
import { ml_kem768_x25519 as XWing } from "@noble/post-quantum/hybrid.js";
import { KEM_MLKEM768_X25519 } from "@panva/hpke-noble";
import { AEAD_AES_256_GCM, CipherSuite, KDF_HKDF_SHA256 } from "hpke";
import { b64u, hkdf, ProtocolError, transcript, unb64u } from "./encoding.js";
import { seedOf, userOf } from "./nkeys.js";
import { any, exactly, object, user } from "./schemas.js";
import { readJws, sign, signingKey, signJws } from "./signing.js";

export const SUITE = "MLKEM768-X25519/HKDF-SHA256/AES-256-GCM";
const SEED_PREFIX = "unibus-identity-v1.";
const CARD_TYPE = "unibus-card+jws";
const SCHEMA = object({ sealing: object({ key: any, suite: exactly(SUITE) }), user, v: exactly(1) });

/** The HPKE suite. A private key is a 32-byte X-Wing seed, which SHAKE-256 expands. */
export const hpke = new CipherSuite(KEM_MLKEM768_X25519, KDF_HKDF_SHA256, AEAD_AES_256_GCM);

/** Derive `{device, seed, signing, cardKey, deviceKey}`. The last two are key pairs. */
export async function identityOf(seed) {
  const raw = secretOf(seed);
  return {
    device: userOf(ed25519.getPublicKey(raw)),
    seed,
    signing: signingKey(raw),
    cardKey: await keyPairOf(hkdf(raw, "", "unibus sealing key v1")),
    deviceKey: await keyPairOf(hkdf(raw, "", "unibus device key v1")),
  };
}

/** Expand a seed. `sealingKey` is the public key of `sealing`, and `agreementKey` its private X25519 half. */
export async function keyPairOf(seed) {
  return {
    seed,
    sealing: await hpke.DeserializePrivateKey(seed),
    sealingKey: Buffer.from(XWing.keygen(seed).publicKey),
    agreementKey: createHash("shake256", { outputLength: 96 }).update(seed).digest().subarray(64),
  };
}

/** Encode an identity's 32 secret bytes as text. */
export function identitySeed(secret) {
  return SEED_PREFIX + b64u(Buffer.concat([secret, createHash("sha256").update(secret).digest().subarray(0, 4)]));
}

function secretOf(seed) {
  const secret = unb64u(seed.slice(SEED_PREFIX.length), 36).subarray(0, 32);
  if (identitySeed(secret) !== seed) throw new ProtocolError("invalid-input", "not a unibus identity");
  return secret;
}

/** Derive the NATS credentials of an identity for one bus: `{seed, nkey, certificate}`. */
export function natsLogin(identity, bus) {
  const secret = hkdf(secretOf(identity.seed), "", transcript("unibus nats login key v1", bus));
  const nkey = userOf(ed25519.getPublicKey(secret));
  const signature = sign(identity.signing, transcript("unibus nats login certificate v1", bus, identity.device, nkey));
  return { seed: seedOf(secret), nkey, certificate: `${identity.device}.${b64u(signature)}` };
}

/** Return an identity's card: its two public keys, self-signed. */
export function cardOf(identity) {
  const sealing = { key: b64u(identity.cardKey.sealingKey), suite: SUITE };
  return signJws(identity, CARD_TYPE, { sealing, user: identity.device, v: 1 });
}

/** Verify a card and return `{user, sealingKey}`. Throws `invalid-input`. */
export async function readCard(card) {
  try {
    const { signer, payload } = await readJws(card, CARD_TYPE);
    if (!SCHEMA(payload)) throw new Error("invalid fields");
    if (payload.user !== signer) throw new Error("not self-signed");
    return { user: signer, sealingKey: await readSealingKey(payload.sealing.key) };
  } catch (error) {
    throw new ProtocolError("invalid-input", `not a card: ${error.message}`);
  }
}

/** Decode a public sealing key, and throw if it is invalid. */
export async function readSealingKey(text) {
  const sealingKey = unb64u(text, 1216);
  if (!isReduced(sealingKey.subarray(0, 1152))) throw new Error("coefficients out of range");
  // A trial encryption rejects a small-order X25519 key, whose shared secret would be zero.
  await hpke.Seal(await hpke.DeserializePublicKey(sealingKey), Buffer.alloc(0));
  return sealingKey;
}

/** Return the fingerprint that users compare: twelve groups of five digits. */
export function fingerprint(nkey, sealingKey) {
  const bytes = createHash("sha512")
    .update(transcript("unibus fingerprint v1", nkey, SUITE, sealingKey))
    .digest();
  const numbers = Array.from({ length: 12 }, (_, index) => bytes.readUIntBE(5 * index, 5) % 100_000);
  return numbers.map((number) => String(number).padStart(5, "0")).join(" ");
}

// FIPS 203 section 7.2: each 12-bit coefficient must be below q. The library documents this check but omits it.
function isReduced(coefficients) {
  for (let offset = 0; offset < coefficients.length; offset += 3) {
    const pair = coefficients.readUIntLE(offset, 3);
    if ((pair & 0xfff) >= 3329 || pair >> 12 >= 3329) return false;
  }
  return true;
}
