/**
 * Read a room's frames in order and without gaps. Messages on the delivery subject are untrusted: only those that
 * look like frames are yielded, and nothing is ever published to a frame's reply subject.
 * (docs/reference/protocol.md, "Deliveries")
 */

import { randomBytes } from "node:crypto";
import { ProtocolError } from "./encoding.js";

const IDLE_TIMEOUT = 5_000; // milliseconds
const SHORT_ACK = /^\$JS\.ACK(?:\.[^.]+){2}\.\d+\.(\d+)\.(\d+)\.\d+\.\d+$/;
const LONG_ACK = /^\$JS\.ACK(?:\.[^.]+){4}\.\d+\.(\d+)\.(\d+)\.\d+\.\d+(?:\.|$)/; // with a domain and an account

/**
 * Yield `{number, subject, data}` for each frame after number `after`. When resuming, call `onLoss` once for each
 * restore or data loss that may have removed unread frames. Await `onOpen` with the sequence of the room's last record.
 */
export async function* deliver(connection, identity, room, after, onLoss, onOpen) {
  let lastDiscontinuity = 0;
  for (;;) {
    const token = randomBytes(18).toString("base64url");
    const subscription = connection.subscribe(`dlv.${identity.user}.${token}`);
    try {
      const { after: start, discontinuities = [], log = 0 } = await open(connection, identity, { after, room, token });
      await onOpen(log);
      for (const [, number] of discontinuities) {
        if (after > 0 && number > Math.max(after, lastDiscontinuity)) onLoss();
        lastDiscontinuity = Math.max(lastDiscontinuity, number);
      }
      after = start;
      for await (const { seq, subject, data } of readDelivery(connection, subscription)) {
        const number = frameNumber(seq, discontinuities);
        if (number <= after) continue;
        yield { number, subject, data };
        after = number; // the caller has finished with this frame
      }
    } finally {
      subscription.unsubscribe();
    }
  }
}

/** Convert a JetStream sequence to a frame number. They differ after a restore or data loss. */
function frameNumber(seq, discontinuities) {
  const [baseSequence, baseNumber] = discontinuities.findLast(([sequence]) => sequence < seq) ?? [0, 0];
  return baseNumber + (seq - baseSequence);
}

async function open(connection, identity, request) {
  const response = await connection.request(`ctl.${identity.user}.deliver`, JSON.stringify(request), {
    timeout: 10_000,
  });
  const { after, discontinuities, log, error } = response.json();
  if (error) throw new ProtocolError(error.code, error.message);
  return { after, discontinuities, log };
}

/** Yield frames until the delivery has to be reopened. */
async function* readDelivery(connection, subscription) {
  const messages = subscription[Symbol.asyncIterator]();
  for (let last = 0; ;) {
    const message = await nextWithTimeout(IDLE_TIMEOUT, messages.next());
    if (message === null) return;
    const reply = message.reply ?? "";
    const frame = SHORT_ACK.exec(reply) ?? LONG_ACK.exec(reply);
    const status = message.headers?.code || Number(message.headers?.get("Status")) || 0;
    if (frame && !status) {
      if (Number(frame[2]) !== last + 1) return;
      last += 1;
      yield { seq: Number(frame[1]), subject: message.subject, data: Buffer.from(message.data) };
    } else if (status === 100) {
      if (reply.startsWith("$JS.FC.")) connection.publish(reply);
      if (Number(message.headers.get("Nats-Last-Consumer") || 0) > last) return;
      const stalled = message.headers.get("Nats-Consumer-Stalled");
      if (stalled.startsWith("$JS.FC.")) connection.publish(stalled);
    } else if (status) {
      return;
    } else if (reply.startsWith("$JS.ACK.")) {
      throw new ProtocolError("upgrade-required", `a frame's reply subject has an unknown format: ${reply}`);
    }
  }
}

/** Return the next message, or null on timeout or when the subscription is closed. */
async function nextWithTimeout(milliseconds, next) {
  let timer;
  const timeout = new Promise((resolve) => (timer = setTimeout(resolve, milliseconds, { done: true })));
  const { done, value } = await Promise.race([next, timeout]);
  clearTimeout(timer);
  return done ? null : value;
}
