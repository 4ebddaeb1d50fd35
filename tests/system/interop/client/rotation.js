/**
 * Rotate a room's key and seal it to the members and invitees. After a conflict, retry with a new key.
 * (docs/reference/protocol.md, "Room keys")
 */

import { randomBytes } from "node:crypto";
import { b64u } from "./encoding.js";
import { writeRecord } from "./records.js";
import { commitment, linkTo, sealedDigest, sealTo } from "./roomkeys.js";

const MAX_ATTEMPTS = 5;

/** Start the room's next epoch. */
export async function rotate(member, room) {
  for (let attempts = 1; ; attempts++) {
    const { record, sealed } = await signRotation(member, room);
    try {
      await member.requests.post(`/v1/rooms/${room.id}/records`, { record, sealed });
      break;
    } catch (error) {
      if (error.code !== "head-conflict" || attempts === MAX_ATTEMPTS) throw error;
      await member.logs.refreshRoom(room.id);
    }
  }
  await member.logs.refreshRoom(room.id);
}

async function signRotation({ identity, logs }, room) {
  const { directory } = logs;
  const number = room.epochs.length + 1;
  const epoch = { bus: room.bus, room: room.id, number };
  const key = randomBytes(32);
  const sealed = {};
  const invitees = [...room.state.invited].filter(([, { inviter }]) => directory.isActive(inviter));
  for (const [user] of [...room.state.roles, ...invitees]) {
    if (directory.isActive(user)) sealed[user] = await sealTo(user, directory.userKey(user).sealingKey, key, epoch);
  }
  const newEpoch = { commitment: b64u(commitment(key, epoch)), number };
  if (room.history === "shared") {
    const { keys, errors } = await logs.keys(identity, room);
    if (!keys.has(number - 1)) throw errors.get(number - 1);
    newEpoch.previous = b64u(linkTo(keys.get(number - 1), key, epoch));
  }
  const record = await writeRecord(identity, {
    bus: room.bus,
    log: `room/${room.id}`,
    last: room.head,
    at: Math.floor(Date.now() / 1000),
    dir: directory.head,
    type: "room.rotate",
    body: { epoch: newEpoch, sealed: b64u(sealedDigest(sealed)) },
  });
  return { record, sealed: Object.fromEntries(Object.entries(sealed).map(([user, bytes]) => [user, b64u(bytes)])) };
}
