// Cooperation between the tabs of one browser, which allows only six connections to a server for all of them.

/**
 * Follow a stream that all tabs share. One tab, the leader, reads it and relays it to the others. When that tab is
 * closed, the browser passes its lock to the next one. Returns when the stream ends.
 * @param {string} name Identifies the stream.
 * @param {() => AsyncIterable<object>} open Called only in the leader.
 * @param {(value: object, leader: boolean) => void} onValue
 */
export async function followShared(name, open, onValue) {
  const channel = new BroadcastChannel(name);
  const ended = new AbortController();
  let latest; // set only in the leader

  channel.onmessage = ({ data }) => {
    if (data.type === "value") onValue(data.value, false);
    else if (data.type === "ended") ended.abort();
    else if (latest) channel.postMessage(latest);
  };
  channel.postMessage({ type: "joined" });

  async function lead() {
    try {
      for await (const value of open()) {
        latest = { type: "value", value };
        channel.postMessage(latest);
        onValue(value, true);
      }
    } finally {
      channel.postMessage({ type: "ended" });
    }
  }

  try {
    await navigator.locks.request(name, { signal: ended.signal }, lead);
  } finally {
    channel.close();
  }
}
