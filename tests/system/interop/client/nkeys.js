/**
 * nkeys, the NATS text encoding of Ed25519 keys. The stock library accepts non-zero trailing bits and cannot encode a
 * bare public key.
 * (docs/reference/protocol.md, "Encodings")
 */

import { ProtocolError } from "./encoding.js";

const ALPHABET = "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
const USER = [0xa0];
const SEED = [0x95, 0x00];

/** Encode a public key as U…. */
export const userOf = (raw) => encode(USER, raw);

/** Encode a secret key as SU…. */
export const seedOf = (raw) => encode(SEED, raw);

/** Decode a user's public nkey. */
export const userKey = (text) => decode(text, USER);

/** Decode a user's seed. */
export const seedKey = (text) => decode(text, SEED);

/** Base32 of RFC 4648 section 6, upper case, no padding. */
export function base32(bytes) {
  const bits = [...bytes].map((byte) => byte.toString(2).padStart(8, "0")).join("");
  return bits.replace(/.{1,5}/g, (group) => ALPHABET[parseInt(group.padEnd(5, "0"), 2)]);
}

/** Decode base32 leniently. The caller must check the result by encoding it again. */
export function unbase32(text) {
  const bits = [...text].map((letter) => ALPHABET.indexOf(letter).toString(2).padStart(5, "0")).join("");
  return Buffer.from((bits.match(/.{8}/g) ?? []).map((byte) => parseInt(byte, 2)));
}

function encode(prefix, raw) {
  const data = Buffer.from([...prefix, ...raw]);
  const checksum = crc16(data);
  return base32([...data, checksum & 0xff, checksum >> 8]);
}

function decode(text, prefix) {
  const key = unbase32(String(text)).subarray(prefix.length, prefix.length + 32);
  if (key.length !== 32 || encode(prefix, key) !== text)
    throw new ProtocolError("invalid-input", "not an nkey of this kind");
  return key;
}

function crc16(bytes) {
  return bytes.reduce((crc, byte) => {
    crc ^= byte << 8;
    for (let bit = 0; bit < 8; bit++) crc = ((crc << 1) ^ (crc & 0x8000 ? 0x1021 : 0)) & 0xffff;
    return crc;
  }, 0);
}
