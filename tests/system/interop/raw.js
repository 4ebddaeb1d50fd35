/**
 * Use a stock NATS client with only a NATS login: read a raw frame, publish frames, and try forbidden subjects. Reads
 * one JSON object from standard input and writes one to standard output.
 */

import { randomBytes } from "node:crypto";
import { text } from "node:stream/consumers";
import { connect, headers, nkeyAuthenticator } from "@nats-io/transport-node";

const { server, seed, certificate, user, room, frame, forbidden } = JSON.parse(await text(process.stdin));
const connection = await connect({
  servers: server,
  authenticator: nkeyAuthenticator(new TextEncoder().encode(seed)),
  token: certificate,
  inboxPrefix: `_INBOX_${user}`,
});
const randomId = () => randomBytes(18).toString("base64url");

const token = randomId();
const subscription = connection.subscribe(`dlv.${user}.${token}`, { max: 1 });
const opened = await connection.request(`ctl.${user}.deliver`, JSON.stringify({ after: 0, room, token }));
let first;
for await (const message of subscription) first = Buffer.from(message.data).toString("base64url");

// Publish the given frame and a copy of the one just read. The broker stores both; readers must reject them.
const stored = [];
for (const data of [frame, first]) {
  const id = headers();
  id.set("Nats-Msg-Id", randomId());
  const response = await connection.request(`room.${room}.msg.${user}`, Buffer.from(data, "base64url"), {
    headers: id,
  });
  stored.push(response.json().seq);
}

const rejected = [];
const statuses = connection.status();
for (const subject of forbidden) connection.publish(subject);
for await (const { type, error } of statuses) {
  if (type === "error") rejected.push(error.subject);
  if (rejected.length === forbidden.length) break;
}
await connection.close();

console.log(JSON.stringify({ opened: opened.json(), stored, first, rejected }));
