/**
 * The directory's rules for devices. Each function validates a record and returns a function that applies it.
 * (docs/reference/protocol.md, "The directory")
 */

import { unb64u } from "./encoding.js";
import { check } from "./records.js";

const MAX_DEVICES = 10;
const CODE_REQUIRED = "recovery-code-required";

export const DEVICE_RULES = {
  "device.add"(directory, { body, card, device, seq }, signer) {
    checkCardFor(directory, card, signer);
    const own = directory.devices.get(device);
    const share = () => directory.userKey(signer).sealed.set(card.device, unb64u(body.key));
    if (own.sealingKey === null) {
      check(card.device === device && body.name === "first", "the first device must register itself");
      return () => {
        own.sealingKey = card.sealingKey;
        share();
      };
    }
    checkNewDevice(directory, card.device);
    if (body.name == null) check(!directory.recoveryKey(signer), "the user has a recovery key", CODE_REQUIRED);
    else {
      check(!directory.devicesOf(signer).some(({ name }) => name === body.name), "the name was used before");
      const named = directory.activeDevices(signer).filter(({ name }) => name !== null);
      check(named.length < MAX_DEVICES, "too many devices");
    }
    return () => {
      directory.addDevice(card, body.name ?? null, seq);
      share();
    };
  },

  "device.revoke"(directory, record, signer) {
    const { devices } = record.body;
    check(!devices.includes(record.device), "a device cannot revoke itself");
    const replaceKey = validateNewKey(directory, record, signer, remaining(directory, signer, devices));
    return () => {
      directory.revokeDevices(devices, record);
      replaceKey();
    };
  },

  "recovery.replace"(directory, record, signer) {
    const { card, device } = record;
    check(directory.recoveryKey(signer) === device, "only the recovery key names its successor", CODE_REQUIRED);
    checkCardFor(directory, card, signer);
    checkNewDevice(directory, card.device);
    const others = remaining(directory, signer, []).filter((other) => other !== device);
    const replaceKey = validateNewKey(directory, record, signer, [...others, card.device]);
    return () => {
      directory.revokeDevices([device], record);
      directory.addDevice(card, null, record.seq);
      replaceKey();
    };
  },

  "user.lock"(directory, record, signer) {
    const { user, devices } = record.body;
    check(directory.isAdmin(signer), "only an admin may lock a user", "forbidden");
    check(user !== signer, "an admin cannot lock themselves");
    check(remaining(directory, user, devices).length > 0, "the user could never return");
    check(!directory.isAdmin(user) || directory.recoveryKey(user), "the admin has no recovery key");
    return () => {
      directory.revokeDevices(devices, record);
      directory.userKey(user).exposed = true;
    };
  },

  "user.rekey"(directory, record, signer) {
    check(directory.userKey(signer).exposed, "the user key is not exposed");
    return validateNewKey(directory, record, signer, remaining(directory, signer, []));
  },
};

/** Check that a record is signed by the signer's recovery key if it has to be. */
export function checkRank(directory, { type, body, device }, signer) {
  const revokes = type === "user.revoke";
  const appoints = ["user.admit", "invite.create"].includes(type) && ["admin", "backup"].includes(body.role);
  const changesAdmins = appoints || type === "user.role" || (revokes && directory.isAdmin(body.user));
  if ((revokes && body.user === signer) || ((changesAdmins || type === "log.upgrade") && directory.isAdmin(signer)))
    check((directory.recoveryKey(signer) ?? device) === device, "this needs the recovery code", CODE_REQUIRED);
}

export function checkCardFor(directory, card, user) {
  check(card.bus === directory.bus && card.user === user, "the card is for another user or bus", "forbidden");
}

export function checkNewDevice(directory, device) {
  check(!directory.devices.has(device), "the key was a device before");
}

/** Check that `devices` are revocable, and return the user's other active ones, including the recovery key. */
function remaining(directory, user, devices) {
  const active = directory.activeDevices(user);
  const revocable = active.filter(({ device, name }) => name !== null && devices.includes(device));
  check(revocable.length === devices.length, "a device cannot be revoked");
  return active.map(({ device }) => device).filter((device) => !devices.includes(device));
}

function validateNewKey(directory, { body, seq }, user, recipients) {
  check(Object.keys(body.sealed).sort().join() === recipients.toSorted().join(), "sealed to the wrong devices");
  return () => {
    const { keys } = directory.users.get(user);
    const sealed = new Map(Object.entries(body.sealed).map(([device, text]) => [device, unb64u(text)]));
    const sealingKey = unb64u(body.sealing);
    keys.push({ generation: keys.length + 1, since: seq, sealingKey, sealed, link: unb64u(body.previous) });
  };
}
