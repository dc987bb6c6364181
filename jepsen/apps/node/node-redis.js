// A service written with node-redis: counters, transactions, and a stream that a group reads. It has
// no channels: in version 5 the library's client for clusters neither published nor heard anything
// more once the node that it used for that had died, whichever server that was.
import { createCluster } from "redis";
import { nodes, work, failed, complain, repeat, last, say } from "./work.js";

const db = createCluster({ rootNodes: nodes.map(({ host, port }) => ({ url: `redis://${host}:${port}` })) });
db.on("error", (error) => failed("client", error));
await db.connect();

// A write whose connection broke may have run or not: the library does not send it again.
async function counters() {
  const counts = await Promise.all([0, 1, 2, 3, 4, 5].map(async (i) => {
    const key = `counted:${i}`;
    return { key, ...await repeat("counters", () => db.incr(key)) };
  }));
  for (const { key, acked, unknown } of counts) {
    const n = Number(await last(() => db.get(key)));
    if (n < acked || n > acked + unknown) complain(`${key} is ${n}: ${acked} acknowledged, ${unknown} unknown`);
  }
}

async function transactions() {
  const { acked, unknown } = await repeat("transactions", () => db.multi().incr("{twins}:a").incr("{twins}:b").exec());
  const [a, b] = (await last(() => db.mGet(["{twins}:a", "{twins}:b"]))).map(Number);
  if (a !== b || a < acked || a > acked + unknown) {
    complain(`a pair is ${a} and ${b}: ${acked} acknowledged, ${unknown} unknown`);
  }
}

// stream: whoever reads keeps the ids; what was given to a broken connection is pending, and asked
// for in the end.
async function stream() {
  const key = "events", group = "readers", got = new Set(), added = [];
  await last(() => db.xGroupCreate(key, group, "0", { MKSTREAM: true }).catch((error) => {
    if (!error.message.startsWith("BUSYGROUP")) throw error;
  }));
  const read = async (from) => {
    const answer = await db.xReadGroup(group, "one", { key, id: from }, { COUNT: 10000, BLOCK: 500 });
    const ids = (answer?.[0].messages ?? []).map((message) => message.id);
    for (const id of ids) got.add(id);
    return ids;
  };
  const done = repeat("reader", async () => {
    const ids = await read(">");
    if (ids.length) await db.xAck(key, group, ids);
  });
  await repeat("stream", async () => added.push(await db.xAdd(key, "*", { text: "event" })));
  await done;
  await last(() => read("0"));
  await last(() => read(">"));
  for (const id of added) if (!got.has(id)) complain(`event ${id} was acknowledged, and nobody has read it`);
}

await Promise.all([counters(), transactions(), stream()]);
say(`${work.errors} errors`);
process.exit();
