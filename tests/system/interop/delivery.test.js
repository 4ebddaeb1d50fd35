/** Check the forms of a delivered frame's reply subject. (docs/reference/protocol.md, "Deliveries") */

import assert from "node:assert/strict";
import { test } from "node:test";
import { deliver } from "./client/delivery.js";

/** Return the first frame of a delivery whose only message has the reply subject `reply`. */
async function readFrame(reply) {
  const ignore = () => {};
  const subscription = {
    unsubscribe: ignore,
    async *[Symbol.asyncIterator]() {
      yield { subject: "room", reply, data: Buffer.from("frame") };
      assert.fail("the frame was ignored");
    },
  };
  const connection = { subscribe: () => subscription, request: async () => ({ json: () => ({ after: 0 }) }) };
  return (await deliver(connection, { user: "U" }, "room", 0, ignore, ignore).next()).value;
}

for (const reply of [
  "$JS.ACK.ROOMS.c.1.7.1.99.0",
  "$JS.ACK._.account.ROOMS.c.1.7.1.99.0",
  "$JS.ACK.hub.account.ROOMS.c.1.7.1.99.0.later",
]) {
  test(`${reply} is a frame`, async () => assert.equal((await readFrame(reply)).number, 7));
}

test("an unknown form is an error", async () => {
  await assert.rejects(readFrame("$JS.ACK.ROOMS.c.1.7"), { code: "upgrade-required" });
});
