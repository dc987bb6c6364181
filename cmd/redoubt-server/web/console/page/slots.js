// The map of the slots, and the migrations.

/** @import { Child } from "./dom.js" */
/** @import { Migration, Range, Survey } from "./types.js" */
import { hue } from "./colours.js";
import { byId, html, svg, update } from "./dom.js";
import { bytes, count, plural } from "./format.js";
import { groupLabel, groupName, range, ranges } from "./parts.js";

const slotCount = 16384;
const rowSlots = 1024;
const rows = slotCount / rowSlots;
const rowPixels = 14;
const height = rows * rowPixels;

// A slot is narrower than a pixel. So one that is down, moves or has no owner is drawn wider.
const leastMarkedSlots = 8;
// How many slots a letter of a group's name covers on a phone.
const letterSlots = 25;

/** What the map was last drawn from. It seldom changes, and may have thousands of parts. */
let drawn = "";

/** @param {Survey} survey */
export function showSlots(survey) {
  const migrations = survey.migrations ?? [];
  update(byId("migrations"), migrations.length > 0 && [
    html("h3", {}, "Migrations"),
    html("ul", {}, migrations.map((m) => migration(survey, m))),
  ]);
  const source = JSON.stringify([survey.slots, migrations.map((m) => m.slots),
    survey.groups.map((g) => [g.id, groupName(survey, g.id ?? ""), g.verdict, g.slots])]);
  if (source === drawn) return;
  drawn = source;
  const { served, down, unassigned } = survey.slots;
  const moving = migrations.flatMap((m) => m.slots);
  const legend = { served, down, moving: size(moving), unassigned };
  update(byId("slots"), map(survey, moving),
    html("ul", { class: "legend" }, Object.entries(legend).map(([state, n]) => html("li", {},
      svg("svg", { class: "hue-0", "aria-hidden": "true" },
        svg("rect", { class: state, width: "100%", height: "100%" })),
      `${count(n)} ${state}`))));
}

/**
 * @param {Survey} survey
 * @param {Range[]} moving
 */
function map(survey, moving) {
  const labels = Array.from({ length: rows / 2 }, (_, i) =>
    svg("text", { x: "86%", y: 2 * i * rowPixels + 10, "text-anchor": "end" }, 2 * i * rowSlots));
  const owned = (/** @type {boolean} */ down) => survey.groups
    .filter((group) => (group.verdict === 2) === down)
    .map(({ id = "", slots = [] }) => area(down ? "down" : hue(id), slots,
      `${groupName(survey, id)}${down ? " is down" : ""}`, down ? leastMarkedSlots : 1));
  const names = survey.groups.map(({ id = "", slots = [], verdict }) => {
    const name = groupName(survey, id);
    const room = Math.min(name.length * letterSlots, rowSlots - 1);
    const longestFirst = slots.toSorted((a, b) => size([b]) - size([a]));
    const at = longestFirst.flatMap(cut).find((run) => run.end - run.start >= room)?.start;
    return at !== undefined && svg("text", {
      class: `name ${verdict === 2 ? "on-down" : hue(id)}`,
      x: percent(at % rowSlots), dx: 4, y: top(at) + 10.5,
    }, name);
  });
  return html("div", { class: "map" },
    svg("svg", { height, "aria-hidden": "true" }, labels),
    svg("svg", { height, role: "img", "aria-label": "Map of the slots that Groups lists" },
      patterns(), owned(false), area("unassigned", gaps(survey), "no owner", leastMarkedSlots),
      owned(true), area("moving", moving, "moving", leastMarkedSlots), names));
}

/**
 * Draws ranges of slots.
 * @param {string} style
 * @param {Range[]} all
 * @param {string} what
 * @param {number} leastSlots
 */
function area(style, all, what, leastSlots) {
  return svg("g", { class: style }, all.flatMap((whole) => cut(whole).map(({ start, end }) => {
    const width = Math.max(end - start + 1, leastSlots);
    return svg("rect", {
      x: percent(Math.min(start % rowSlots, rowSlots - width)), width: percent(width),
      y: top(start), height: rowPixels - 1,
    }, svg("title", {}, `${range(whole)}: ${what}`));
  })));
}

/** @param {number} slots */
const percent = (slots) => `${(100 * slots) / rowSlots}%`;

/** @param {number} slot */
const top = (slot) => Math.floor(slot / rowSlots) * rowPixels;

/** @param {Range[]} all */
const size = (all) => all.reduce((n, { start, end }) => n + end - start + 1, 0);

/**
 * Cuts a range where rows end.
 * @param {Range} range
 */
function cut({ start, end }) {
  const runs = [];
  while (start <= end) {
    const last = Math.min(end, start - (start % rowSlots) + rowSlots - 1);
    runs.push({ start, end: last });
    start = last + 1;
  }
  return runs;
}

/**
 * Returns the ranges that no group owns.
 * @param {Survey} survey
 */
function gaps(survey) {
  const owned = survey.groups.flatMap((group) => group.slots ?? []);
  const found = [];
  let next = 0;
  for (const { start, end } of owned.sort((a, b) => a.start - b.start)) {
    if (start > next) found.push({ start: next, end: start - 1 });
    next = end + 1;
  }
  return next < slotCount ? [...found, { start: next, end: slotCount - 1 }] : found;
}

/** Returns the hatchings that tell the states of slots apart without colour. */
function patterns() {
  /** @type {(id: string, turn: number, ink: Child) => Element} */
  const pattern = (id, turn, ink) =>
    svg("pattern", {
      id, width: 6, height: 6, patternUnits: "userSpaceOnUse", patternTransform: `rotate(${turn})`,
    }, svg("path", { class: "ground", d: "M0 0h6v6H0z" }), ink);
  return svg("defs", {},
    pattern("down", 45, svg("path", { class: "ink", d: "M3 0v6M0 3h6" })),
    pattern("moving", -45, svg("path", { class: "ink", d: "M3 0v6" })),
    pattern("unassigned", 0, svg("circle", { cx: 3, cy: 3, r: 1 })));
}

/**
 * @param {Survey} survey
 * @param {Migration} m
 */
function migration(survey, m) {
  const state = [
    m.paused ? "paused" : m.phase,
    m.total_keys > 0 && `${count(m.keys)} of ${plural(m.total_keys, "key")}`,
    m.bytes_per_second > 0 && !m.paused && `${bytes(m.bytes_per_second)}/s`,
  ];
  const slots = plural(size(m.slots), "slot");
  const group = (/** @type {string} */ id) => groupLabel(id, groupName(survey, id));
  return html("li", { "data-key": m.id },
    html("span", { title: m.id }, `${slots} from `, group(m.from), " to ", group(m.to)),
    ranges(m.slots),
    html("span", { class: "quiet" }, state.filter(Boolean).join(" · ")),
    html("progress", { value: m.keys, max: m.total_keys || 1, "aria-label": `Keys of ${slots}` }),
    m.problem && html("span", { class: "state warn" }, m.problem));
}
