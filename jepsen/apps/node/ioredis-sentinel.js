// Counts with ioredis' Sentinel client. The library sends a command again whose node has died, so
// the count may be too high.
import { Redis } from "ioredis";
import { nodes, failed, complain, repeat, last, sleep } from "./work.js";

const db = new Redis({ sentinels: nodes, name: "mymaster" });
db.on("error", (error) => failed("client", error));

const { acked } = await repeat("counter", () => Promise.all([db.incr("ioredis"), sleep(5)]));
const count = Number(await last(() => db.get("ioredis")));
if (count < acked) complain(`the counter is ${count}, ${acked} were acknowledged`);
db.disconnect();
