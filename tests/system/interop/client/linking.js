/**
 * Link this machine to a user, and revoke that user's other devices.
 * (docs/reference/protocol.md, "Linking a device" and "Revoking a device and recovering")
 */

import { randomBytes } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { deviceCardOf, digitsOf, linkSeeds, openUserKeys, sealSeed } from "./devices.js";
import { b64u } from "./encoding.js";
import { identityOf, keyPairOf } from "./identity.js";
import { loadMember, readToken, redeem } from "./member.js";
import { check, writeRecord } from "./records.js";
import { HttpClient } from "./requests.js";

const POLL_INTERVAL = 100; // milliseconds

/** Create an identity, save it in `file`, and ask to be linked. Returns the digits to show. */
export async function requestLink(file, token) {
  const { bus, user } = readToken(token, { link: true });
  const body = async (identity) => ({ card: await deviceCardOf(identity, bus, user) });
  return digitsOf((await redeem(file, token, "device.request", body)).identity);
}

/** Wait until the request is approved, and verify that in the directory. */
export async function waitUntilLinked(file, token) {
  const { bus, seed, url, user, handle } = readToken(token, { link: true });
  const invite = await identityOf(seed);
  const requests = new HttpClient(url, invite, bus);
  while (!(await requests.get("/v1/join")).linked) await sleep(POLL_INTERVAL);
  const member = await loadMember(file);
  const directory = await member.logs.refreshDirectory();
  const { device } = member.identity;
  const isLinked = directory.isActiveDevice(device) && directory.userOf(device) === user;
  check(isLinked && directory.invites.get(invite.device)?.creator === user, "not linked", "verification-failed");
  check(directory.users.get(user).handle === handle, "the token names another handle", "verification-failed");
  return member;
}

/** Revoke all other devices except those named in `keep`, and replace the user key. */
export async function revokeOthers({ identity, logs, requests, bus }, keep) {
  const directory = await logs.refreshDirectory();
  const active = directory.activeDevices(identity.user);
  const kept = active.filter(({ device, name }) => device === identity.device || name === null || keep.includes(name));
  const seed = randomBytes(32);
  const ref = { bus, user: identity.user, generation: directory.userKey(identity.user).generation + 1 };
  const body = {
    devices: active.filter((entry) => !kept.includes(entry)).map(({ device }) => device),
    sealing: b64u((await keyPairOf(seed)).sealingKey),
    sealed: {},
    previous: b64u(linkSeeds(seed, ref, (await openUserKeys(identity, directory)).unlinked)),
  };
  for (const entry of kept) body.sealed[entry.device] = b64u(await sealSeed(seed, ref, entry));
  const at = Math.floor(Date.now() / 1000);
  const record = { bus, log: "directory", last: directory.head, at, dir: null, type: "device.revoke", body };
  await requests.post("/v1/directory/records", { record: await writeRecord(identity, record) });
  return (await logs.refreshDirectory()).userKey(identity.user).generation;
}
