// What the applications of this folder have in common: how they talk to the test that runs them.
//
// Each is started with the addresses of the cluster's nodes. It prints "+part" for each step that
// one of its parts gets done, and whatever else may help people. When its input ends it finishes,
// compares its accounts with what is there, and exits with 1 if something is wrong.

import { setTimeout as sleep } from "node:timers/promises";

export const nodes = process.argv.slice(2).map((address) => {
  const [host, port] = address.split(":");
  return { host, port: Number(port) };
});

// work.over becomes true when the application shall finish.
export const work = { over: false, errors: 0 };
process.stdin.on("end", () => { work.over = true; });
process.stdin.resume();

export { sleep };

export function step(part) { console.log("+" + part); }

export function say(...words) { console.log(new Date().toISOString().slice(17, 23), ...words); }

const seen = new Set();

// failed notes an error that the application was given. Each text is printed once.
export function failed(part, error) {
  work.errors++;
  const text = `${part}: ${error.name} ${error.message}`;
  if (!seen.has(text)) say(text);
  seen.add(text);
}

// isUnblocked reports whether an error is the one that a blocked client gets at a failover.
export const isUnblocked = (error) => error.message.startsWith("UNBLOCKED force unblock");

// complain notes a promise that was broken.
export function complain(...words) {
  console.log("WRONG:", ...words);
  process.exitCode = 1;
}

// repeat does something until the application shall finish. It returns how often that was
// acknowledged, and how often the outcome is unknown.
export async function repeat(part, action) {
  let acked = 0, unknown = 0;
  while (!work.over) {
    try {
      await action();
      acked++;
      step(part);
    } catch (error) {
      unknown++;
      failed(part, error);
      await sleep(20);
    }
  }
  return { acked, unknown };
}

// until waits for a condition. It reports whether that came true in time.
export async function until(seconds, condition) {
  for (const end = Date.now() + seconds * 1000; Date.now() < end; await sleep(50)) {
    try {
      if (await condition()) return true;
    } catch (error) {
      failed("check", error);
    }
  }
  return false;
}

// last repeats a command that the checks need until the cluster answers.
export async function last(action) {
  let value;
  if (!await until(30, async () => { value = await action(); return true; })) complain("no answer", action);
  return value;
}
