/**
 * Blobs are encrypted in chunks and identified by the hash of their ciphertext. The manifest is sealed like a frame.
 * This client keeps blobs in memory and never uses their untrusted names as paths.
 * (docs/reference/protocol-blobs.md)
 */

import { createCipheriv, createDecipheriv, createHmac, randomBytes } from "node:crypto";
import { b64u, bigEndian, ProtocolError, sha256, strictJson, transcript, unb64u } from "./encoding.js";
import { FrameValidator } from "./validator.js";
import { blobName, bytes, integer, openObject, optional, text } from "./schemas.js";

const COMMITMENT_SIZE = 32;
const CHUNK_SIZE = 65_536;
const TAG_SIZE = 16;
const PART_SIZE = 8 * 1024 * 1024;
const MANIFEST = openObject({
  name: blobName,
  size: integer(0, 2 ** 48),
  key: bytes(32),
  media_type: optional(text(/^(?=.{1,127}$)[!-~]+\/[!-~]+$/)),
});

/** Parse a decrypted manifest. Throws `blob-invalid` or `upgrade-required`. */
export function parseManifest(payload) {
  try {
    const fields = strictJson(payload);
    if (integer(2, Infinity)(fields.v)) throw new ProtocolError("upgrade-required", "the blob has a newer format");
    if (!MANIFEST(fields)) throw new Error("invalid fields");
    return { name: fields.name, size: fields.size, key: fields.key, media_type: fields.media_type ?? null };
  } catch (error) {
    if (error.code === "upgrade-required") throw error;
    throw new ProtocolError("blob-invalid", `invalid manifest: ${error.message}`);
  }
}

/** Return the frame purpose that binds a manifest to its blob. */
export const purpose = (id) => ({ label: "unibus blob manifest", context: [id] });
const nonce = (number, last) => Buffer.concat([bigEndian(number, 11), Buffer.from([last ? 1 : 0])]);

/** An empty blob has one chunk. */
const chunkCount = (size) => Math.max(1, Math.ceil(size / CHUNK_SIZE));

/** Commit to the key, because an AES-GCM ciphertext can be crafted to decrypt under two keys. */
const commitment = (key) => createHmac("sha256", key).update(transcript("unibus blob commitment v1")).digest();

/** Encrypt a blob. The key must not be reused. */
export function sealBlob(key, data) {
  const count = chunkCount(data.length);
  return Buffer.concat([
    commitment(key),
    ...Array.from({ length: count }, (_, number) => {
      const cipher = createCipheriv("aes-256-gcm", key, nonce(number, number === count - 1));
      const chunk = data.subarray(number * CHUNK_SIZE, (number + 1) * CHUNK_SIZE);
      return Buffer.concat([cipher.update(chunk), cipher.final(), cipher.getAuthTag()]);
    }),
  ]);
}

/** Decrypt a blob. Throws `blob-invalid` for a wrong key, reordered chunks or truncation. */
export function openBlob(key, blob) {
  const sealed = blob.subarray(COMMITMENT_SIZE);
  const count = Math.ceil(sealed.length / (CHUNK_SIZE + TAG_SIZE));
  try {
    if (!commitment(key).equals(blob.subarray(0, COMMITMENT_SIZE))) throw new Error("wrong key");
    if (count !== chunkCount(sealed.length - count * TAG_SIZE)) throw new Error("invalid size");
    return Buffer.concat(
      Array.from({ length: count }, (_, number) => {
        const chunk = sealed.subarray(number * (CHUNK_SIZE + TAG_SIZE), (number + 1) * (CHUNK_SIZE + TAG_SIZE));
        const cipher = createDecipheriv("aes-256-gcm", key, nonce(number, number === count - 1));
        cipher.setAuthTag(chunk.subarray(-TAG_SIZE));
        return Buffer.concat([cipher.update(chunk.subarray(0, -TAG_SIZE)), cipher.final()]);
      }),
    );
  } catch (error) {
    throw new ProtocolError("blob-invalid", `cannot decrypt the blob: ${error.message}`);
  }
}

/** Upload a blob and return its ID. */
export async function putBlob(member, room, name, data) {
  const key = randomBytes(32);
  const sealed = sealBlob(key, data);
  const id = b64u(sha256(sealed));
  const path = `/v1/rooms/${room.id}/blobs/${id}/upload`;
  let { offset, stored } = await member.requests.put(path, { size: sealed.length });
  while (!stored && offset < sealed.length) {
    const part = sealed.subarray(offset, offset + PART_SIZE);
    ({ offset } = await (await member.requests.send("PATCH", `${path}?offset=${offset}`, part)).json());
  }
  const manifest = Buffer.from(JSON.stringify({ key: b64u(key), name, size: data.length }));
  const seal = await member.sealer(room, purpose(id));
  await member.requests.post(path, { manifest: b64u(seal(manifest)) });
  return id;
}

/** Download the first blob called `name`, and return its uploader and contents as `{handle, data}`. */
export async function getBlob(member, room, name) {
  for await (const view of member.requests.list(`/v1/rooms/${room.id}/blobs`, "blobs")) {
    const fields = await readManifest(member, room, view).catch((error) => {
      if (!(error instanceof ProtocolError)) throw error;
      return null; // an invalid manifest must not hide other blobs
    });
    if (fields?.name === name)
      return { handle: fields.handle, data: await fetchBlob(member, room, view.id, fields.key) };
  }
  throw new ProtocolError("not-found", `blob not found: ${name}`);
}

/** Verify a manifest. Returns null if it predates this member's access. */
async function readManifest(member, room, { id, size, uploader, manifest }) {
  const content = await new FrameValidator(member.logs, member.identity, room).verify(unb64u(manifest), purpose(id));
  if (content === null) return null;
  const { messages, sender } = content;
  const fields = parseManifest(messages[0]);
  const sealedSize = COMMITMENT_SIZE + fields.size + chunkCount(fields.size) * TAG_SIZE;
  if (messages.length !== 1 || size !== sealedSize || sender !== uploader)
    throw new ProtocolError("blob-invalid", "the manifest has the wrong size or uploader");
  return { ...fields, handle: member.logs.directory.users.get(sender).handle };
}

async function fetchBlob(member, room, id, key) {
  const response = await member.requests.send("GET", `/v1/rooms/${room.id}/blobs/${id}`);
  const sealed = Buffer.from(await response.arrayBuffer());
  if (b64u(sha256(sealed)) !== id) throw new ProtocolError("blob-invalid", "hash does not match the blob ID");
  return openBlob(unb64u(key, 32), sealed);
}
