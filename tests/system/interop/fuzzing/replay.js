/**
 * Read the fuzzer's inputs for one bus, as a JSON array on standard input. Write an array of results in the form of
 * world.py: an error code, or the state after the input.
 */

import { createHash } from "node:crypto";
import { json } from "node:stream/consumers";
import { hex } from "../cases.js";
import { readStatus } from "../client/alerts.js";
import { Directory } from "../client/directory.js";
import { ProtocolError } from "../client/encoding.js";
import { splitHeaders } from "../client/headers.js";
import { readClosing, readQuestion, readSource } from "../client/questions.js";
import { Room } from "../client/room.js";
import { FrameValidator } from "../client/validator.js";
import { offlineLogs } from "../offline.js";

const directory = new Directory(null);
const rooms = new Map();
const mapValues = (map, convert) => Object.fromEntries([...map].map(([key, value]) => [key, convert(value)]));

const INPUTS = {
  async directory({ record }) {
    if (directory.head.seq === 0) directory.bus = createHash("sha256").update(record).digest("base64url");
    await directory.append(record);
    return {
      level: directory.level,
      users: mapValues(directory.users, ({ handle, role, since, until, keys }) => {
        const exposed = until === null && Boolean(keys.at(-1).exposed);
        return [handle, role, since, until, keys.length, exposed];
      }),
      devices: mapValues(directory.devices, (item) => [item.user, item.name, item.since, item.until, item.revokedAt]),
      invites: mapValues(directory.invites, ({ used, withdrawn, adminTime }) => [used, withdrawn, adminTime]),
    };
  },

  async room({ id, record }) {
    if (!rooms.has(id)) rooms.set(id, new Room(directory.bus, id));
    const room = rooms.get(id);
    await room.append(record, directory);
    const { roles, invited, archived, epoch, holders } = room.state;
    return {
      settings: [room.level, room.name, room.history, archived, epoch],
      roles: Object.fromEntries(roles),
      invitations: mapValues(invited, ({ role, inviter }) => [role, inviter]),
      holders: [...holders].sort(),
      rotation_due: room.needsRotation(directory),
    };
  },

  async frame({ id, subject, frame, key }) {
    const room = rooms.get(id);
    const logs = offlineLogs(directory, new Map(room.epochs.map(({ number }) => [number, hex(key)])));
    await new FrameValidator(logs, null, room).accept(hex(frame), subject);
    return {};
  },

  async headers({ message, sent_at }) {
    const split = splitHeaders(Object.assign(hex(message), { hasHeaders: true }));
    const question = readQuestion(split, sent_at)?.text ?? null;
    const status = readStatus(split);
    return { ...split.fields, source: readSource(split), question, closing: readClosing(split), status };
  },
};

const results = [];
for (const input of await json(process.stdin)) {
  const result = await INPUTS[input.kind](input).catch((error) => {
    if (!(error instanceof ProtocolError)) throw error;
    return error.code;
  });
  results.push(result);
}
console.log(JSON.stringify(results));
