// The small parts that several sections show.

/** @import { Child } from "./dom.js" */
/** @import { Level, Range, Survey } from "./types.js" */
import { hue } from "./colours.js";
import { html, svg } from "./dom.js";
import { count } from "./format.js";

/** @typedef {"ok" | "note" | "warn" | "bad"} Tone a class of style.css */

/** @type {Record<0 | 1 | 2, {tone: Tone, word: string}>} */
export const verdicts = {
  0: { tone: "ok", word: "Healthy" },
  1: { tone: "warn", word: "Degraded" },
  2: { tone: "bad", word: "Down" },
};

/** @type {Record<Level, Tone>} */
export const levels = { note: "note", warning: "warn", critical: "bad" };

const disc = "M8 1a7 7 0 1 0 0 14A7 7 0 0 0 8 1z";

/** Each tone has a shape of its own, and a mark on it. */
const shapes = {
  ok: [disc, "M5 8.2l2.1 2.1L11 6"],
  note: [disc, "M8 4.8v0M8 7.6v3.6"],
  warn: ["M8 .6l8 14H0z", "M8 6v3.4M8 12.2v0"],
  bad: ["M5 1h6l4 4v6l-4 4H5l-4-4V5z", "M5.6 5.6l4.8 4.8m0-4.8l-4.8 4.8"],
};

/**
 * Returns the sign of a tone.
 * @param {Tone} tone
 * @param {string} [word] for screen readers, unless the text beside the sign says it
 */
export function sign(tone, word) {
  const [shape, mark] = shapes[tone];
  const name = word ? { role: "img", "aria-label": word } : { "aria-hidden": "true" };
  return svg("svg", { class: `sign ${tone}`, viewBox: "0 0 16 16", ...name },
    svg("path", { d: shape }), svg("path", { class: "mark", d: mark }));
}

/**
 * Returns words in the colour of a tone.
 * @param {Tone} tone
 * @param {string} words
 */
export const stated = (tone, words) => html("span", { class: `state ${tone}` }, words);

/** Returns the beginning of a group's or a node's id. @param {string} id */
export const shortId = (id) => id.slice(0, 8);

/**
 * Returns what a group is called: its master's address, as in the findings and in CLUSTER NODES.
 * @param {Survey} survey
 * @param {string} id
 */
export const groupName = (survey, id) =>
  survey.nodes.find((node) => node.group === id && node.role === "master")?.addr ?? shortId(id);

/**
 * Returns words in the colour of a group.
 * @param {string} id
 * @param {string} words
 */
export const groupLabel = (id, words) => html("span", { class: `group ${hue(id)}` }, words);

/**
 * Returns the beginning of something long, which opens to show more.
 * @param {Child | Child[]} beginning
 * @param {Child | Child[]} more
 */
export const folded = (beginning, more) =>
  html("details", {}, html("summary", {}, beginning), html("div", {}, more));

/** Prints a range of slots. @param {Range} range */
export const range = ({ start, end }) => (start === end ? `${start}` : `${start}–${end}`);

const maxUnfoldedRanges = 8;

/** Returns a list of all these ranges of slots. @param {Range[]} all */
export function ranges(all) {
  const items = all.map((r, i) => html("span", {}, range(r), i < all.length - 1 && ", "));
  const rest = items.splice(maxUnfoldedRanges);
  return html("div", { class: "ranges" }, items,
    rest.length > 0 && folded(`${count(rest.length)} more`, rest));
}

/**
 * Returns a link to a node's console, or undefined if it has none.
 * @param {string | undefined} href
 * @param {string} addr the node's address for clients
 * @param {string} text
 */
export function consoleLink(href, addr, text) {
  if (!/^https?:\/\//.test(href ?? "")) return undefined;
  return html("a", { href, "aria-label": `Console of ${addr}` }, text);
}

/**
 * Returns a table.
 * @param {Record<string, string>} columns the class of each, by its heading
 * @param {Child[]} rows
 */
export function table(columns, rows) {
  const heads = Object.entries(columns).map(([heading, style]) =>
    html("th", { scope: "col", class: style || undefined }, heading));
  return html("table", {}, html("thead", {}, html("tr", {}, heads)), html("tbody", {}, rows));
}

/** Returns what a section says in place of its content. @param {string} words */
export const nothing = (words) => html("p", { class: "quiet" }, words);
