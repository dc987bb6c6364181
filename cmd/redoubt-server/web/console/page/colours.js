// The colours of the groups.
//
// A group keeps its colour for as long as it exists, and a new one gets the colour that the fewest
// have. Neither its id nor its slots could give both, so the browser remembers the colours.

/** @import { Survey } from "./types.js" */

const colourCount = 10; // the classes hue-0 to hue-9 of style.css
const storageKey = "group colours";

/** The number of each group's colour, by its id. */
const colours = recall();

/** @returns {Map<string | undefined, number>} */
function recall() {
  try {
    return new Map(JSON.parse(localStorage.getItem(storageKey) ?? "[]"));
  } catch {
    return new Map(); // the browser lets no page store anything
  }
}

/** Gives new groups a colour, and forgets those that are gone. @param {Survey} survey */
export function assignColours(survey) {
  const present = new Set(survey.groups.map((group) => group.id));
  const changed = present.symmetricDifference(colours);
  if (changed.size === 0) return;
  for (const id of changed.difference(present)) colours.delete(id);
  const uses = Array(colourCount).fill(0);
  for (const colour of colours.values()) uses[colour]++;
  for (const id of present.difference(colours)) {
    const rarest = uses.indexOf(Math.min(...uses));
    colours.set(id, rarest);
    uses[rarest]++;
  }
  try {
    localStorage.setItem(storageKey, JSON.stringify([...colours]));
  } catch {
    // The colours then last until the page is reloaded.
  }
}

/** Returns the class that colours a group. @param {string} id */
export const hue = (id) => `hue-${colours.get(id)}`;
