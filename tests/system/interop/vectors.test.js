/** Check the test vectors: valid cases must produce the same bytes, and invalid ones the same error code. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { unb64u } from "./client/encoding.js";
import { Directory } from "./client/directory.js";
import { frameId, openFrame, sealFrame } from "./client/frames.js";
import { splitHeaders } from "./client/headers.js";
import { cardOf, fingerprint, identityOf, identitySeed, natsLogin, readCard } from "./client/identity.js";
import { seedKey, seedOf, userKey, userOf } from "./client/nkeys.js";
import { signedHeaders } from "./client/requests.js";
import { Room } from "./client/room.js";
import { commitment, decryptTopic, followLink, openSealed, pairKey, sealedDigest } from "./client/roomkeys.js";
import { verify } from "./client/signing.js";
import { FrameValidator } from "./client/validator.js";
import { testEach, hex, load, assertRejects } from "./cases.js";
import { offlineLogs } from "./offline.js";

testEach("nkeys", "keys", (vector) => {
  if (vector.kind !== "U") return assertRejects("invalid-input", () => userKey(vector.public));
  assert.deepEqual([userOf(hex(vector.bytes_hex)), seedOf(hex(vector.bytes_hex))], [vector.public, vector.seed]);
  assert.deepEqual([userKey(vector.public), seedKey(vector.seed)], [hex(vector.bytes_hex), hex(vector.bytes_hex)]);
});
testEach("nkeys", "invalid", (vector) => assertRejects(vector.error, () => userKey(vector.public)));
testEach("nkeys", "signatures", (vector) => {
  const verifies = () => verify(vector.public, Buffer.from(vector.text), hex(vector.signature_hex));
  if (vector.valid) assert.ok(verifies());
  else assert.ok(!verify(vector.public, Buffer.from(vector.text), hex(vector.signature_hex)));
});

testEach("identities", "identities", async (vector) => {
  const identity = await identityOf(vector.seed);
  const result = [identity.device, hex(vector.sealing_hex), await cardOf(identity)];
  assert.deepEqual([result[0], identity.cardKey.sealingKey, result[2]], [vector.user, result[1], vector.card]);
  assert.equal((await readCard(vector.card)).user, vector.user);
});
testEach("identities", "invalid", (vector) => assertRejects(vector.error, () => readCard(vector.card)));

testEach("nats-logins", "logins", async ({ seed, bus, nats_seed, nkey, certificate }) => {
  assert.deepEqual(natsLogin(await identityOf(seed), bus), { seed: nats_seed, nkey, certificate });
});

testEach("fingerprints", "fingerprints", async (vector) => {
  const { device, cardKey } = await identityOf(vector.seed);
  assert.equal(fingerprint(device, cardKey.sealingKey), vector.fingerprint);
});

async function directory(file) {
  const { bus, records } = load(file).directory;
  const state = new Directory(bus);
  for (const { record, head } of records) {
    await state.append(record);
    assert.deepEqual(state.head, { seq: head.sequence, hash: head.hash });
  }
  return state;
}

for (const file of ["records", "changes", "devices", "levels", "upgraded"]) {
  const directoryPromise = directory(file);
  testEach(file, "directory.invalid", async (vector) => {
    const state = await directoryPromise;
    await assertRejects(vector.error, () => state.append(vector.record));
  });

  for (const vector of load(file).rooms) {
    const result = (async () => {
      const users = await directoryPromise;
      const room = new Room(users.bus, vector.room);
      for (const { record } of vector.records) await room.append(record, users);
      return [room, users];
    })();
    test(`${file} rooms: ${vector.room}`, async () => {
      const [room] = await result;
      const heads = vector.records.map(({ head }) => head.hash);
      assert.deepEqual(
        [room.history, Object.fromEntries(room.state?.roles ?? []), room.hashes],
        [vector.history, vector.roles, heads],
      );
      const holders = [...(room.epochs.at(-1)?.holders ?? [])];
      assert.deepEqual([room.epochs.length, holders.sort()], [vector.epoch, vector.holders]);
    });
    for (const { comment, record, error } of vector.invalid) {
      test(`${file} rooms ${vector.room} invalid: ${comment}`, async () => {
        const [room, users] = await result;
        await assertRejects(error, () => room.append(record, users));
      });
    }
  }
}

const epochOf = ({ bus, room, number }) => ({ bus, room, number });
const openKey = async (vector) => {
  const { device, cardKey } = await identityOf(vector.seed);
  return openSealed(device, cardKey, hex(vector.sealed_hex), epochOf(vector), hex(vector.commitment_hex));
};
const previousKey = (vector) =>
  followLink(hex(vector.room_key_hex), epochOf(vector), hex(vector.link_hex), hex(vector.previous_commitment_hex));
testEach("room-keys", "sealed", async (vector) => {
  assert.deepEqual(await openKey(vector), hex(vector.room_key_hex));
  assert.deepEqual(commitment(hex(vector.room_key_hex), epochOf(vector)), hex(vector.commitment_hex));
});
testEach("room-keys", "sealed_invalid", (vector) => assertRejects(vector.error, () => openKey(vector)));
testEach("room-keys", "links", async (vector) =>
  assert.deepEqual(await previousKey(vector), hex(vector.previous_key_hex)),
);
testEach("room-keys", "links_invalid", (vector) => assertRejects(vector.error, () => previousKey(vector)));
testEach("room-keys", "topics", (vector) =>
  assert.equal(decryptTopic(hex(vector.room_key_hex), epochOf(vector), hex(vector.ciphertext_hex)), vector.topic),
);
testEach("room-keys", "pairs", async (vector) => {
  const other = await identityOf(vector.other_seed);
  const result = pairKey(hex(vector.room_key_hex), (await identityOf(vector.seed)).cardKey, other.cardKey.sealingKey);
  assert.equal(result.toString("hex"), vector.pair_key_hex);
});
testEach("room-keys", "digests", (vector) => {
  const sealed = Object.fromEntries(Object.entries(vector.sealed_hex).map(([user, text]) => [user, hex(text)]));
  assert.deepEqual(sealedDigest(sealed), hex(vector.digest_hex));
});

testEach("frames", "frames", async (vector) => {
  const headOf = ({ sequence, hash }) => ({ seq: sequence, hash });
  const content = {
    sentAt: vector.sent_at_ms,
    roomHead: headOf(vector.room_head),
    directoryHead: headOf(vector.directory_head),
    messages: vector.messages_hex.map(hex),
  };
  for (const index of vector.with_headers) content.messages[index].hasHeaders = true;
  const key = hex(vector.room_key_hex);
  const args = [hex(vector.session_hex), vector.counter, content];
  const frame = sealFrame(await identityOf(vector.seed), key, epochOf(vector), ...args);
  assert.equal(frame.toString("hex"), vector.frame_hex);
  assert.deepEqual(openFrame(frame, key, epochOf(vector)), content);
  assert.equal(frameId(frame, epochOf(vector)), vector.id);
});
testEach("frames", "invalid", (vector) =>
  assertRejects(vector.error, () => openFrame(hex(vector.frame_hex), hex(vector.room_key_hex), epochOf(vector))),
);

const splitVector = (vector) => splitHeaders(Object.assign(hex(vector.message_hex), { hasHeaders: true }));
testEach("headers", "messages", (vector) =>
  assert.deepEqual(splitVector(vector), { fields: vector.fields, payload: hex(vector.payload_hex) }),
);
testEach("headers", "invalid", (vector) => assertRejects(vector.error, () => splitVector(vector)));

testEach("sequences", "sequences", async ({ steps }) => {
  const { bus, room: id, directory_records, room_records, room_keys_hex } = load("sequences");
  const [users, room] = [new Directory(bus), new Room(bus, id)];
  const logs = offlineLogs(users, new Map(room_keys_hex.map((key, index) => [index + 1, hex(key)])));
  const validator = new FrameValidator(logs, null, room);
  for (const step of steps) {
    if (step.logs) {
      for (const record of directory_records.slice(users.head.seq, step.logs.directory)) await users.append(record);
      for (const record of room_records.slice(room.head.seq, step.logs.room)) await room.append(record, users);
    } else if (step.idle_seconds) validator.recordIdle(step.idle_seconds);
    else if (step.frame_hex) {
      const result = await validator.accept(hex(step.frame_hex), step.subject).catch((error) => ({ error }));
      const errors = [...validator.missing.map(() => "frame-missing"), ...(result.error ? [result.error.code] : [])];
      assert.deepEqual([errors, result.messages?.length ?? 0], [step.errors, step.messages]);
    } else assert.equal(logs.conflicts.blocking(room, users), step.sending_blocked);
  }
});

// Clients only sign requests, so the cases for rejected signatures do not apply.
const requests = load("http-signatures");
for (const vector of requests.cases.filter(
  ({ expect, name }) => expect === "ok" && name !== "parameters in another order",
)) {
  test(`http-signatures: ${vector.name}`, async () => {
    const [, created, nonce, serverNonce, user] = /created=(\d+);nonce="([^".]+)\.?([^"]*)".*keyid="([^"]+)"/.exec(
      vector.headers["Signature-Input"],
    );
    const signer = Object.values(requests.keys).find((key) => key.user === user);
    const body = vector.body === "" ? undefined : Buffer.from(vector.body);
    const identity = await identityOf(identitySeed(hex(signer.seed)));
    const result = signedHeaders(
      identity,
      requests.bus,
      vector.method,
      vector.target_uri,
      body,
      Number(created),
      unb64u(nonce),
      serverNonce,
    );
    assert.deepEqual(result, vector.headers);
  });
}
