/**
 * A room's state and rules. The state after every record is kept, because frames refer to the head they were sent at.
 * (docs/reference/protocol.md, "Rooms")
 */

import { sha256, transcript } from "./encoding.js";
import { base32 } from "./nkeys.js";
import { check, checkFollows, checkLevel, readRecord } from "./records.js";
import { directHandles, roomName } from "./schemas.js";

/** Derive a room's ID from its salt and its creator, or for a direct room its name. */
export function roomIdOf(bus, creator, salt) {
  return base32(sha256(transcript("unibus room id v1", bus, creator, salt)))
    .toLowerCase()
    .slice(0, 26);
}

export class Room {
  constructor(bus, id) {
    this.bus = bus;
    this.id = id;
    this.level = 1;
    this.hashes = [];
    this.times = []; // of the records, by their signers' clocks
    this.states = []; // after each record: {roles, invited, archived, epoch, holders, dir}; roles: user → role
    this.epochs = []; // {number, commitment, previous, holders, dir}, number 1 first
    this.retentions = []; // every policy so far: {seconds, bytes}
    this.deletions = []; // the bodies of all room.delete records
    this.name = this.history = null;
  }

  get head() {
    return { seq: this.hashes.length, hash: this.hashes.at(-1) ?? null };
  }

  get state() {
    return this.states.at(-1);
  }

  hasHead({ seq, hash }) {
    return this.hashes[seq - 1] === hash;
  }

  /** Return the epoch that was current after record `seq`. */
  epochAt(seq) {
    return this.states[seq - 1].epoch;
  }

  /** Return whether, at directory record `directorySeq`, the user's key is newer than the one that the epoch uses. */
  hasRekeyed(user, number, directory, directorySeq) {
    const generationAt = (seq) => directory.userKey(user, seq).generation;
    return generationAt(directorySeq) > generationAt(this.epochs[number - 1].dir);
  }

  /** Return whether a writer must start a new epoch first. */
  needsRotation(directory) {
    const { seq } = directory.head;
    const isVoid = ({ inviter }) => directory.isRevoked(inviter, seq);
    return [...this.state.invited.values()].some(isVoid) || this.isExposed(this.head.seq, directory, seq);
  }

  /** Return whether a holder of the current key had left, rekeyed or been revoked at these heads. */
  isExposed(seq, directory, directorySeq) {
    const { holders, roles, invited, epoch } = this.states[seq - 1];
    const isGone = (user) => !(roles.has(user) || invited.has(user)) || directory.isRevoked(user, directorySeq);
    return [...holders].some((user) => isGone(user) || this.hasRekeyed(user, epoch, directory, directorySeq));
  }

  /** Return whether the user could write after record `seq`. */
  couldWrite(user, seq) {
    const { roles, archived } = this.states[seq - 1];
    return !archived && ["owner", "member"].includes(roles.get(user));
  }

  /** Return whether a message is deleted. */
  isDeleted(sender, frame, offset) {
    return this.deletions.some(
      (item) => item.sender === sender && item.frame === frame && (item.offset ?? offset) === offset,
    );
  }

  /** Count the frames of a session that are deleted as a whole, between two counters (both exclusive). */
  countErased(sender, session, after, before) {
    const counters = this.deletions
      .filter((item) => item.offset == null && item.sender === sender && item.session === session)
      .map(({ counter }) => counter);
    return new Set(counters.filter((counter) => after < counter && counter < before)).size;
  }

  /** Return when the user lost write access, or null if they still have it or never did. */
  writeRevokedAt(user) {
    const last = this.states.findLastIndex((_, index) => this.couldWrite(user, index + 1));
    return last < 0 ? null : (this.times[last + 1] ?? null);
  }

  /** Validate and apply the next record. */
  async append(text, directory) {
    checkLevel(this);
    const record = await readRecord(text, `room/${this.id}`);
    const { roles, invited, archived, holders } = this.validate(record, directory);
    this.#apply(record, holders);
    const keyHolders = new Set(this.epochs.at(-1).holders);
    const epoch = this.epochs.length;
    this.states.push({ roles, invited, archived, epoch, holders: keyHolders, dir: record.dir.seq });
    this.hashes.push(record.hash);
    this.times.push(record.at);
  }

