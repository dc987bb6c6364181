// Asks the node for the state of the cluster, again and again, and shows it.

/** @import { State, Survey } from "./types.js" */
import { showGroups, showNodes, showTotals } from "./cluster.js";
import { assignColours } from "./colours.js";
import { byId, html, update } from "./dom.js";
import { clock } from "./format.js";
import { showEvents, showSlow } from "./logs.js";
import { showSlots } from "./slots.js";
import { Traffic } from "./traffic.js";
import { showFailure, showRefusal, showSilence, showVerdict } from "./verdict.js";

const pauseMillis = 2000;
const firstPauseMillis = 1000; // the plots need two answers
const hiddenPauseMillis = 10_000; // the tab's title and icon still tell the verdict
const patienceMillis = 6000; // a survey waits for silent nodes, but not that long
const maxReasonLength = 300;

// Browsers refuse to fetch relative to an address that has a password in it.
const home = location.origin + location.pathname;
// With this header the node refuses a login without making the browser open its dialog.
const headers = { "X-Requested-With": "fetch" };

/**
 * Returns the state, or the reason why there is none.
 * @returns {Promise<State | {reason: string, refused?: boolean}>}
 */
async function ask() {
  try {
    const answer = await fetch(new URL("console/state", home),
      { headers, signal: AbortSignal.timeout(patienceMillis) });
    if (answer.ok) return await answer.json();
    const words = (await answer.text()).slice(0, maxReasonLength).trim();
    return {
      reason: `The node says: ${words} (${answer.status})`,
      refused: answer.status === 401 || answer.status === 403,
    };
  } catch (error) {
    return error instanceof DOMException && error.name === "TimeoutError"
      ? { reason: `The node has not answered within ${patienceMillis / 1000} s.` }
      : { reason: "The node cannot be reached." };
  }
}

/**
 * @param {State} state
 * @param {Traffic} traffic
 */
function show({ survey, events, slow, user }, traffic) {
  const self = survey.nodes.find((node) => node.id === survey.observer);
  const login = new URL(`login?${new URLSearchParams({ from: user })}`, home).href;
  update(byId("source"), [self?.addr, self?.report?.version, `user ${user} (`].join(" · "),
    html("a", { href: login, "aria-label": "Log in as another user" }, "change"), ") · ",
    clock(Date.now()));
  assignColours(survey);
  showVerdict(survey, events);
  byId("details").hidden = false; // before the plots measure their width
  traffic.add(survey);
  showTotals(survey, traffic.rate);
  showNodes(survey);
  showGroups(survey);
  showSlots(survey);
  showSlow(slow);
  showEvents(events);
}

/** Waits for the next turn, which comes at once when the tab is shown. @param {number} millis */
function pause(millis) {
  const over = AbortSignal.timeout(document.hidden ? hiddenPauseMillis : millis);
  return new Promise((resolve) => {
    over.addEventListener("abort", resolve);
    document.addEventListener("visibilitychange", resolve, { signal: over });
  });
}

async function watch() {
  const traffic = new Traffic();
  /** @type {Survey | undefined} */
  let last;
  /** @type {number | undefined} */
  let silentSince;
  for (let millis = firstPauseMillis; ; millis = pauseMillis) {
    const asked = Date.now();
    const state = await ask();
    if ("reason" in state) {
      silentSince ??= asked;
      traffic.interrupt();
      if (state.refused) showRefusal(state.reason, home, last);
      else showSilence(silentSince, state.reason, last);
    } else {
      [last, silentSince] = [state.survey, undefined];
      show(state, traffic);
    }
    byId("details").classList.toggle("stale", silentSince !== undefined);
    await pause(millis);
  }
}

// A page that no longer updates itself must not go on saying that all is well.
watch().catch((error) => {
  byId("details").classList.add("stale");
  showFailure(error);
  reportError(error);
});
