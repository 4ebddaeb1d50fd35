/** Check the test vectors for devices. Their logs are checked in vectors.test.js. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { deviceCardOf, digitsOf, followSeedLink, linkSeeds, openSeed } from "./client/devices.js";
import { openUserKeys, readDeviceCard, recoveryKey } from "./client/devices.js";
import { Directory } from "./client/directory.js";
import { readEnvelope } from "./client/frames.js";
import { identityOf, identitySeed } from "./client/identity.js";
import { readToken } from "./client/member.js";
import { Room } from "./client/room.js";
import { FrameValidator } from "./client/validator.js";
import { testEach, hex, load, assertRejects } from "./cases.js";
import { offlineLogs } from "./offline.js";

const vectors = load("devices");
const directory = new Directory(vectors.directory.bus);
for (const { record } of vectors.directory.records) await directory.append(record);
const asHex = (seeds) => Object.fromEntries(seeds.map(([generation, seed]) => [generation, seed.toString("hex")]));

testEach("devices", "cards", async ({ seed, bus, user, device, card, digits }) => {
  const identity = await identityOf(seed);
  assert.deepEqual([await deviceCardOf(identity, bus, user), digitsOf(identity)], [card, digits]);
  assert.deepEqual(await readDeviceCard(card), { device, bus, user, sealingKey: identity.deviceKey.sealingKey });
});
testEach("devices", "cards_invalid", (vector) => assertRejects(vector.error, () => readDeviceCard(vector.card)));

const open = async (vector) => openSeed(await identityOf(vector.seed), hex(vector.sealed_hex), vector);
testEach("devices", "sealed_seeds", async (vector) =>
  assert.deepEqual(await open(vector), hex(vector.user_key_seed_hex)),
);
testEach("devices", "sealed_seeds_invalid", (vector) => assertRejects(vector.error, () => open(vector)));

testEach("devices", "seed_links", (vector) => {
  const seed = hex(vector.user_key_seed_hex);
  const entries = followSeedLink(seed, vector, hex(vector.link_hex));
  assert.deepEqual(asHex(entries), vector.seeds_hex);
  if (entries.length > 0) assert.deepEqual(linkSeeds(seed, vector, entries.toReversed()), hex(vector.link_hex));
});

testEach("devices", "recovery_codes", async ({ code, bus, seed }) =>
  assert.equal((await recoveryKey(code, bus)).seed, seed),
);
testEach("devices", "recovery_codes_invalid", ({ code, error }) =>
  assertRejects(error, () => recoveryKey(code, directory.bus)),
);

test("devices: a link token", () => {
  const { token, bus, user, handle, seed_hex, url, refused } = vectors.link_token;
  assert.deepEqual(readToken(token, { link: true }), { bus, seed: identitySeed(hex(seed_hex)), url, user, handle });
  assert.throws(() => readToken(token), /invalid invite token/);
  for (const text of refused) {
    for (const link of [true, false]) assert.throws(() => readToken(text, { link }), /invalid (link|invite) token/);
  }
});

testEach("devices", "user_keys", async (vector) => {
  const { keys } = await openUserKeys(await identityOf(vector.seed), directory);
  assert.deepEqual(asHex([...keys].map(([generation, { seed }]) => [generation, seed])), vector.seeds_hex);
});

testEach("devices", "frames", async (vector) => {
  const room = new Room(directory.bus, vector.room);
  for (const { record } of vectors.rooms.find((item) => item.room === room.id).records)
    await room.append(record, directory);
  const frame = hex(vector.frame_hex);
  const keys = new Map([[readEnvelope(frame).number, hex(vector.room_key_hex)]]);
  const accept = () => new FrameValidator(offlineLogs(directory, keys), null, room).accept(frame, vector.subject);
  if (vector.error) await assertRejects(vector.error, accept);
  else assert.equal((await accept()).sender, vector.sender);
});
