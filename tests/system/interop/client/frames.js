/**
 * Seal and open frames. The caller supplies session, counter and time, and must never reuse a counter in a session.
 * (docs/reference/protocol.md, "Frames")
 */

import { createCipheriv, createDecipheriv } from "node:crypto";
import { b64u, bigEndian, hkdf, ProtocolError, sha256, transcript, unb64u } from "./encoding.js";
import { userKey, userOf } from "./nkeys.js";
import { epochTranscript } from "./roomkeys.js";
import { sign, verify } from "./signing.js";

const MIN_FRAME_SIZE = 225;
const MAX_FRAME_SIZE = 1_000_000;
const HEADER_SIZE = 61;
const MAX_COUNTER = 2 ** 32;
const HEADERS_FLAG = 2 ** 31;

/** A purpose separates kinds of frames by `label`. Its `context` is authenticated but not transmitted. */
export const MESSAGE = { label: "unibus frame", context: [] };

/** Encrypt and sign `content`: `{sentAt, roomHead, directoryHead, messages}`, where heads are `{seq, hash}`. */
export function sealFrame(identity, key, epoch, session, counter, content, purpose = MESSAGE) {
  const fields = [bigEndian(epoch.number, 4), userKey(identity.device), session, bigEndian(counter, 8)];
  const header = Buffer.concat([Buffer.from([1]), ...fields]);
  const aad = associatedData(purpose, epoch, header);
  const cipher = createCipheriv(
    "aes-256-gcm",
    frameKey(purpose, key, epoch, session, identity.device),
    bigEndian(counter, 12),
  );
  cipher.setAAD(aad);
  const ciphertext = Buffer.concat([cipher.update(encodeContent(content)), cipher.final(), cipher.getAuthTag()]);
  return Buffer.concat([header, ciphertext, sign(identity.signing, signingInput(purpose, aad, ciphertext))]);
}

/** Parse the header, `{number, device, session, counter}`, without verifying it. */
export function readEnvelope(frame) {
  if (frame.length < MIN_FRAME_SIZE || frame.length > MAX_FRAME_SIZE || frame[0] !== 1)
    invalid("invalid size or version");
  return {
    number: frame.readUInt32BE(1),
    device: userOf(frame.subarray(5, 37)),
    session: frame.subarray(37, 53),
    counter: Number(frame.readBigUInt64BE(53)),
  };
}

/** Verify the device's signature for this epoch. This needs no room key. */
export function verifySignature(frame, epoch, purpose = MESSAGE) {
  const aad = associatedData(purpose, epoch, frame.subarray(0, HEADER_SIZE));
  const input = signingInput(purpose, aad, frame.subarray(HEADER_SIZE, -64));
  if (!verify(readEnvelope(frame).device, input, frame.subarray(-64))) invalid("invalid signature");
}

/** Return the id of a stored frame. A message's id is this, a hyphen and its index. */
export function frameId(frame, epoch) {
  const aad = associatedData(MESSAGE, epoch, frame.subarray(0, HEADER_SIZE));
  return sha256(Buffer.concat([aad, frame.subarray(HEADER_SIZE, -64)])).toString("hex", 0, 20);
}

/** Verify and decrypt a frame, and return its content. */
export function openFrame(frame, key, epoch, purpose = MESSAGE) {
  const { number, device, session, counter } = readEnvelope(frame);
  if (number !== epoch.number || counter >= MAX_COUNTER) invalid("wrong epoch, or a counter over 32 bits");
  const aad = associatedData(purpose, epoch, frame.subarray(0, HEADER_SIZE));
  const ciphertext = frame.subarray(HEADER_SIZE, -64);
  let wrongKey = false;
  try {
    verifySignature(frame, epoch, purpose);
    wrongKey = true;
    const cipher = createDecipheriv(
      "aes-256-gcm",
      frameKey(purpose, key, epoch, session, device),
      bigEndian(counter, 12),
    );
    cipher.setAAD(aad).setAuthTag(ciphertext.subarray(-16));
    const plaintext = Buffer.concat([cipher.update(ciphertext.subarray(0, -16)), cipher.final()]);
    wrongKey = false;
    return decodeContent(plaintext, purpose);
  } catch (error) {
    throw Object.assign(new ProtocolError("frame-invalid", error.message), { wrongKey });
  }
}

const associatedData = ({ label, context }, { bus, room }, header) =>
  transcript(`${label} v1`, bus, room, header, ...context);
const frameKey = ({ label }, key, epoch, session, device) =>
  hkdf(key, session, epochTranscript(`${label} key v1`, epoch, device));
const signingInput = ({ label }, ...parts) => transcript(`${label} signature v1`, sha256(Buffer.concat(parts)));

function encodeContent({ sentAt, roomHead, directoryHead, messages }) {
  const heads = [roomHead, directoryHead].flatMap(({ seq, hash }) => [bigEndian(seq, 4), unb64u(hash, 32)]);
  const lengths = messages.map((message) => bigEndian(message.length + (message.hasHeaders ? HEADERS_FLAG : 0), 4));
  return Buffer.concat([bigEndian(sentAt, 8), ...heads, bigEndian(messages.length, 4), ...lengths, ...messages]);
}

function decodeContent(plaintext, purpose) {
  const headAt = (offset) => ({
    seq: plaintext.readUInt32BE(offset),
    hash: b64u(plaintext.subarray(offset + 4, offset + 36)),
  });
  const count = plaintext.readUInt32BE(80);
  let offset = 84 + 4 * count;
  if (count < 1 || offset > plaintext.length) throw new Error("invalid message count");
  const messages = [];
  for (let index = 0; index < count; index++) {
    const length = plaintext.readUInt32BE(84 + 4 * index);
    const hasHeaders = purpose === MESSAGE && length >= HEADERS_FLAG;
    const end = offset + length - (hasHeaders ? HEADERS_FLAG : 0);
    if (end > plaintext.length) throw new Error("invalid message lengths");
    messages.push(Object.assign(plaintext.subarray(offset, end), hasHeaders && { hasHeaders }));
    offset = end;
  }
  if (offset !== plaintext.length) throw new Error("invalid message lengths");
  return { sentAt: Number(plaintext.readBigUInt64BE(0)), roomHead: headAt(8), directoryHead: headAt(44), messages };
}

function invalid(message) {
  throw new ProtocolError("frame-invalid", message);
}
