/**
 * Room key commitments, sealed keys and links to previous keys. An epoch is `{bus, room, number}`. A key is used only
 * if it matches its commitment.
 * (docs/reference/protocol.md, "Room keys")
 */

import { createCipheriv, createDecipheriv, timingSafeEqual } from "node:crypto";
import { x25519 } from "@noble/curves/ed25519.js";
import { hmac, ProtocolError, sha256, transcript, unb64u } from "./encoding.js";
import { hpke } from "./identity.js";

const SUITE = Buffer.from("01647a00010002", "hex");
const SEALED_KEY_SIZE = 1175;

/** E(label, …): a transcript bound to an epoch. */
export const epochTranscript = (label, { bus, room, number }, ...rest) => transcript(label, bus, room, number, ...rest);

/** Compute the key commitment that the log records. */
export const commitment = (key, epoch) => hmac(key, epochTranscript("unibus epoch commitment v1", epoch));

/** Seal 32 bytes to a public key. */
export async function sealSecret(sealingKey, secret, info) {
  const result = await hpke.Seal(await hpke.DeserializePublicKey(sealingKey), secret, { info });
  return Buffer.concat([SUITE, result.encapsulatedSecret, result.ciphertext]);
}

/** Open a sealed secret with a key pair. */
export async function openSecret({ sealing }, sealed, info) {
  if (sealed?.length !== SEALED_KEY_SIZE || !sealed.subarray(0, 7).equals(SUITE))
    throw new Error("invalid size or suite");
  return Buffer.from(await hpke.Open(sealing, sealed.subarray(7, 1127), sealed.subarray(1127), { info }));
}

const sealedKeyInfo = (epoch, user) => epochTranscript("unibus sealed key v1", epoch, user);

/** Open a room key with the user's key pair. */
export const openSealed = (user, userKey, sealed, epoch, committed) =>
  openCommitted(epoch, committed, () => openSecret(userKey, sealed, sealedKeyInfo(epoch, user)));

/** Seal a room key to a user. */
export const sealTo = (user, sealingKey, key, epoch) => sealSecret(sealingKey, key, sealedKeyInfo(epoch, user));

/** Derive the key for private frames between the owners of `userKey` and `sealingKey`. */
export const pairKey = (key, userKey, sealingKey) =>
  hmac(key, transcript("unibus pair key v1", x25519.getSharedSecret(userKey.agreementKey, sealingKey.subarray(1184))));

/** Encrypt the previous epoch's key under this epoch's key. */
export function linkTo(previous, key, epoch) {
  const cipher = createCipheriv("aes-256-gcm", wrappingKey(key, epoch), Buffer.alloc(12));
  return Buffer.concat([cipher.update(previous), cipher.final(), cipher.getAuthTag()]);
}

/** Decrypt the previous epoch's key and check it against its commitment, `committed`. */
export async function followLink(key, epoch, link, committed) {
  return openCommitted({ ...epoch, number: epoch.number - 1 }, committed, () => {
    const cipher = createDecipheriv("aes-256-gcm", wrappingKey(key, epoch), Buffer.alloc(12)).setAuthTag(
      link.subarray(32),
    );
    return Buffer.concat([cipher.update(link.subarray(0, 32)), cipher.final()]);
  });
}

const wrappingKey = (key, epoch) => hmac(key, epochTranscript("unibus previous epoch v1", epoch));

/** Decrypt a topic, or return null if it is invalid. */
export function decryptTopic(key, epoch, data) {
  try {
    const topicKey = hmac(key, epochTranscript("unibus topic v1", epoch));
    const cipher = createDecipheriv("aes-256-gcm", topicKey, data.subarray(0, 12)).setAuthTag(data.subarray(-16));
    const plaintext = Buffer.concat([cipher.update(data.subarray(12, -16)), cipher.final()]);
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(plaintext);
  } catch {
    return null;
  }
}

/** Compute a record's digest over its sealed keys, `{user: bytes}`. */
export function sealedDigest(sealed) {
  const parts = Object.keys(sealed)
    .sort()
    .flatMap((user) => [user, sha256(sealed[user])]);
  return sha256(transcript("unibus sealed keys v1", ...parts));
}

async function openCommitted(epoch, committed, open) {
  try {
    const key = Buffer.from(await open());
    if (!timingSafeEqual(commitment(key, epoch), committed)) throw new Error("commitment mismatch");
    return key;
  } catch (error) {
    throw new ProtocolError("sealed-key-invalid", `the key of epoch ${epoch.number}: ${error.message}`);
  }
}

/** Open a user's room keys with `userKeyAt(directory seq)`. Returns `{keys, errors}`, both by epoch number. */
export async function roomKeys(user, userKeyAt, room, sealed) {
  const keys = new Map();
  const errors = new Map();
  const epochs = room.epochs.toReversed();
  for (const epoch of epochs) {
    const { number } = epoch;
    const ref = { bus: room.bus, room: room.id, number };
    const committed = unb64u(epoch.commitment, 32);
    const next = room.epochs[number];
    const attempts = sealed
      .filter((key) => key.epoch === number)
      .map((key) => () => openSealed(user, userKeyAt(epoch.dir), key.sealed, ref, committed));
    if (keys.has(number + 1) && next.previous) {
      const link = unb64u(next.previous, 48);
      attempts.push(() => followLink(keys.get(number + 1), { ...ref, number: number + 1 }, link, committed));
    }
    for (const open of attempts) {
      try {
        if (!keys.has(number)) keys.set(number, await open());
      } catch (error) {
        errors.set(number, error);
      }
    }
    const missing = epoch.holders.has(user) && attempts.length === 0;
    if (missing) errors.set(number, new ProtocolError("sealed-key-missing", `no sealed key for epoch ${number}`));
  }
  return { keys, errors };
}
