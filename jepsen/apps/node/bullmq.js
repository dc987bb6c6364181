// A service that works by BullMQ: jobs, delayed jobs, jobs that a scheduler repeats, and flows, whose
// parents run when all their children have.
//
// A job that was accepted runs to its end once. BullMQ itself promises "at least once": a job
// may run again only if BullMQ has recorded, since its last run, that this very job has stalled.
// The job's own counter says so. The event "stalled" does not always: it comes of a reply, which a
// master that dies may not send.
import { Cluster } from "ioredis";
import { FlowProducer, Queue, Worker } from "bullmq";
import { nodes, work, step, failed, isUnblocked, complain, last, until, say, sleep } from "./work.js";

const prefix = "{jobs}";
const clients = [];
// connect gives each part a client with the options that BullMQ asks for.
const connect = () => {
  const client = new Cluster(nodes, { redisOptions: { maxRetriesPerRequest: null } });
  client.on("error", (error) => failed("client", error));
  clients.push(client);
  return client;
};
const options = () => ({ connection: connect(), prefix });

const runs = new Map(); // by a job's id: for each of its runs, how often it had stalled before
const stalled = new Set();
const note = (id, job) => runs.set(id, [...runs.get(id) ?? [], job.stalledCounter]);

const workers = ["plain", "later", "often", "parents", "children"].map((name) => {
  const worker = new Worker(name, async (job) => {
    await sleep(Math.random() * 10);
    if (name === "later" && Date.now() < job.timestamp + job.delay) complain(`${job.id} ran too early`);
    if (name === "parents") {
      const children = Object.values(await job.getChildrenValues());
      if (children.length !== 3) complain(`parent ${job.id} ran with ${children.length} children`);
    }
    note(`${name}:${job.id}`, job);
    return job.id;
  }, { ...options(), concurrency: 10, stalledInterval: 2000, lockDuration: 5000 });
  worker.on("error", (error) => failed(`worker of ${name}`, error));
  worker.on("failed", (job, error) => complain(`${name}:${job?.id} failed: ${error}`));
  worker.on("stalled", (id) => stalled.add(`${name}:${id}`));
  worker.on("completed", () => step(name));
  return worker;
});

// The idle worker blocks for longer than the test takes. It gets one job, after the error UNBLOCKED.
const idleQueue = new Queue("idle", options());
idleQueue.on("error", (error) => failed("queue idle", error));
const idle = new Worker("idle", async () => step("unblocked"), {
  ...options(), name: "idle", drainDelay: 3600,
});
idle.on("error", (error) => {
  failed("idle worker", error);
  if (isUnblocked(error)) last(() => idleQueue.add("job", {}, { jobId: "only" }));
});
workers.push(idle);

const queues = {};
for (const name of ["plain", "later", "often", "parents", "children"]) {
  queues[name] = new Queue(name, options());
  queues[name].on("error", (error) => failed(`queue ${name}`, error));
}
const flows = new FlowProducer(options());
flows.on("error", (error) => failed("flows", error));

const accepted = new Set();

// produce adds jobs. Each has an id of its own, so whoever got an error may add the job again.
async function produce(name, pause, add) {
  for (let n = 0; !work.over; n++) {
    const id = `${name}-${n}`;
    for (let done = false; !done;) {
      try {
        await add(id);
        done = true;
      } catch (error) {
        failed(`adding to ${name}`, error);
        await sleep(20);
      }
    }
    accepted.add(`${name}:${id}`);
    await sleep(pause);
  }
}

const child = (id, n) => ({ name: "child", queueName: "children", opts: { jobId: `${id}-${n}` } });
await queues.often.upsertJobScheduler("clock", { every: 50 }, { name: "tick" });
await Promise.all([
  produce("plain", 5, (jobId) => queues.plain.add("job", {}, { jobId })),
  produce("later", 10, (jobId) => queues.later.add("job", {}, { jobId, delay: 200 })),
  produce("parents", 20, (jobId) => flows.add({
    name: "parent", queueName: "parents", opts: { jobId }, children: [child(jobId, 0), child(jobId, 1), child(jobId, 2)],
  })),
]);
for (const id of [...accepted]) {
  if (id.startsWith("parents:")) for (const n of [0, 1, 2]) accepted.add(`children:${id.slice(8)}-${n}`);
}

const missing = () => [...accepted].filter((id) => !runs.has(id));
await until(30, () => missing().length === 0);
for (const id of missing().slice(0, 10)) {
  const [queue, job] = id.split(":");
  complain(`${id} was accepted and has not run: it is ${await last(() => queues[queue].getJobState(job))}`);
}
const ticks = [...runs.keys()].filter((id) => id.startsWith("often:")).length;
if (!await until(20, () => [...runs.keys()].filter((id) => id.startsWith("often:")).length > ticks + 3)) {
  complain("the scheduler has stopped");
}

await Promise.all(workers.map((worker) => worker.close()));
for (const [name, queue] of Object.entries(queues)) {
  const counts = await last(() => queue.getJobCounts());
  say(name, JSON.stringify(counts));
  if (name !== "often" && counts.completed !== [...accepted].filter((id) => id.startsWith(name + ":")).length) {
    complain(`${name} has ${counts.completed} finished jobs`);
  }
}
const twice = [...runs].filter(([, stalls]) => stalls.length > 1);
say(`${runs.size} jobs, ${twice.length} ran more than once, ${stalled.size} were reported as stalled`);
for (const [id, stalls] of twice) {
  if (new Set(stalls).size < stalls.length) complain(`${id} ran again without a stall: ${stalls}`);
}
for (const client of clients) client.disconnect();
process.exit();
