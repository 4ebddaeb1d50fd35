/**
 * Validate a room's frames for one reader, in stream order. A frame is accepted or rejected as a whole. After each
 * call, `missing` lists the senders whose frames were omitted before it.
 * (docs/reference/protocol.md, "Frame validation")
 */

import { b64u, ProtocolError } from "./encoding.js";
import { MESSAGE, frameId, verifySignature, openFrame, readEnvelope } from "./frames.js";
import { splitHeaders } from "./headers.js";

const REPLAY_WINDOW = 64; // how far below a session's newest counter another may be
const MAX_CLOCK_SKEW = 300; // seconds
const IDLE_PERIOD = 300; // seconds

export class FrameValidator {
  constructor(logs, identity, room) {
    Object.assign(this, {
      logs,
      identity,
      room,
      newestHeads: { room: 1, directory: 1 },
      sessions: new Map(),
      keyring: null,
      idle: null,
    });
    this.missing = [];
  }

  /** Validate a frame and return `{sender, sentAt, messages}`, or null if it expired or predates our access. */
  async accept(frame, subject) {
    this.missing = [];
    const expectedSubject = `room.${this.room.id}.msg.${await this.#senderOf(frame)}`;
    if (subject !== expectedSubject) throw new ProtocolError("frame-invalid", "the publisher is not the signer");
    const content = await this.verify(frame, MESSAGE, (verified) => this.#trackOrder(frame, verified));
    if (content === null) return null;
    this.#checkReplay(frame);
    this.#enforceHeads(content.roomHead.seq, content.directoryHead.seq);
    this.logs.conflicts.agree(this.room, readEnvelope(frame), content);
    const id = frameId(frame, { bus: this.room.bus, room: this.room.id });
    const messages = content.messages.map((message, index) => ({ id: `${id}-${index}`, ...splitHeaders(message) }));
    if (await this.#hasExpired(content.sentAt)) return null;
    // This client knows no kind, so it skips every message that has one.
    const isShown = ({ fields }, index) => !fields.kind && !this.room.isDeleted(content.sender, id, index);
    return { ...content, messages: messages.filter(isShown) };
  }

  /** Record the seconds spent waiting for a frame, during which the logs did not change. */
  recordIdle(seconds) {
    this.idle ??= { seconds: 0, heads: [this.room.head.seq, this.logs.directory.head.seq] };
    this.idle.seconds += seconds;
    if (this.idle.seconds >= IDLE_PERIOD) this.#enforceHeads(...this.idle.heads);
  }

  #enforceHeads(room, directory) {
    this.newestHeads.room = Math.max(this.newestHeads.room, room);
    this.newestHeads.directory = Math.max(this.newestHeads.directory, directory);
    this.idle = null;
  }

  /** Like `accept`, for any purpose and without the subject and replay checks. */
  async verify(frame, purpose, onVerified = async () => {}) {
    const { number, device } = readEnvelope(frame);
    const sender = await this.#senderOf(frame);
    const epoch = { bus: this.room.bus, room: this.room.id, number };
    if (number > this.room.epochs.length) await this.logs.refreshRoom(this.room.id);
    if (number > this.room.epochs.length || number === 0) {
      verifySignature(frame, epoch, purpose);
      throw this.#unknownKey(sender, { number, device });
    }
    const key = await this.#key(number);
    if (key === null) return null;
    let content;
    try {
      content = openFrame(frame, key, epoch, purpose);
    } catch (error) {
      throw error.wrongKey ? this.#unknownKey(sender, { number, device }) : error;
    }
    await onVerified(content);
    const heads = { roomHead: content.roomHead, directoryHead: content.directoryHead };
    await this.logs.verifyHeads(this.room, heads).catch((error) => {
      if (["log-forked", "log-rolled-back"].includes(error.code))
        this.logs.conflicts.add(this.room, this.logs.directory, { number, device }, error.code, heads);
      throw error;
    });
    this.#checkSender(sender, device, number, content);
    return { sender, ...content };
  }

  #unknownKey(sender, envelope) {
    const { room, logs } = this;
    if (!room.couldWrite(sender, room.head.seq) || !logs.directory.isActiveDevice(envelope.device))
      return new ProtocolError("frame-invalid", "unknown room key");
    logs.conflicts.add(room, logs.directory, envelope, "epoch-hidden");
    return new ProtocolError("epoch-hidden", "unknown room key");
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
      room.epochAt(roomHead.seq) !== number || room.isExposed(roomHead.seq, logs.directory, directoryHead.seq);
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
