/**
 * A connection to the bus with the stock NATS client, and publishing frames over it.
 * The server chooses what is signed at connecting: only the login key signs it. (docs/protocol.md, "The bus")
 */

import { connect, nkeyAuthenticator } from "@nats-io/transport-node";
import { Refused } from "./encoding.js";
import { natsLogin } from "./identity.js";

const TRIES = 5;

/** A connection as `identity` that opens these rooms for writing. */
export async function connectTo(server, identity, bus, rooms) {
  const login = natsLogin(identity, bus);
  return connect({
    servers: server,
    inboxPrefix: `_INBOX_${identity.user}`,
    token: `${login.certificate};rooms=${rooms.join(",")}`,
    authenticator: nkeyAuthenticator(Buffer.from(login.seed)),
  });
}

/** Store a frame; its number in the stream. Sent again as it is until it is acknowledged. */
export async function publish(connection, identity, room, frame) {
  const subject = `room.${room}.msg.${identity.user}`;
  for (let tries = 1; ; tries++) {
    const answer = await connection.request(subject, frame, { timeout: 5000 }).then(
      (message) => message.json(),
      (error) => ({ error: { code: 503, description: error.message } }),
    );
    if (!answer.error) return answer.seq;
    if (![429, 503].includes(answer.error.code) || tries === TRIES) {
      throw new Refused("broker-unavailable", `the bus refused the frame: ${answer.error.description}`);
    }
    await new Promise((resolve) => setTimeout(resolve, 1000 * (answer.error.retry_after ?? 0)));
  }
}
