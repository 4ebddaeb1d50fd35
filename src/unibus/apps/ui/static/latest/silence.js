// When a member counts as silent. The viewer chooses the limit, and the browser remembers it for each room.
/** The label of each limit, by its seconds. */
export const SILENCE_LIMITS = { 30: "30 s", 90: "90 s", 300: "5 min", 1200: "20 min", 7200: "2 h", 86400: "1 day" };
const DEFAULT_LIMIT = 90; // suits a report from cron every minute

export const rememberSilenceLimit = (roomId, seconds) => localStorage.setItem(`silence ${roomId}`, `${seconds}`);

export function recallSilenceLimit(roomId) {
  const seconds = Number(localStorage.getItem(`silence ${roomId}`));
  return seconds in SILENCE_LIMITS ? seconds : DEFAULT_LIMIT;
}

/** The people who run a fleet are not expected to report. */
export const isMachine = ({ isOwner, report }) => !isOwner || Boolean(report?.is_object);

/** Return how long a row has been silent, or 0 if it is not silent for over `limit` seconds. */
export function measureSilence(row, asOf, limit) {
  if (!isMachine(row)) return 0;
  if (!row.report) return Number.MAX_VALUE;
  const age = Math.abs(asOf - row.report.at); // a sender's clock that is ahead must not hide a silence
  return age > limit ? age : 0;
}
