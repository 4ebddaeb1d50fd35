/**
 * The directory's state and rules. A record is applied only after it has passed every check.
 * (docs/reference/protocol.md, "The directory")
 */

import { transcript, unb64u } from "./encoding.js";
import { readCard } from "./identity.js";
import { check, checkFollows, readRecord } from "./records.js";
import { verify } from "./signing.js";

const MAX_CLOCK_SKEW = 300; // seconds

export class Directory {
  constructor(bus) {
    this.bus = bus;
    this.hashes = []; // of the records, in order
    this.users = new Map(); // user → {user, handle, role, roles, sealingKey, since, until, revokedAt}
    this.invites = new Map(); // invite → {creator, role, handle, expires, used, withdrawn}
    this.latestAdminTime = 0; // the latest timestamp that an admin has signed
  }

  get head() {
    return { seq: this.hashes.length, hash: this.hashes.at(-1) ?? null };
  }

  /** Return whether the head is part of the verified log. */
  hasHead({ seq, hash }) {
    return this.hashes[seq - 1] === hash;
  }

  /** Return whether the user was active after record `seq`. */
  isActive(user, seq = this.hashes.length) {
    const entry = this.users.get(user);
    return entry !== undefined && entry.since <= seq && (entry.until === null || entry.until > seq);
  }

  /** Return whether the user was an active admin after record `seq`. */
  isAdmin(user, seq) {
    return this.isActive(user, seq) && this.users.get(user).roles.findLast(([since]) => since <= seq)[1] === "admin";
  }

  /** Return whether the user was revoked at or before record `seq`. */
  isRevoked(user, seq) {
    const { until } = this.users.get(user);
    return until !== null && until <= seq;
  }

  /** Validate and apply the next record. */
  async append(text) {
    const record = await readRecord(text, "directory");
    const change = await this.validate(record);
    change();
    this.hashes.push(record.hash);
    const signer = this.users.get(record.signer);
    if (signer?.until === null && signer.role === "admin")
      this.latestAdminTime = Math.max(this.latestAdminTime, record.at);
  }

  /** Validate a record and return a function that applies it. */
  async validate(record) {
    checkFollows(record, this.bus, this.head, "bus.create");
    const { body, signer, type } = record;
    if (type === "bus.create") {
      check(record.hash === this.bus, "the directory of another bus", "log-forked");
      return this.#validateNewUser(record, "admin");
    }
    if (type === "user.join") return this.#validateJoin(record);
    check(this.isActive(signer), "the signer is not on the bus", "unknown-user");
    const admin = this.users.get(signer).role === "admin";
    const self = body.user === signer && type === "user.revoke";
    check(admin || self, "only an admin may do this", "forbidden");
    switch (type) {
      case "user.admit": {
        const addUser = await this.#validateNewUser(record, body.role);
        const release = this.#validateAssignment(record);
        return () => {
          release();
          addUser();
        };
      }
      case "invite.create": {
        check(!this.invites.has(body.invite) && !this.users.has(body.invite), "the key was used before");
        check(body.expires > record.at, "the invite expires before its creation");
        const release = this.#validateAssignment(record);
        return () => {
          release();
          this.invites.set(body.invite, { ...body, creator: signer, used: false, withdrawn: false });
        };
      }
      case "invite.withdraw":
        this.#checkInviteOpen(body.invite, 0);
        return () => (this.invites.get(body.invite).withdrawn = true);
    }
    check(this.isActive(body.user), "the user is not on the bus");
    const target = this.users.get(body.user);
    switch (type) {
      case "user.revoke":
        check(this.#hasOtherAdmin(body.user), "cannot revoke the last admin");
        return () => {
          Object.assign(target, { until: record.seq, revokedAt: record.at });
          this.#withdrawInvites(body.user);
        };
      case "user.role":
        check(target.role !== body.role, "the user has the role already");
        check(body.role === "admin" || this.#hasOtherAdmin(body.user), "cannot demote the last admin");
        return () => {
          target.role = body.role;
          target.roles.push([record.seq, body.role]);
          if (body.role !== "admin") this.#withdrawInvites(body.user);
        };
    }
  }

  async #validateJoin(record) {
    const { invite, handle, proof } = record.body;
    this.#checkInviteOpen(invite, record.at);
    const entry = this.invites.get(invite);
    const signedData = transcript("unibus invite proof v1", this.bus, invite, record.signer);
    check(verify(invite, signedData, unb64u(proof, 64)), "invalid invite proof", "forbidden");
    check((entry.handle ?? handle) === handle, "the invite is for another handle");
    if (entry.handle == null) check(!this.#reservation(handle), "the handle is reserved");
    const addUser = await this.#validateNewUser(record, entry.role);
    return () => {
      addUser();
      entry.used = true;
    };
  }

  async #validateNewUser(record, role) {
    const { user, sealingKey } = await readCard(record.body.card);
    check(record.type === "user.admit" || user === record.signer, "the card is not the signer's");
    check(!this.users.has(user), "the identity was on the bus before");
    this.#checkHandleFree(record.body.handle);
    const { handle } = record.body;
    return () => {
      const roles = [[record.seq, role]];
      this.users.set(user, { user, handle, role, roles, sealingKey, since: record.seq, until: null, revokedAt: null });
    };
  }

  #checkInviteOpen(invite, at) {
    const entry = this.invites.get(invite);
    check(entry, "no such invite", "invite-unknown");
    check(!entry.used, "the invite was used", "invite-used");
    check(!entry.withdrawn, "withdrawn", "invite-revoked");
    check(
      Math.max(at, this.latestAdminTime - MAX_CLOCK_SKEW) <= entry.expires,
      "the invite has expired",
      "invite-expired",
    );
  }

  /** A former admin's invites stay withdrawn even if they are promoted again. */
  #withdrawInvites(creator) {
    for (const invite of this.invites.values()) if (invite.creator === creator) invite.withdrawn = true;
  }

  #checkHandleFree(handle) {
    check(![...this.users.values()].some((user) => user.handle === handle), "the handle is taken");
  }

  #reservation(handle) {
    return [...this.invites.values()].find((entry) => entry.handle === handle && !entry.used && !entry.withdrawn);
  }

  /** Check that an admin may assign the record's handle, and return a function that withdraws its earlier invite. */
  #validateAssignment({ body: { handle }, signer, at }) {
    if (handle == null) return () => {};
    this.#checkHandleFree(handle);
    const earlier = this.#reservation(handle);
    check(!earlier || earlier.creator === signer || earlier.expires < at, "the handle is reserved");
    return () => earlier && (earlier.withdrawn = true);
  }

  #hasOtherAdmin(user) {
    return [...this.users.values()].some(
      (entry) => entry.user !== user && entry.until === null && entry.role === "admin",
    );
  }
}
