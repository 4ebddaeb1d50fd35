// A bot that answers "/echo TEXT" through the gateway. It needs Node.js 26, and a token that can read and write the room:
//     TOKEN=... node bot.mjs http://localhost:8471/ops
const room = process.argv[2];
const headers = { Authorization: `Bearer ${process.env.TOKEN}` };
let since = process.argv[3]; // the position to continue after; without one, the bot starts now

// Throws if a retry can help, and otherwise returns whether the request succeeded.
async function check(response) {
  if (response.ok) return true;
  const problem = `${response.status} ${await response.text()}`;
  if (response.status === 429 || response.status >= 500) throw new Error(problem);
  console.error(problem);
  return false;
}

async function handle(event) {
  // Answering bots, which includes this one, would loop. A revoked device may be a thief's.
  if (event.bot || event.revoked) return;
  const command = event.message.match(/^\/echo\s+(.+)/is);
  if (!command) return;
  // With the key, a message that is handled again gets no second reply.
  const reply = { "Reply-To": event.message_id, "Idempotency-Key": event.message_id };
  const body = `${event.handle} said: ${command[1]}`;
  await check(await fetch(room, { method: "POST", headers: { ...headers, ...reply }, body }));
}

async function follow() {
  const response = await fetch(`${room}/json?since=${since ?? "none"}`, { headers });
  if (!(await check(response))) process.exit(1);
  let rest = "";
  for await (const text of response.body.pipeThrough(new TextDecoderStream())) {
    const lines = (rest + text).split("\n");
    rest = lines.pop();
    for (const event of lines.map((line) => JSON.parse(line))) {
      if (event.event === "open") {
        since ??= event.id;
        console.log(`following after ${since}`);
      } else if (event.event === "message") {
        await handle(event);
        since = event.id;
      }
    }
  }
}

for (;;) {
  await follow().catch((error) => console.error(`retrying: ${error.cause?.message ?? error.message}`));
  await new Promise((resolve) => setTimeout(resolve, 1000));
}
