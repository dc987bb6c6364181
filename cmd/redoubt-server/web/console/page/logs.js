// The slow commands and the events, the newest first.

/** @import { Event, Slow } from "./types.js" */
import { byId, html, update } from "./dom.js";
import { clock, micros } from "./format.js";
import { folded, levels, nothing, sign, table } from "./parts.js";

const maxUnfoldedLength = 60;

/** @param {Slow[] | undefined} slow undefined if the user may not see them */
export function showSlow(slow) {
  const rows = slow?.map((s) => html("tr", { "data-key": s.id },
    moment(s.time),
    html("td", { class: "number" }, micros(s.micros)),
    html("td", {}, brief("code", s.command), " ",
      html("div", { class: "quiet" }, s.client, " ", brief("bdi", s.name)))));
  const none = rows ? "No command has been slow." : "This user may not run SLOWLOG GET.";
  update(byId("slow"), rows?.length
    ? table({ Time: "", Took: "number", "Command and client": "rest" }, rows)
    : nothing(none));
}

/**
 * Returns an element with a client's text. A long one is folded to a line.
 * @param {string} tag
 * @param {string} text
 */
function brief(tag, text) {
  const whole = html(tag, {}, text);
  if (text.length <= maxUnfoldedLength) return whole;
  return folded(html(tag, {}, `${text.slice(0, maxUnfoldedLength).toWellFormed()}…`), whole);
}

/** @param {Event[]} events the oldest first */
export function showEvents(events) {
  const rows = events.toReversed().map((e) => html("tr", { "data-key": e.time },
    moment(e.time), html("td", {}, sign(levels[e.level], e.level)), html("td", {}, e.text)));
  update(byId("events"), rows.length > 0
    ? table({ Time: "", Level: "", Event: "rest" }, rows)
    : nothing("Nothing has happened since this node started."));
}

/** @param {string} time */
const moment = (time) =>
  html("td", { class: "nowrap quiet" }, html("time", { datetime: time }, clock(time)));
