/**
 * A connection to the bus with the stock NATS client, and publishing frames over it.
 * The server chooses what is signed at connecting: only the login key signs it. (docs/protocol.md, "The bus")
 */

import { connect, headers, nkeyAuthenticator } from "@nats-io/transport-node";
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

/** Store a frame; its number in the stream. Sent again as it is, under the same id, until it is acknowledged. */
export async function publish(connection, identity, room, frame) {
  const id = headers();
  id.set("Nats-Msg-Id", frame.subarray(-64, -40).toString("base64url"));
  const subject = `room.${room}.msg.${identity.user}`;
  for (let tries = 1; ; tries++) {
    const answer = await connection.request(subject, frame, { headers: id, timeout: 5000 }).then(
      (message) => message.json(),
      (error) => ({ error: { code: 503, description: error.message } }),
    );
    if (!answer.error) return answer.seq;
    if (answer.error.code < 500 || tries === TRIES) {
      throw new Refused("bus-unavailable", `the bus refused the frame: ${answer.error.description}`);
    }
  }
}
