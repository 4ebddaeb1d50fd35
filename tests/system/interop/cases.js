/** Load the cases in tests/vectors. */

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

const VECTORS = new URL("../../vectors/", import.meta.url);

export const load = (name) => JSON.parse(readFileSync(new URL(`${name}.json`, VECTORS), "utf-8"));
export const hex = (text) => Buffer.from(text, "hex");
export const assertRejects = (code, attempt) => assert.rejects(async () => attempt(), { code });

/** Define one test for each case in a list of a vector file. */
export function testEach(file, list, check) {
  const cases = list.split(".").reduce((value, name) => value[name], load(file));
  assert.ok(cases.length > 0);
  for (const vector of cases) test(`${file} ${list}: ${vector.comment ?? vector.name}`, () => check(vector));
}
