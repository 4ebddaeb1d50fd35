/**
 * Device cards, user keys and recovery codes. A key reference is `{bus, user, generation}`.
 * (docs/reference/protocol.md, "Devices")
 */

import { createCipheriv, createDecipheriv } from "node:crypto";
import { b64u, bigEndian, hkdf, hmac, ProtocolError, sha256, transcript } from "./encoding.js";
import { fingerprint, identityOf, identitySeed, keyPairOf, readSealingKey, SUITE } from "./identity.js";
import { base32, unbase32 } from "./nkeys.js";
import { openSecret, sealSecret } from "./roomkeys.js";
import { any, exactly, object, text } from "./schemas.js";
import { readJws, signJws } from "./signing.js";

const CARD_TYPE = "unibus-device+jws";
const CARD = object({
  bus: text(/^/),
  sealing: object({ key: any, suite: exactly(SUITE) }),
  user: text(/^/),
  v: exactly(1),
});
const ENTRY_SIZE = 36;
const MAX_ENTRIES = 32;

/** Return the card with which an identity agrees to be a device of `user`. */
export function deviceCardOf(identity, bus, user) {
  const sealing = { key: b64u(identity.deviceKey.sealingKey), suite: SUITE };
  return signJws(identity, CARD_TYPE, { bus, sealing, user, v: 1 });
}

/** Verify a device card and return `{device, bus, user, sealingKey}`. Throws `invalid-input`. */
export async function readDeviceCard(card) {
  try {
    const { signer, payload } = await readJws(card, CARD_TYPE);
    if (!CARD(payload)) throw new Error("invalid fields");
    const sealingKey = await readSealingKey(payload.sealing.key);
    return { device: signer, bus: payload.bus, user: payload.user, sealingKey };
  } catch (error) {
    throw new ProtocolError("invalid-input", `not a device card: ${error.message}`);
  }
}

/** Return the digits that the user types on their other device. */
export function digitsOf({ device, deviceKey }) {
  return fingerprint(device, deviceKey.sealingKey).split(" ").slice(0, 4).join(" ");
}

const seedInfo = ({ bus, user, generation }, device) => transcript("unibus user key v1", bus, user, generation, device);
const linkKey = (seed, { bus, user, generation }) =>
  hmac(seed, transcript("unibus previous user keys v1", bus, user, generation));

/** Seal a user key's seed to a device. */
export const sealSeed = (seed, ref, { device, sealingKey }) => sealSecret(sealingKey, seed, seedInfo(ref, device));

/** Open a sealed seed. The caller must check it against the directory. */
export function openSeed(identity, sealed, ref) {
  return openSecret(identity.deviceKey, sealed, seedInfo(ref, identity.device)).catch((error) => {
    throw new ProtocolError("sealed-key-invalid", `user key ${ref.generation}: ${error.message}`);
  });
}

/** Encrypt the `earlier` seeds, a map by generation, under a new seed. This client does not choose among too many. */
export function linkSeeds(seed, ref, earlier) {
  const entries = [...earlier].sort(([a], [b]) => a - b);
  if (entries.length > MAX_ENTRIES) throw new ProtocolError("too-large", "too many seeds to link");
  const plaintext = Buffer.concat(entries.flatMap(([generation, value]) => [bigEndian(generation, 4), value]));
  const cipher = createCipheriv("aes-256-gcm", linkKey(seed, ref), Buffer.alloc(12));
  return Buffer.concat([cipher.update(plaintext), cipher.final(), cipher.getAuthTag()]);
}

/** Return the unchecked entries of a link as `[generation, seed]`, or none if it is invalid. */
export function followSeedLink(seed, ref, link) {
  try {
    const cipher = createDecipheriv("aes-256-gcm", linkKey(seed, ref), Buffer.alloc(12), { authTagLength: 16 });
    cipher.setAuthTag(link.subarray(-16));
    const plaintext = Buffer.concat([cipher.update(link.subarray(0, -16)), cipher.final()]);
    if (plaintext.length % ENTRY_SIZE !== 0) return [];
    return Array.from({ length: plaintext.length / ENTRY_SIZE }, (_, index) => {
      const entry = plaintext.subarray(index * ENTRY_SIZE, (index + 1) * ENTRY_SIZE);
      return [entry.readUInt32BE(0), entry.subarray(4)];
    });
  } catch {
    return [];
  }
}

/** Return `{keys, unlinked}` by generation: the user keys that a device can open, and the seeds without a link. */
export async function openUserKeys(identity, directory) {
  const user = directory.userOf(identity.device);
  const published = directory.users.get(user).keys;
  const keys = new Map();
  const unlinked = new Map();
  const accept = async (generation, seed) => {
    const pair = await keyPairOf(seed);
    const valid = published[generation - 1].sealingKey.equals(pair.sealingKey);
    if (valid) keys.set(generation, pair);
    return valid;
  };
  for (const { generation, sealed, link } of published.toReversed()) {
    const ref = { bus: directory.bus, user, generation };
    if (!keys.has(generation)) {
      const isOwn = generation === 1 && identity.device === user;
      const seed = isOwn
        ? identity.cardKey.seed
        : await openSeed(identity, sealed.get(identity.device), ref).catch(() => null);
      if (seed === null || !(await accept(generation, seed))) continue;
      unlinked.set(generation, seed);
    }
    for (const [earlier, seed] of followSeedLink(keys.get(generation).seed, ref, link)) {
      if (earlier >= 1 && earlier < generation) await accept(earlier, seed);
    }
  }
  return { keys, unlinked };
}

/** Derive the recovery key of a code. Throws `invalid-input`. */
export function recoveryKey(code, bus) {
  const letters = code.replace(/[\s-]/g, "").toUpperCase();
  const normalized = letters.replace(/[018]/g, (digit) => ({ 0: "O", 1: "I", 8: "B" })[digit]);
  const secret = unbase32(normalized).subarray(0, 20);
  if (normalized.length !== 40 || base32([...secret, ...sha256(secret).subarray(0, 5)]) !== normalized)
    throw new ProtocolError("invalid-input", "the recovery code is mistyped");
  return identityOf(identitySeed(hkdf(secret, "", transcript("unibus recovery v1", bus))));
}
