// A service written with ioredis: counters, also in transactions, a list that one worker fills and
// another empties by BLMOVE, a script, channels, and a worker that is idle until a failover.
import { Cluster } from "ioredis";
import {
  nodes, work, step, failed, isUnblocked, complain, repeat, last, until, say, sleep,
} from "./work.js";

const connect = (options) => {
  const db = new Cluster(nodes, options);
  db.on("error", (error) => failed("client", error));
  return db;
};
const db = connect();
db.defineCommand("countTwice", {
  numberOfKeys: 1,
  lua: "redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[1])",
});

// Commands whose connection broke are sent again by the library, so counts may be too high: only
// what is missing is wrong.
async function counters() {
  const counts = await Promise.all([0, 1, 2, 3, 4, 5].map(async (i) => {
    const key = `counter:${i}`;
    return { key, ...await repeat("counters", () => db.incr(key)) };
  }));
  for (const { key, acked } of counts) {
    const n = Number(await last(() => db.get(key)));
    if (n < acked) complain(`${key} is ${n}, ${acked} were acknowledged`);
    if (n > acked) say(`${key} is ${n}, ${acked} were acknowledged`);
  }
}

async function transactions() {
  const { acked } = await repeat("transactions", async () => {
    const replies = await db.multi().incr("{pair}:a").incr("{pair}:b").exec();
    for (const [error] of replies) if (error) throw error;
  });
  const [a, b] = await last(() => db.mget("{pair}:a", "{pair}:b"));
  if (a !== b || Number(a) < acked) complain(`a pair is ${a} and ${b}, ${acked} were acknowledged`);
}

async function scripts() {
  const { acked } = await repeat("scripts", () => db.countTwice("counter:script"));
  const n = Number(await last(() => db.get("counter:script")));
  if (n % 2 || n < 2 * acked) complain(`a script has counted to ${n}, twice ${acked} were acknowledged`);
}

// list: blocking commands have a client of their own, as ioredis' documentation says.
async function list() {
  const worker = connect();
  const given = [];
  let number = 0;
  const done = (async () => {
    for (let empty = false; !empty || !work.over;) {
      try {
        empty = await worker.blmove("{list}:open", "{list}:done", "LEFT", "RIGHT", 1) === null;
        if (!empty) step("worker");
      } catch (error) {
        failed("worker", error);
        await sleep(20);
      }
    }
  })();
  await repeat("list", async () => {
    const task = String(number++);
    await db.rpush("{list}:open", task);
    given.push(task);
  });
  await done;
  worker.disconnect();
  const there = new Set(await last(() => db.lrange("{list}:done", 0, -1)));
  for (const task of given) if (!there.has(task)) complain(`task ${task} was acknowledged and is lost`);
}

async function channels() {
  const subscriber = connect();
  await subscriber.subscribe("news");
  let heard = "";
  subscriber.on("message", (channel, text) => { heard = text; });
  for (let n = 0; !work.over; n++) {
    try {
      await db.publish("news", String(n));
      for (let i = 0; i < 20 && heard !== String(n); i++) await sleep(5);
      if (heard === String(n)) step("channels");
    } catch (error) {
      failed("channels", error);
      await sleep(20);
    }
  }
  if (!await until(20, async () => { await db.publish("news", "last"); return heard === "last"; })) {
    complain("the subscriber hears nothing any more");
  }
  subscriber.disconnect();
}

// idle blocks without a time-out, on a list that gets a task only after the error UNBLOCKED.
async function idle(worker) {
  while (!work.over) {
    try {
      await worker.blpop("{list}:idle", 0);
      step("unblocked");
    } catch (error) {
      if (work.over) return;
      failed("idle", error);
      if (isUnblocked(error)) await last(() => db.rpush("{list}:idle", "task"));
      await sleep(20);
    }
  }
}

const idler = connect({ redisOptions: { connectionName: "idle" } });
idle(idler);
await Promise.all([counters(), transactions(), scripts(), list(), channels()]);
idler.disconnect();
db.disconnect();
