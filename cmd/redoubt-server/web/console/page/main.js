// Asks the node for the state of the cluster, again and again, and shows it.

/** @import { State, Survey } from "./types.js" */
import { showGroups, showNodes, showTotals } from "./cluster.js";
import { byId, update } from "./dom.js";
import { clock } from "./format.js";
import { showEvents, showSlow } from "./logs.js";
import { showSlots } from "./slots.js";
import { Traffic } from "./traffic.js";
import { showFailure, showSilence, showVerdict } from "./verdict.js";

const pauseMillis = 2000;
const firstPauseMillis = 1000; // the plots need two answers
const hiddenPauseMillis = 10_000; // the tab's title and icon still tell the verdict
const patienceMillis = 6000; // a survey waits for silent nodes, but not that long
const maxReasonLength = 300;

// Browsers refuse to fetch relative to an address that has a password in it.
const stateURL = new URL("console/state", location.origin + location.pathname);

/** Returns the state, or the reason why there is none. @returns {Promise<State | string>} */
async function ask() {
  try {
    const answer = await fetch(stateURL, { signal: AbortSignal.timeout(patienceMillis) });
    if (answer.ok) return await answer.json();
    return `The node says: ${(await answer.text()).slice(0, maxReasonLength)} (${answer.status})`;
  } catch (error) {
    return error instanceof DOMException && error.name === "TimeoutError"
      ? `The node has not answered within ${patienceMillis / 1000} s.`
      : "The node cannot be reached.";
  }
}

/**
 * @param {State} state
 * @param {Traffic} traffic
 */
function show({ survey, events, slow, user }, traffic) {
  const self = survey.nodes.find((node) => node.id === survey.observer);
  update(byId("source"), [self?.addr, self?.report?.version, `user ${user}`, ""].join(" · "),
    clock(Date.now()));
  showVerdict(survey);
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
    if (typeof state === "string") {
      silentSince ??= asked;
      traffic.interrupt();
      showSilence(silentSince, state, last);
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
