/**
 * Basic encodings: base64url, transcripts, strict JSON and hashes. Decoders reject ambiguous input.
 * (docs/reference/protocol.md, "Encodings")
 */

import { createHash, createHmac, hkdfSync } from "node:crypto";

/** An error with one of the protocol's error codes. */
export class ProtocolError extends Error {
  constructor(code, message) {
    super(message);
    this.code = code;
  }
}

export const sha256 = (bytes) => createHash("sha256").update(bytes).digest();
export const hmac = (key, bytes) => createHmac("sha256", key).update(bytes).digest();
export const hkdf = (input, salt, info) => Buffer.from(hkdfSync("sha256", input, salt, info, 32));

export const b64u = (bytes) => Buffer.from(bytes).toString("base64url");

/** Decode base64url, requiring exactly `size` bytes if given. */
export function unb64u(text, size, code = "invalid-input") {
  const bytes = typeof text === "string" ? Buffer.from(text, "base64url") : Buffer.alloc(0);
  // Buffer decodes leniently, so re-encode to check that the text is canonical.
  if (b64u(bytes) !== text || (size !== undefined && bytes.length !== size)) {
    throw new ProtocolError(code, "not base64url of the right size");
  }
  return bytes;
}

/** T(label, part, …): text, bytes, and numbers as 8 bytes, each preceded by its length. */
export function transcript(...parts) {
  return Buffer.concat(parts.flatMap((part) => [bigEndian(asBytes(part).length, 4), asBytes(part)]));
}

/** Encode a number as `size` big-endian bytes. */
export function bigEndian(number, size) {
  return Buffer.from(
    BigInt(number)
      .toString(16)
      .padStart(size * 2, "0"),
    "hex",
  );
}

function asBytes(part) {
  if (typeof part === "number") return bigEndian(part, 8);
  return typeof part === "string" ? Buffer.from(part, "utf-8") : part;
}

const MAX_DEPTH = 32;
const TOKEN = /"(?:[^"\\]|\\.)*"|[{}[\],:]|[^\s{}[\],:"]+/g;

/**
 * Parse signed JSON strictly: UTF-8 without a byte order mark, and no duplicate keys. Signed data has only integers,
 * and 1.0 can be told from 1 only in the text, so that is checked here too, as are nesting and lone surrogates.
 */
export function strictJson(bytes) {
  const text = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
  const value = JSON.parse(text);
  const stack = []; // the keys of each enclosing object, or null for an array
  const tokens = text.match(TOKEN);
  tokens.forEach((token, index) => {
    if (token[0] === '"' && !JSON.parse(token).isWellFormed()) throw new SyntaxError("lone surrogate");
    if (token === "{") stack.push(new Set());
    else if (token === "[") stack.push(null);
    else if (token === "}" || token === "]") stack.pop();
    else if (tokens[index + 1] === ":") {
      const name = JSON.parse(token);
      if (stack.at(-1).has(name)) throw new SyntaxError("duplicate key");
      stack.at(-1).add(name);
    } else if (/^[-\d]/.test(token) && !(/^(0|-?[1-9]\d*)$/.test(token) && Number.isSafeInteger(Number(token))))
      throw new SyntaxError("not an exact integer");
    if (stack.length > MAX_DEPTH) throw new SyntaxError("nested too deeply");
  });
  return value;
}
