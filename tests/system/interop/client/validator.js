/**
 * Validate a room's frames for one reader, in stream order. A frame is accepted or rejected as a whole. After each
 * call, `missing` lists the senders whose frames were omitted before it.
 * (docs/reference/protocol.md, "Frame validation")
 */

import { b64u, ProtocolError } from "./encoding.js";
import { MESSAGE, frameId, verifySignature, openFrame, readEnvelope } from "./frames.js";
import { splitHeaders } from "./headers.js";

const REPLAY_WINDOW = 256; // how far below a session's newest counter another may be
const MAX_CLOCK_SKEW = 300; // seconds

export class FrameValidator {
  constructor(logs, identity, room) {
    Object.assign(this, {
      logs,
      identity,
      room,
      newestHeads: { room: 1, directory: 1 },
      sessions: new Map(),
      keyring: null,
    });
    this.missing = [];
  }

  /** Validate a frame and return `{sender, sentAt, messages}`, or null if it expired or predates our access. */
  async accept(frame, subject) {
    const expectedSubject = `room.${this.room.id}.msg.${await this.#senderOf(frame)}`;
    if (subject !== expectedSubject) throw new ProtocolError("frame-invalid", "the publisher is not the signer");
    this.missing = [];
    const content = await this.verify(frame, MESSAGE, (verified) => this.#trackOrder(frame, verified));
    if (content === null) return null;
    this.#checkReplay(frame);
    this.newestHeads.room = Math.max(this.newestHeads.room, content.roomHead.seq);
    this.newestHeads.directory = Math.max(this.newestHeads.directory, content.directoryHead.seq);
    if (await this.#hasExpired(content.sentAt)) return null;
    const id = frameId(frame, { bus: this.room.bus, room: this.room.id });
    const messages = content.messages.map((message, index) => ({ id: `${id}-${index}`, ...splitHeaders(message) }));
    return { ...content, messages: messages.filter((_, index) => !this.room.isDeleted(content.sender, id, index)) };
  }

  /** Like `accept`, for any purpose and without the subject and replay checks. */
  async verify(frame, purpose, onVerified = async () => {}) {
    const { number, device } = readEnvelope(frame);
    const sender = await this.#senderOf(frame);
    const epoch = { bus: this.room.bus, room: this.room.id, number };
    if (number > this.room.epochs.length) await this.logs.refreshRoom(this.room.id);
    if (number > this.room.epochs.length || number === 0) {
      verifySignature(frame, epoch, purpose);
      const canWrite = this.room.couldWrite(sender, this.room.head.seq) && this.logs.directory.isActiveDevice(device);
      throw new ProtocolError(canWrite ? "epoch-hidden" : "frame-invalid", "unknown epoch");
    }
    const key = await this.#key(number);
    if (key === null) return null;
    const content = openFrame(frame, key, epoch, purpose);
    await this.logs.verifyHeads(this.room, content);
    await onVerified(content);
    this.#checkSender(sender, device, number, content);
    return { sender, ...content };
  }

  async #senderOf(frame) {
    const { device } = readEnvelope(frame);
    const { directory } = this.logs;
    if (!directory.devices.has(device)) await this.logs.refreshDirectory();
    if (!directory.devices.has(device)) throw new ProtocolError("device-unknown", "the device is not in the directory");
    return directory.userOf(device);
  }

  async #key(number) {
    const epoch = this.room.epochs[number - 1];
    if (!this.keyring?.keys.has(number)) this.keyring = await this.logs.keys(this.identity, this.room);
    if (this.keyring.keys.has(number)) return this.keyring.keys.get(number);
    if (epoch.holders.has(this.identity.user)) throw this.keyring.errors.get(number);
    return null;
  }

  #checkSender(sender, device, number, { roomHead, directoryHead, sentAt }) {
    const { room, logs, newestHeads } = this;
    const newest = {
      room: Math.max(roomHead.seq, newestHeads.room),
      directory: Math.max(directoryHead.seq, newestHeads.directory),
    };
    const canWrite = [roomHead.seq, newest.room].every((seq) => room.couldWrite(sender, seq));
    if (!canWrite) throw new ProtocolError("frame-invalid", "the sender may not write here");
    const present = [directoryHead.seq, newest.directory].every((seq) => logs.directory.isActiveDevice(device, seq));
    if (!present) throw new ProtocolError("frame-invalid", "the device is not active");
    const removalTimes = [room.writeRevokedAt(sender), logs.directory.devices.get(device).revokedAt];
    const late = removalTimes.some((at) => at !== null && sentAt / 1000 > at + 2 * MAX_CLOCK_SKEW);
    if (late) throw new ProtocolError("frame-invalid", "sent after the sender was removed");
    const old =
      room.epochAt(roomHead.seq) !== number || room.needsRotation(roomHead.seq, logs.directory, directoryHead.seq);
    if (old) throw new ProtocolError("old-epoch", "the sender used an outdated key");
  }

  // Record the frame's counter and detect a gap before it.
  async #trackOrder(frame, { sentAt }) {
    const { session: id, counter } = readEnvelope(frame);
    const sender = await this.#senderOf(frame);
    const session = this.#sessionOf(frame);
    const skipped = counter - session.newest - 1;
    if (skipped > 0 && !(await this.#mayHaveExpired(session.sentAt))) {
      if (this.room.countErased(sender, b64u(id), session.newest, counter) < skipped) this.missing.push(sender);
    }
    session.late = counter < session.newest;
    if (!session.late) Object.assign(session, { newest: counter, sentAt });
  }

  async #hasExpired(sentAt) {
    const maxAge = () => (this.room.retentions.at(-1)?.seconds ?? Infinity) + 2 * MAX_CLOCK_SKEW;
    const age = (Date.now() - sentAt) / 1000;
    if (age > maxAge()) await this.logs.refreshRoom(this.room.id);
    return age > maxAge();
  }

  // Whether a retention policy could have deleted frames sent after `sentAt` (null if unknown).
  async #mayHaveExpired(sentAt) {
    await this.logs.refreshRoom(this.room.id);
    const { retentions } = this.room;
    if (retentions.some(({ bytes }) => bytes != null)) return true;
    const seconds = retentions.flatMap((item) => item.seconds ?? []);
    if (seconds.length === 0) return false;
    return sentAt === null || (Date.now() - sentAt) / 1000 > Math.min(...seconds) - MAX_CLOCK_SKEW;
  }

  #sessionOf(frame) {
    const { device, session } = readEnvelope(frame);
    const name = `${device} ${session.toString("hex")}`;
    if (!this.sessions.has(name)) {
      this.sessions.set(name, { seen: [], newest: -1, sentAt: null, late: false });
    }
    return this.sessions.get(name);
  }

  #checkReplay(frame) {
    const { counter } = readEnvelope(frame);
    const session = this.#sessionOf(frame);
    const newest = Math.max(-1, ...session.seen);
    const replayed = session.seen.includes(counter) || counter <= newest - REPLAY_WINDOW;
    if (replayed) throw new ProtocolError("frame-replayed", "duplicate frame");
    const floor = Math.max(newest, counter) - REPLAY_WINDOW;
    session.seen = [...session.seen.filter((item) => item > floor), counter];
    if (session.late) throw new ProtocolError("frame-reordered", "frame arrived after a later one");
  }
}
