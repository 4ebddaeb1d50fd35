/** Predicates that validate JSON values: closed objects, bounded integers, keys and names. */

import { unb64u } from "./encoding.js";
import { userKey } from "./nkeys.js";

const parses = (parse) => (value) => {
  try {
    parse(value);
    return true;
  } catch {
    return false;
  }
};

export const isObject = (value) => typeof value === "object" && value !== null && !Array.isArray(value);

export const exactly = (expected) => (value) => value === expected;
export const oneOf =
  (...expected) =>
  (value) =>
    expected.includes(value);
export const integer = (min, max) => (value) => Number.isInteger(value) && value >= min && value <= max;
export const bytes = (size) => parses((value) => unb64u(value, size));
export const bytesBetween = (min, max) => (value) => parses(unb64u)(value) && integer(min, max)(unb64u(value).length);
export const listOf = (schema, min, max) => (value) =>
  Array.isArray(value) && integer(min, max)(value.length) && value.every(schema);
export const text = (pattern) => (value) => typeof value === "string" && pattern.test(value);
export const nullOr = (schema) => (value) => value === null || schema(value);
export const any = () => true;
export const user = parses(userKey);

/** A field that may be absent or null. */
export const optional = (schema) => Object.assign(nullOr(schema), { optional: true });

/** An object with exactly these fields. */
export function object(fields) {
  const isClosed = (value) => Object.keys(value).every((name) => Object.hasOwn(fields, name));
  return Object.assign((value) => openObject(fields)(value) && isClosed(value), { fields });
}

/** An object with these fields, and any others. */
export const openObject = (fields) => (value) =>
  isObject(value) &&
  Object.entries(fields).every(([name, schema]) =>
    Object.hasOwn(value, name) ? schema(value[name]) : schema.optional,
  );

/** An object with any number of fields. */
export const mapOf = (nameSchema, schema) => (value) =>
  isObject(value) && Object.entries(value).every(([name, item]) => nameSchema(name) && schema(item));

export const handle = text(/^[a-z0-9][a-z0-9._-]{0,31}$/);
export const card = (value) => typeof value === "string" && value.length <= 4096;
export const head = object({ seq: integer(1, 2 ** 31), hash: bytes(32) });
export const roomId = text(/^[a-z2-7]{26}$/);

const INVISIBLE =
  /[\u{0}-\u{1F}\u{7F}-\u{9F}\u{AD}\u{34F}\u{61C}\u{115F}\u{1160}\u{17B4}\u{17B5}\u{180B}-\u{180F}\u{200B}-\u{200F}\u{2028}-\u{202E}\u{2060}-\u{206F}\u{3164}\u{D800}-\u{DFFF}\u{FE00}-\u{FE0F}\u{FEFF}\u{FFA0}\u{FFF0}-\u{FFFF}\u{E0000}-\u{E0FFF}]/u;

const UNPRINTABLE =
  /[\u{0}-\u{1F}\u{7F}-\u{A0}\u{AD}\u{600}-\u{605}\u{61C}\u{6DD}\u{70F}\u{890}\u{891}\u{8E2}\u{1680}\u{180E}\u{2000}-\u{200F}\u{2028}-\u{202F}\u{205F}-\u{206F}\u{3000}\u{D800}-\u{F8FF}\u{FEFF}\u{FFF9}-\u{FFFB}\u{110BD}\u{110CD}\u{13430}-\u{1343F}\u{1BCA0}-\u{1BCA3}\u{1D173}-\u{1D17A}\u{E0000}-\u{E007F}\u{F0000}-\u{10FFFF}]/u;

export const blobName = (name) =>
  text(/^[^/\\]+$/)(name) && !UNPRINTABLE.test(name) && ![".", ".."].includes(name) && Buffer.byteLength(name) <= 255;

/** The syntactic check for a room name. The room's rules also apply `roomName`. */
export const nameText = (value) => typeof value === "string" && [...value].length <= (value[0] === "@" ? 66 : 64);

/** Return the two handles in a direct room's name, or null for any other name. */
export function directHandles(name) {
  const handles = name.slice(1).split(",");
  return name[0] === "@" && handles.length === 2 && handles.every(handle) && handles[0] < handles[1] ? handles : null;
}

/** A room name: 1 to 64 code points, no invisible or bidirectional controls, no leading or trailing space. */
export function roomName(value) {
  if (typeof value !== "string" || value.startsWith(" ") || value.endsWith(" ")) return false;
  if (value.startsWith("@")) return directHandles(value) !== null;
  const length = [...value].length;
  return length >= 1 && length <= 64 && !INVISIBLE.test(value);
}
