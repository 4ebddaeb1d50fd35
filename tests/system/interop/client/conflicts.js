/**
 * Frames of room owners that contradict the server's logs, and so stop this client from sending.
 * (docs/reference/protocol.md, "Conflicts between an owner and the server")
 */

const isOwner = (room, directory, device) =>
  directory.isActiveDevice(device) && room.state.roles.get(directory.userOf(device)) === "owner";

/** Compare two positions: `[epoch, room sequence, directory sequence]`. */
const isNewer = (position, other) => position.map((item, index) => item - other[index]).find(Boolean) > 0;

const commitmentOf = (room, number) => room.epochs[number - 1]?.commitment ?? null;

function isUnresolved({ position, heads, commitment }, room, directory) {
  if (!heads) return commitment === commitmentOf(room, position[0]);
  return !room.hasHead(heads.roomHead) || !directory.hasHead(heads.directoryHead);
}

export class Conflicts {
  /** `claims` is a JSON object that the caller saves: room → device → the newest claim. */
  constructor(claims = {}) {
    this.claims = claims;
  }

  /** Record a frame with unknown heads, or without `heads` one with an unknown key. */
  add(room, directory, { device, number }, code, heads) {
    const position = [number, heads?.roomHead.seq ?? 0, heads?.directoryHead.seq ?? 0];
    const claims = (this.claims[room.id] ??= {});
    const earlier = claims[device];
    if (earlier && !isNewer(position, earlier.position) && isUnresolved(earlier, room, directory)) return;
    if (isOwner(room, directory, device))
      claims[device] = { position, code, heads, commitment: commitmentOf(room, number) };
  }

  /** Record an accepted frame. */
  agree(room, { device, number }, { roomHead, directoryHead }) {
    const claim = this.claims[room.id]?.[device];
    if (claim && isNewer([number, roomHead.seq, directoryHead.seq], claim.position)) delete this.claims[room.id][device];
  }

  /** Return the code of the error that blocks sending, or null. */
  blocking(room, directory) {
    const blocks = ([device, claim]) => isOwner(room, directory, device) && isUnresolved(claim, room, directory);
    return Object.entries(this.claims[room.id] ?? {}).find(blocks)?.[1].code ?? null;
  }
}
