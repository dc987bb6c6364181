// The plots of throughput and latency.
//
// Nodes only count. The page takes the differences between two surveys, so a node that nobody
// watches samples nothing, and the plots begin when the page opens.

/** @import { Report, Survey } from "./types.js" */
import { byId } from "./dom.js";
import { micros, short } from "./format.js";
import { Plot } from "./plot.js";

const keptMillis = 10 * 60_000;

/**
 * @typedef {object} Sample what all nodes did since the sample before; undefined: unknown
 * @property {number} time
 * @property {number} [commands] a second
 * @property {number} [errors] a second
 * @property {number} [commit] mean microseconds
 * @property {number} [execution] mean microseconds
 */

export class Traffic {
  #throughput = new Plot(byId("throughput"), "Throughput", (n) => `${short(n)}/s`);
  #commit = new Plot(byId("commit"), "Latency of a commit", micros);
  #execution = new Plot(byId("execution"), "Execution of a command", micros);
  /** @type {Sample[]} */
  #samples = [];
  /** @type {Survey | undefined} */
  #last;

  /** The commands a second, lately. */
  get rate() {
    return this.#samples.at(-1)?.commands;
  }

  /** @param {Survey} survey */
  add(survey) {
    if (survey.time === this.#last?.time) return;
    const time = Date.now();
    if (this.#last) this.#samples.push({ time, ...between(this.#last, survey) });
    this.#last = survey;
    this.#samples = this.#samples.filter((sample) => sample.time > time - keptMillis);
    const times = this.#samples.map((sample) => sample.time);
    const line = (/** @type {string} */ name, /** @type {keyof Sample} */ field) =>
      ({ name, values: this.#samples.map((sample) => sample[field]) });
    this.#throughput.show(times, [line("commands", "commands"), line("errors", "errors")]);
    this.#commit.show(times, [line("mean", "commit")]);
    this.#execution.show(times, [line("mean", "execution")]);
  }

  /** Leaves a gap for a time without surveys. */
  interrupt() {
    if (this.#last) this.#samples.push({ time: Date.now() });
    this.#last = undefined;
  }
}

const counters = /** @type {const} */ (
  ["commands", "command_micros", "errors", "commits", "commit_micros"]);

/**
 * Returns the traffic of the nodes that are in both surveys, and have gone on counting.
 * @param {Survey} before
 * @param {Survey} after
 * @returns {Omit<Sample, "time">}
 */
function between(before, after) {
  const earlier = new Map(before.nodes.map((node) => [node.id, node.report]));
  const pairs = after.nodes.flatMap(({ id, report: now }) => {
    const then = earlier.get(id);
    return now && then && follows(then, now) ? [{ then, now }] : [];
  });
  if (pairs.length === 0) return {};
  const rate = (/** @type {typeof counters[number]} */ name) => pairs.reduce((sum, { then, now }) =>
    sum + (now.usage[name] - then.usage[name]) / seconds(then, now), 0);
  /** @type {(sum: number, n: number) => number | undefined} */
  const mean = (sum, n) => (n > 0 ? sum / n : undefined);
  return {
    commands: rate("commands"),
    errors: rate("errors"),
    commit: mean(rate("commit_micros"), rate("commits")),
    execution: mean(rate("command_micros"), rate("commands")),
  };
}

/**
 * Reports whether no restart and no CONFIG RESETSTAT lies between two reports of a node.
 * @param {Report} then
 * @param {Report} now
 */
function follows(then, now) {
  return seconds(then, now) > 0 && now.uptime_seconds >= then.uptime_seconds &&
    counters.every((name) => now.usage[name] >= then.usage[name]);
}

/**
 * @param {Report} then
 * @param {Report} now
 */
const seconds = (then, now) => (Date.parse(now.time) - Date.parse(then.time)) / 1000;
