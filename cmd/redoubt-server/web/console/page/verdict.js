// The head of the page: the verdict and what to do, or why the node does not tell it.

/** @import { Child } from "./dom.js" */
/** @import { Tone } from "./parts.js" */
/** @import { Event, Finding, Node, Survey } from "./types.js" */
import { byId, html, svg, update } from "./dom.js";
import { clock } from "./format.js";
import { consoleLink, levels, sign, verdicts } from "./parts.js";

const maxLinks = 12;
const copiedMillis = 1500;

/**
 * The URLs of the nodes' consoles, by id. Those of silent nodes are kept: it may be this node that
 * is cut off.
 * @type {Map<string, string | undefined>}
 */
let consoles = new Map();

/**
 * @param {Survey} survey
 * @param {Event[]} events the oldest first
 */
export function showVerdict(survey, events) {
  consoles = new Map(survey.nodes.map(({ id, report }) =>
    [id, report ? report.console : consoles.get(id)]));
  const { tone, word } = verdicts[survey.verdict];
  const summary = [survey.summary, ...takeovers(survey, events)].join(" ");
  show(tone, word, summary, survey.findings.map(finding));
}

/**
 * Returns a sentence for each former master that is down, and whose group has another.
 * @param {Survey} survey
 * @param {Event[]} events the oldest first
 */
function takeovers(survey, events) {
  return survey.nodes.filter((node) => !node.up).flatMap((node) => {
    const event = events.findLast((e) => e.replaced === node.id);
    const leader = survey.groups.find((group) => group.id === node.group)?.leader;
    const master = survey.nodes.find((other) => other.id === leader && other.up);
    if (!event || !master) return [];
    return `${master.addr} has taken over from ${node.addr} (master until ${clock(event.time)}).`;
  });
}

/**
 * Says that this node answers, but does not let the user in.
 * @param {string} reason
 * @param {string} home the page's address. When it is loaded, the browser asks for a login.
 * @param {Survey | undefined} last the latest survey that the node gave
 */
export function showRefusal(reason, home, last) {
  show("warn", "Logged out", "The node answers, but refuses this login.", [
    html("li", {}, sign("warn"), html("b", {}, reason),
      html("p", {}, html("a", { href: home }, "Log in again"), ". ",
        last && `What this page shows below is from ${clock(last.time)}.`)),
  ]);
}

/**
 * Says that this node does not tell how the cluster is doing.
 * @param {number} since milliseconds since 1970
 * @param {string} reason
 * @param {Survey | undefined} last the latest survey that it gave
 */
export function showSilence(since, reason, last) {
  const self = last?.nodes.find((node) => node.id === last.observer);
  // The likeliest to answer come first: nodes that were up, and are on other machines.
  /** @type {(node: Node) => number} */
  const rank = (node) => (node.up ? Number(node.machine === self?.machine) : 2);
  const links = (last?.nodes ?? []).filter((node) => node !== self)
    .toSorted((a, b) => rank(a) - rank(b))
    .flatMap(({ id, addr }) => consoleLink(consoles.get(id), addr, addr) ?? []).slice(0, maxLinks);
  show("bad", "No answer", `from ${self?.addr ?? location.host} since ${clock(since)}`, [
    html("li", {}, sign("bad"), html("b", {}, reason),
      html("p", {}, "This page keeps asking. ",
        last && `What it shows below is from ${clock(last.time)}. `,
        links.length > 0 && "The consoles of other nodes may know more:"),
      links.length > 0 && html("p", { class: "links" }, links)),
  ]);
}

/** Says that the page has run into an error of its own. @param {unknown} error */
export function showFailure(error) {
  show("bad", "Stopped", `Reload this page. It has failed at ${clock(Date.now())}: ${error}`, []);
}

/**
 * @param {Tone} tone
 * @param {string} word
 * @param {string} summary
 * @param {Child[]} items
 */
function show(tone, word, summary, items) {
  const mark = sign(tone);
  mark.classList.remove(tone); // it takes the colour of the words beside it
  byId("health").className = tone;
  update(byId("verdict"), mark, html("h2", {}, word), html("p", {}, summary));
  update(byId("findings"), items);
  showInTab(word, mark);
}

/**
 * Lets the browser's tab tell the verdict. The icon is in its URL, as the node may be gone.
 * @param {string} word
 * @param {Element} mark
 */
function showInTab(word, mark) {
  const title = `${word} · Redoubt ${location.host}`;
  if (document.title === title) return;
  document.title = title;
  const [shape, line] = [...mark.children].map((path) => path.getAttribute("d") ?? "");
  const icon = svg("svg", { viewBox: "0 0 16 16" },
    svg("path", { d: shape, fill: getComputedStyle(byId("health")).outlineColor }),
    svg("path", { d: line, fill: "none", stroke: "white", "stroke-width": 2,
      "stroke-linecap": "round" }));
  const text = new XMLSerializer().serializeToString(icon);
  byId("icon").setAttribute("href", `data:image/svg+xml,${encodeURIComponent(text)}`);
}

/** @param {Finding} f */
function finding(f) {
  return html("li", { "data-key": f.code, class: f.level === "note" && "note" },
    sign(levels[f.level], f.level), html("b", {}, f.text),
    f.next && html("p", {}, f.next), f.command && command(f.command));
}

/** @param {string} line */
function command(line) {
  const code = html("code", {}, line);
  const button = html("button", { type: "button", "aria-label": `Copy ${line}` }, "Copy");
  button.addEventListener("click", () => copy(code, button));
  return html("p", { class: "command" }, code, button);
}

/**
 * @param {Element} code
 * @param {Element} button
 */
async function copy(code, button) {
  getSelection()?.selectAllChildren(code);
  // Pages that come by plain HTTP from another machine have no navigator.clipboard.
  const writing = navigator.clipboard?.writeText(code.textContent);
  const copied = (await writing?.then(() => true, () => false)) || document.execCommand("copy");
  const outcome = copied ? "Copied" : "Selected";
  update(button, outcome);
  update(byId("announcement"), outcome);
  setTimeout(() => {
    update(button, "Copy");
    update(byId("announcement"));
  }, copiedMillis);
}
