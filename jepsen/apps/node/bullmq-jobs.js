// BullMQ's worker, or the producer of its jobs, with the default client and no hash tag.
// jobs_test.go tells how they talk to the test.
import { createInterface } from "node:readline";
import { Queue, Worker } from "bullmq";

const connection = { url: process.env.REDIS_URL };

if (process.argv[2] === "worker") {
  const worker = new Worker("notes", async (job) => console.log(`ran ${job.data}`), { connection });
  worker.on("error", (error) => console.log(`error: ${error}`));
} else {
  const queue = new Queue("notes", { connection });
  queue.on("error", (error) => console.log(`error: ${error}`));
  for await (const line of createInterface({ input: process.stdin })) {
    const number = Number(line);
    await queue.add("note", number, { delay: number % 10 === 0 ? 200 : 0 }).then(
      () => console.log(`accepted ${number}`),
      (error) => console.log(`failed ${number} ${error}`),
    );
  }
  await queue.close();
}
