// Draws a plot over time, with axes, and the values under the pointer.

import { html, svg, update } from "./dom.js";
import { clock } from "./format.js";

/**
 * @typedef {object} Line
 * @property {string} name
 * @property {(number | undefined)[]} values one for each time; undefined leaves a gap
 */

const height = 132;
const margin = { top: 8, right: 8, bottom: 20, left: 52 };
const leastSpanMillis = 20_000;
const leastTickPixels = 80;
const tickSeconds = [5, 10, 15, 30, 60, 120, 300, 600];

export class Plot {
  #element;
  #title;
  #print;
  /** @type {number[]} */
  #times = [];
  /** @type {Line[]} */
  #lines = [];
  /** @type {number | undefined} pixels from the left edge */
  #pointer;

  /**
   * @param {HTMLElement} element
   * @param {string} title
   * @param {(value: number) => string} print a value with its unit
   */
  constructor(element, title, print) {
    this.#element = element;
    this.#title = title;
    this.#print = print;
    element.addEventListener("pointermove", (event) => {
      this.#pointer = event.clientX - element.getBoundingClientRect().left;
      this.#draw();
    });
    element.addEventListener("pointerleave", () => {
      this.#pointer = undefined;
      this.#draw();
    });
    addEventListener("resize", () => this.#draw());
  }

  /**
   * @param {number[]} times in milliseconds since 1970, ascending
   * @param {Line[]} lines
   */
  show(times, lines) {
    this.#times = times;
    this.#lines = lines;
    this.#draw();
  }

  #draw() {
    const [times, lines, pointer] = [this.#times, this.#lines, this.#pointer];
    const right = Math.max(this.#element.clientWidth - margin.right, margin.left + 1);
    const floor = height - margin.bottom;
    const from = times[0] ?? Date.now();
    const to = Math.max(times.at(-1) ?? 0, from + leastSpanMillis);
    const peak = Math.max(0, ...lines.flatMap((line) => line.values.map((value) => value ?? 0)));
    const levels = valueTicks(peak);
    const x = (/** @type {number} */ time) =>
      margin.left + ((time - from) / (to - from)) * (right - margin.left);
    const y = (/** @type {number} */ value) =>
      floor - (value / Math.max(...levels)) * (floor - margin.top);

    const at = pointer === undefined ? times.length - 1 : nearest(times.map(x), pointer);
    const pointed = pointer !== undefined && at >= 0;
    const legend = lines.map(({ name, values }, i) => {
      const value = values[at];
      return html("span", { class: `line-${i}` }, `${name} `,
        html("b", {}, value === undefined ? "–" : this.#print(value)));
    });
    update(this.#element,
      html("figcaption", {}, html("h3", {}, this.#title), legend),
      svg("svg", { height, role: "img", "aria-label": `${this.#title}, peak ${this.#print(peak)}` },
        levels.map((value) => svg("g", { class: "axis" },
          svg("line", { x1: margin.left, x2: right, y1: y(value), y2: y(value) }),
          svg("text", { x: margin.left - 6, y: y(value) + 4, "text-anchor": "end" },
            value === 0 ? "0" : this.#print(value)))),
        timeTicks(from, to, right - margin.left).map((time) => svg("g", { class: "axis" },
          svg("line", { x1: x(time), x2: x(time), y1: floor, y2: floor + 4 }),
          x(time) < right - 18 &&
            svg("text", { x: x(time), y: height - 3, "text-anchor": "middle" }, clock(time)))),
        lines.map(({ values }, i) => svg("path", {
          class: `line-${i}`,
          d: path(values.map((v, n) => (v === undefined ? undefined : [x(times[n]), y(v)]))),
        })),
        pointed && svg("g", { class: "pointer", "data-key": "pointer" },
          svg("line", { x1: x(times[at]), x2: x(times[at]), y1: margin.top, y2: floor }),
          svg("text", { x: right, y: margin.top + 12, "text-anchor": "end" }, clock(times[at])))));
  }
}

/**
 * Returns round values from 0 up to at least the peak.
 * @param {number} peak
 */
function valueTicks(peak) {
  const least = Math.max(peak, 1) / 4;
  const power = 10 ** Math.floor(Math.log10(least));
  const step = power * ([1, 2, 5].find((factor) => factor * power >= least) ?? 10);
  return Array.from({ length: Math.ceil(Math.max(peak, 1) / step) + 1 }, (_, i) => i * step);
}

/**
 * Returns round times between two others, as many as have room for their labels.
 * @param {number} from
 * @param {number} to
 * @param {number} pixels
 */
function timeTicks(from, to, pixels) {
  const least = ((to - from) / 1000) * (leastTickPixels / pixels);
  const step = 1000 * (tickSeconds.find((seconds) => seconds >= least) ?? Math.ceil(least));
  const ticks = [];
  for (let time = Math.ceil(from / step) * step; time <= to; time += step) ticks.push(time);
  return ticks;
}

/**
 * Returns the index of the position that is nearest to another, -1 if there are none.
 * @param {number[]} positions
 * @param {number} to
 */
function nearest(positions, to) {
  const distances = positions.map((position) => Math.abs(position - to));
  return distances.indexOf(Math.min(...distances));
}

/**
 * Returns an SVG path through the points. One that stands alone becomes a dot.
 * @param {(number[] | undefined)[]} points
 */
function path(points) {
  return points.map((point, i) => {
    const place = point?.map((n) => n.toFixed(1)).join(" ");
    if (!place) return "";
    return points[i - 1] ? `L${place}` : `M${place}h0`;
  }).join("");
}
