/**
 * Read JSON commands from standard input and write JSON results to standard output, one per line. An error is
 * `{"rejected": code, "message": text}`. Each command reloads its state from disk. Secrets are passed only on
 * standard input.
 */

import { createInterface } from "node:readline";
import { getBlob, putBlob } from "./client/blobs.js";
import { requestLink, revokeOthers, waitUntilLinked } from "./client/linking.js";
import { loadMember, join } from "./client/member.js";

const COMMANDS = {
  join: async ({ file, token, handle }) => ({ user: (await join(file, token, handle)).identity.user }),
  request: async ({ file, token }) => ({ digits: await requestLink(file, token) }),
  linked: async ({ file, token }) => ({ user: (await waitUntilLinked(file, token)).identity.user }),
  revoke: async ({ file, keep }) => ({ generation: await revokeOthers(await loadMember(file), keep) }),
  accept: async ({ file, id }) => ({ name: (await (await loadMember(file)).accept(id)).name }),
  read: async ({ file, room, count, after }) => {
    const member = await loadMember(file);
    return member.read(await member.room(room), count, after);
  },
  send: async ({ file, room, texts, fields }) => {
    const member = await loadMember(file);
    return { numbers: await member.send(await member.room(room), texts, fields) };
  },
  put: async ({ file, room, name, data }) => {
    const member = await loadMember(file);
    return { id: await putBlob(member, await member.room(room), name, Buffer.from(data, "base64url")) };
  },
  get: async ({ file, room, name }) => {
    const member = await loadMember(file);
    const { handle, data } = await getBlob(member, await member.room(room), name);
    return { handle, data: data.toString("base64url") };
  },
  show: async ({ file }) => (await loadMember(file)).show(),
};

for await (const line of createInterface({ input: process.stdin })) {
  const { command, ...args } = JSON.parse(line);
  const result = await COMMANDS[command](args).catch((error) => {
    if (!error.code) throw error;
    return { rejected: error.code, message: error.message };
  });
  console.log(JSON.stringify(result));
}
