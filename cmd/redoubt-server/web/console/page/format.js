// Numbers and times as the page prints them.

const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const rounded = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
const compact = new Intl.NumberFormat("en", { maximumSignificantDigits: 3, notation: "compact" });

/** Prints 16384 as "16,384". @param {number} n */
export const count = (n) => whole.format(n);

/** Prints 16384 as "16.4K". @param {number} n */
export const short = (n) => compact.format(n < 1 ? Math.round(n * 100) / 100 : n);

/** Prints "1 node" or "2 nodes". @param {number} n @param {string} noun */
export const plural = (n, noun) => `${count(n)} ${noun}${n === 1 ? "" : "s"}`;

/** Prints a size in the unit that fits. @param {number} n */
export function bytes(n) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  let unit = 0;
  for (; n >= 1000 && unit < units.length - 1; unit++) n /= 1024;
  return `${rounded.format(n)} ${units[unit]}`;
}

/** Prints a latency in the unit that fits. @param {number} n microseconds */
export function micros(n) {
  if (n < 1e3) return `${rounded.format(n)} µs`;
  return n < 1e6 ? `${rounded.format(n / 1e3)} ms` : `${rounded.format(n / 1e6)} s`;
}

/** Prints a span of time in one unit. @param {number} seconds */
export function span(seconds) {
  if (seconds < 120) return `${Math.floor(seconds)} s`;
  if (seconds < 7200) return `${Math.floor(seconds / 60)} min`;
  if (seconds < 172800) return `${Math.floor(seconds / 3600)} h`;
  return `${Math.floor(seconds / 86400)} d`;
}

/**
 * Prints a moment in the browser's time zone, with its day unless that is today.
 * @param {number | string} moment milliseconds since 1970, or RFC 3339
 */
export function clock(moment) {
  const date = new Date(moment);
  const time = date.toLocaleTimeString("en-GB");
  if (date.toDateString() === new Date().toDateString()) return time;
  return `${date.toLocaleDateString("en-GB", { day: "numeric", month: "short" })} ${time}`;
}
