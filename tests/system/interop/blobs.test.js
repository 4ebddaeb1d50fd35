/** Check the test vectors for blobs, manifests and invites. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { openBlob, parseManifest, purpose, sealBlob } from "./client/blobs.js";
import { b64u, sha256, strictJson } from "./client/encoding.js";
import { MESSAGE, openFrame, readEnvelope } from "./client/frames.js";
import { identityOf, identitySeed } from "./client/identity.js";
import { inviteProof, readToken } from "./client/member.js";
import { testEach, hex, load, assertRejects } from "./cases.js";

const { key_hex, truncated_at_chunk: truncated, manifest, invite } = load("blobs");
const key = hex(key_hex);
const plaintext = (size) => Buffer.from(Array.from({ length: size }, (_, index) => index % 251));

testEach("blobs", "blobs", (vector) => {
  const sealed = sealBlob(key, plaintext(vector.size));
  assert.deepEqual([sealed.length, b64u(sha256(sealed))], [vector.sealed_size, vector.id]);
  assert.ok(sealed.toString("hex").startsWith(vector.prefix_hex) && sealed.toString("hex").endsWith(vector.suffix_hex));
  assert.deepEqual(openBlob(key, sealed), plaintext(vector.size));
});
testEach("blobs", "invalid", (vector) => assertRejects(vector.error, () => openBlob(key, hex(vector.sealed_hex))));

test(`blobs: ${truncated.comment}`, async () => {
  const sealed = sealBlob(key, plaintext(65_537)).subarray(0, 65_584);
  assert.equal(b64u(sha256(sealed)), truncated.sealed_sha256);
  await assertRejects(truncated.error, () => openBlob(key, sealed));
});

test(`blobs: ${manifest.comment}`, async () => {
  const frame = hex(manifest.frame_hex);
  const open = (framePurpose) => openFrame(frame, hex(manifest.room_key_hex), manifest, framePurpose);
  const [payload, ...rest] = open(purpose(manifest.blob)).messages;
  assert.deepEqual([strictJson(payload), rest, readEnvelope(frame).device], [manifest.manifest, [], manifest.sender]);
  await assertRejects(manifest.error, () => open(purpose(manifest.other_blob)));
  await assertRejects(manifest.error, () => open(MESSAGE));
});

testEach("blobs", "manifests", ({ json_hex, fields, error }) =>
  error
    ? assertRejects(error, () => parseManifest(hex(json_hex)))
    : assert.deepEqual(parseManifest(hex(json_hex)), fields),
);

test(`blobs: ${invite.comment}`, async () => {
  const { bus, seed, url } = readToken(invite.token);
  assert.deepEqual([bus, seed, url], [invite.bus, identitySeed(hex(invite.seed_hex)), invite.url]);
  const holder = await identityOf(seed);
  assert.deepEqual([holder.device, inviteProof(bus, holder, invite.user)], [invite.invite, invite.proof]);
});
