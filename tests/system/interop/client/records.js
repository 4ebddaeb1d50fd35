/**
 * Parse and sign records, which are compact JWS. The log rules are in directory.js and room.js. A record is
 * identified by its exact text, so it is never re-serialized.
 * (docs/reference/protocol.md, "Records")
 */

import { readDeviceCard } from "./devices.js";
import { b64u, ProtocolError, sha256, unb64u } from "./encoding.js";
import { readCard, readSealingKey } from "./identity.js";
import { bytes, card, exactly, handle, head, integer, isObject, nullOr, object, oneOf, optional } from "./schemas.js";
import { bytesBetween, listOf, mapOf, nameText, text, user } from "./schemas.js";
import { readJws, signJws } from "./signing.js";

const RECORD_TYPE = "unibus-record+jws";
const MAX_RECORD_SIZE = 65_536;
const MAX_SIZES = [
  [4096, ["room.create", "room.topic"]],
  [8192, ["bus.create", "user.admit", "user.join", "device.request"]],
  [16_384, ["device.add", "log.note"]],
  [40_960, ["device.revoke", "user.rekey", "recovery.replace"]],
];
const maxSize = (type) => MAX_SIZES.find(([, types]) => types.includes(type))?.[0] ?? 2048;
const MAX_COMMAS = 100;
const MAX_LEVEL = 1;

const role = oneOf("admin", "member", "backup");
const roomRole = oneOf("owner", "member", "reader");
const sealed = bytes(32);
const epoch = object({ commitment: bytes(32), number: integer(1, 2 ** 32 - 1), previous: optional(bytes(48)) });
const inviteRole = oneOf("admin", "member", "backup", "device");
const devices = listOf(user, 1, 10);
const sealedSeed = bytes(1175);
const newKey = { sealing: bytes(1216), sealed: mapOf(user, sealedSeed), previous: bytesBetween(0, 1168) };
const WITH_DEVICE_CARD = ["device.request", "device.add", "recovery.replace"];

const COMMON = {
  "log.note": object({ name: text(/^[a-z0-9][a-z0-9.-]{0,63}$/), data: bytesBetween(0, 6144) }),
  "log.upgrade": object({ level: integer(2, 2 ** 16) }),
};

const DIRECTORY = {
  ...COMMON,
  "bus.create": object({ handle, card, salt: bytes(16) }),
  "user.admit": object({ handle, role, card }),
  "user.revoke": object({ user }),
  "user.role": object({ user, role }),
  "invite.create": object({ invite: user, role: inviteRole, expires: integer(0, 2 ** 40), handle: optional(handle) }),
  "invite.withdraw": object({ invite: user }),
  "user.join": object({ invite: user, handle, card, proof: bytes(64) }),
  "device.request": object({ invite: user, card, proof: bytes(64) }),
  "device.add": object({ name: optional(handle), card, key: sealedSeed }),
  "device.revoke": object({ devices, ...newKey }),
  "recovery.replace": object({ card, ...newKey }),
  "user.lock": object({ user, devices }),
  "user.rekey": object(newKey),
};

const ROOM = {
  ...COMMON,
  "room.create": object({ name: nameText, salt: bytes(16), history: oneOf("shared", "since-join"), epoch, sealed }),
  "room.add": object({ user, role: roomRole, epoch: optional(epoch), sealed }),
  "room.accept": object({}),
  "room.remove": object({ user, epoch, sealed }),
  "room.rotate": object({ epoch, sealed }),
  "room.leave": object({ successor: optional(user) }),
  "room.role": object({ user, role: roomRole }),
  "room.retention": object({
    seconds: optional(integer(60, 2 ** 32)),
    bytes: optional(integer(2 ** 16, 2 ** 50)),
  }),
  "room.delete": object({
    frame: text(/^[0-9a-f]{40}$/),
    sender: user,
    session: bytes(16),
    counter: integer(0, 2 ** 32 - 1),
    number: integer(1, 2 ** 53 - 1),
    offset: optional(integer(0, 999_999)),
  }),
  "room.topic": object({ key_epoch: integer(1, 2 ** 32 - 1), ciphertext: bytesBetween(28, 1052) }),
  "room.archive": object({}),
};

const PAYLOAD = object({
  v: exactly(1),
  bus: nullOr(bytes(32)),
  log: text(/^(directory|room\/[a-z2-7]{26})$/),
  seq: integer(1, 2 ** 31),
  prev: nullOr(bytes(32)),
  at: integer(0, 2 ** 40),
  dir: nullOr(head),
  type: text(/^/),
  body: isObject,
});

/**
 * Verify a record of `log` and return its payload with `text`, `hash`, `device` and `card`.
 * Throws `malformed-record` or `name-invalid`.
 */
export async function readRecord(text, log) {
  try {
    if (text.length > MAX_RECORD_SIZE) throw new Error("too large");
    const { signer, payload } = await readJws(text, RECORD_TYPE);
    if (unb64u(text.split(".")[1]).toString().split(",").length - 1 > MAX_COMMAS) throw new Error("too many commas");
    if (!PAYLOAD(payload)) throw new Error("invalid fields");
    const bodies = payload.log === "directory" ? DIRECTORY : ROOM;
    if (!Object.hasOwn(bodies, payload.type)) throw new Error("unknown type");
    if (text.length > maxSize(payload.type)) throw new Error("too large for its type");
    const schema = bodies[payload.type];
    for (const name of ["handle", "name"])
      check(schema.fields[name]?.(payload.body[name] ?? null) ?? true, `invalid ${name}`, "name-invalid");
    if (!schema(payload.body)) throw new Error("invalid body");
    if (payload.log !== log) throw new Error("a record of another log");
    if (payload.body.sealing) await readSealingKey(payload.body.sealing);
    const read = WITH_DEVICE_CARD.includes(payload.type) ? readDeviceCard : readCard;
    const verifiedCard = "card" in payload.body ? await read(payload.body.card) : null;
    return { ...payload, text, hash: b64u(sha256(Buffer.from(text, "utf-8"))), device: signer, card: verifiedCard };
  } catch (error) {
    throw error.code === "name-invalid" ? error : new ProtocolError("malformed-record", error.message);
  }
}

/** Sign the record that follows the head `last`. */
export function writeRecord(identity, { bus, log, last, at, dir, type, body }) {
  const payload = { v: 1, bus, log, seq: last.seq + 1, prev: last.hash, at, dir, type, body };
  return signJws(identity, RECORD_TYPE, payload);
}

/** Return whether this client implements the level of a directory or room. */
export const isSupported = (log) => log.level <= MAX_LEVEL;

export function checkLevel(log) {
  check(isSupported(log), `the log is at level ${log.level}: upgrade this client`, "upgrade-required");
}

/** Check that a record extends the head `last`. */
export function checkFollows(record, bus, last) {
  const inDirectory = record.log === "directory";
  check(record.bus === (inDirectory && last.seq === 0 ? null : bus), "a record of another bus", "wrong-bus");
  check(record.seq === last.seq + 1 && record.prev === last.hash, "not the next record", "head-conflict");
  check(inDirectory === (record.dir === null), "missing or unexpected directory head", "malformed-record");
}

/** Throw a protocol error unless `condition` is true. */
export function check(condition, message, code = "constraint-violated") {
  if (!condition) throw new ProtocolError(code, message);
}