  /** Validate a record and return the resulting `{roles, invited, archived, holders}`. */
  validate(record, directory) {
    checkFollows(record, this.bus, this.head);
    check(directory.hasHead(record.dir), "unknown directory head", "log-forked");
    check(record.dir.seq >= (this.state?.dir ?? 0), "the directory head is older than the previous record's");
    const onBus = (user) => directory.isActive(user, record.dir.seq);
    const hasRekeyed = (user) => this.hasRekeyed(user, this.epochs.length, directory, record.dir.seq);
    const { body, device, type } = record;
    check(directory.isActiveDevice(device, record.dir.seq), "the signer is not on the bus", "unknown-user");
    const signer = directory.userOf(device);
    check((record.seq === 1) === (type === "room.create"), "a room's log begins with room.create");
    if (type === "room.create") {
      check(this.id === roomIdOf(this.bus, directHandles(body.name) ? body.name : signer, body.salt), "the room ID does not match creator and salt");
      check(!directory.isBackupUser(signer), "a backup user cannot be in a room");
      check(roomName(body.name), "invalid room name");
      const pair = directHandles(body.name);
      const isUser = (handle) =>
        [...directory.users.values()].some(
          (entry) => entry.handle === handle && onBus(entry.user) && entry.role !== "backup",
        );
      check(!pair || (pair.includes(directory.users.get(signer).handle) && pair.every(isUser)), "invalid direct room");
      this.#checkNewEpoch(body.epoch, body.history);
      const [roles, invited] = [new Map([[signer, "owner"]]), new Map()];
      const other = [...directory.users.values()].find(({ user, handle }) => user !== signer && pair?.includes(handle));
      if (other && directory.isAdmin(signer, record.dir.seq)) roles.set(other.user, "owner");
      else if (other) invited.set(other.user, { role: "owner", inviter: signer });
      return { roles, invited, archived: false, holders: [...roles.keys(), ...invited.keys()] };
    }
    const { archived } = this.state;
    const pair = directHandles(this.name);
    const fixed = ["room.add", "room.remove", "room.role", "room.archive"];
    check(!pair || !fixed.includes(type), "not allowed in a direct room");
    check(!archived || ["room.accept", "room.leave", "room.remove", "room.delete"].includes(type), "the room is archived");
    const roles = new Map(this.state.roles);
    const invited = new Map([...this.state.invited].filter(([, { inviter }]) => onBus(inviter))); // user → {role, inviter}
    const result = (holders = []) => ({ roles, invited, archived: archived || type === "room.archive", holders });
    if (type === "room.delete") {
      const role = roles.get(signer);
      check(role === "owner" || (role && signer === body.sender), "not the sender or an owner", "forbidden");
      const wasWriter = this.states.some((state) => ["owner", "member"].includes(state.roles.get(signer)));
      check(wasWriter, "the signer never had write access", "forbidden");
      return result();
    }
    if (type === "room.accept") {
      check(invited.has(signer), "the signer has no invitation", "forbidden");
      roles.set(signer, invited.get(signer).role);
      invited.delete(signer);
      return result();
    }
    if (type === "room.leave" && body.successor == null && this.state.invited.has(signer)) {
      invited.delete(signer);
      return result();
    }
    const writers = ["owner", "member"];
    const allowed = { "room.rotate": writers, "log.note": writers, "room.leave": [...writers, "reader"] }[type];
    const hasOtherOwner = (user) =>
      [...roles].some(([other, role]) => other !== user && role === "owner" && onBus(other));
    // If all owners were revoked, a member may promote themselves.
    const orphaned = !hasOtherOwner(null) && roles.get(signer) === "member";
    const takesOver = orphaned && type === "room.role" && body.user === signer && body.role === "owner";
    check(
      takesOver || (allowed ?? ["owner"]).includes(roles.get(signer)),
      "the signer's role does not allow this",
      "forbidden",
    );
    const startEpoch = () => {
      this.#checkNewEpoch(body.epoch, this.history);
      return [...roles.keys(), ...invited.keys()].filter(onBus);
    };
    switch (type) {
      case "room.add":
        check(onBus(body.user) && !roles.has(body.user), "the user is not on the bus, or in the room already");
        check(!invited.has(body.user), "the user is invited already");
        check(!directory.isBackupUser(body.user), "a backup user cannot be in a room");
        check(roles.size + invited.size < 500, "the room is full");
        check(body.epoch != null || this.history === "shared", "an addition must begin an epoch in this room");
        check(body.epoch != null || !hasRekeyed(body.user), "adding a user who has rekeyed must begin an epoch");
        if (directory.isAdmin(signer, record.dir.seq)) roles.set(body.user, body.role);
        else invited.set(body.user, { role: body.role, inviter: signer });
        return result(body.epoch != null ? startEpoch() : [body.user]);
      case "room.remove":
        check(roles.has(body.user) || invited.has(body.user), "the user is not in the room");
        check(body.user !== signer, "cannot remove yourself; leave instead");
        roles.delete(body.user);
        invited.delete(body.user);
        return result(startEpoch());
      case "room.rotate":
        return result(startEpoch());
      case "room.leave":
        this.#transferOwnership(roles, signer, body.successor ?? null, onBus);
        check(
          roles.get(signer) !== "owner" || hasOtherOwner(signer) || archived || pair,
          "the last owner must name a successor",
        );
        roles.delete(signer);
        return result();
      case "room.role":
        check(roles.has(body.user) && roles.get(body.user) !== body.role, "not in the room, or in that role already");
        check(body.role === "owner" || hasOtherOwner(body.user), "cannot demote the last owner");
        roles.set(body.user, body.role);
        return result();
      case "room.topic":
        check(body.key_epoch === this.epochs.length, "the topic is not under the current key");
        check(
          [...this.state.holders].every((user) => onBus(user) && (roles.has(user) || invited.has(user))),
          "a former member has the current key",
        );
        check(![...this.state.holders].some(hasRekeyed), "a revoked device has the current key");
        return result();
      case "log.upgrade":
        check(body.level === this.level + 1, "not the next level");
        return result();
      default: // room.retention, room.archive, log.note
        return result();
    }
  }

  #transferOwnership(roles, signer, successor, onBus) {
    if (successor === null) return;
    check(roles.get(signer) === "owner", "only an owner names a successor", "forbidden");
    check(successor !== signer && roles.has(successor) && onBus(successor), "the successor is not another member");
    roles.set(successor, "owner");
  }

  #checkNewEpoch({ number, previous }, history) {
    check(number === this.epochs.length + 1, "not the number of the next epoch");
    check(
      (previous != null) === (history === "shared" && number > 1),
      "missing or unexpected link to the previous key",
    );
  }

  #apply({ type, body, dir }, holders) {
    if (body.epoch != null) this.epochs.push({ ...body.epoch, holders: new Set(), dir: dir.seq });
    for (const user of holders) this.epochs.at(-1).holders.add(user);
    if (type === "room.create") [this.name, this.history] = [body.name, body.history];
    if (type === "room.retention") this.retentions.push(body);
    if (type === "room.delete") this.deletions.push(body);
    if (type === "log.upgrade") this.level = body.level;
  }
}
