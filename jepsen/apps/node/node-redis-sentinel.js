// Counts with node-redis' Sentinel client, which reads from replicas and has the password of its
// former Sentinels. The library sends a command again whose node has died, so the count may be too
// high.
import { createSentinel } from "redis";
import { nodes, failed, complain, repeat, last, sleep } from "./work.js";

const db = createSentinel({
  name: "mymaster",
  sentinelRootNodes: nodes,
  sentinelClientOptions: {
    password: "of-the-former-sentinels", pingInterval: 500, socket: { socketTimeout: 2000 },
  },
  replicaPoolSize: 1,
});
db.on("error", (error) => failed("client", error));
await db.connect();

let known = 0; // how many increments have been acknowledged
const [{ acked }] = await Promise.all([
  repeat("counter", async () => {
    await Promise.all([db.incr("node-redis"), sleep(5)]);
    known++;
  }),
  repeat("reader", async () => {
    const least = known;
    const [count] = await Promise.all([db.get("node-redis"), sleep(5)]);
    if (Number(count) < least) complain(`a replica has ${count}, ${least} were acknowledged`);
  }),
]);
const count = Number(await last(() => db.get("node-redis")));
if (count < acked) complain(`the counter is ${count}, ${acked} were acknowledged`);
await db.destroy();
