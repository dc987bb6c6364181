// The console in Chromium. TestInChromium starts the nodes and runs this. The tests run in order,
// on one page, which is never reloaded: what it shows, it has learned by its own updates.

/** @import { Page } from "playwright-core" */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { after, afterEach, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { chromium } from "playwright-core";

/** @typedef {{pid: number, host: string, port: number, url: string}} Process */

const patienceMillis = 60_000;
const markup = "<img/src=x/onerror=alert(1)>";

/** @type {Process[]} */
const nodes = JSON.parse(process.env.NODES ?? "");
const group = nodes.slice(0, 3);
const browser = await chromium.launch({ executablePath: process.env.CHROMIUM });
after(() => browser.close());

/** What no page may ever do. @type {string[]} */
const offences = [];
/** What the browser may complain of in the present test. @type {RegExp | undefined} */
let expected;
afterEach(() => {
  expected = undefined;
  assert.deepEqual(offences.splice(0), []);
});

/**
 * Opens the console of a node.
 * @param {Process} node
 */
async function open(node) {
  const page = await browser.newPage({ viewport: { width: 1280, height: 700 } });
  page.setDefaultTimeout(patienceMillis);
  page.on("request", (request) => {
    if (!request.url().startsWith(node.url)) offences.push(`a request to ${request.url()}`);
  });
  page.on("console", (message) => {
    if (!expected?.test(message.text())) offences.push(message.text());
  });
  page.on("pageerror", (error) => offences.push(String(error.stack)));
  page.on("dialog", () => offences.push("a script has run"));
  await page.goto(node.url);
  return page;
}

/**
 * Runs redis-cli, which follows redirections.
 * @param {Process} node
 * @param {string[]} words
 * @param {string} [input] commands, one a line
 */
const cli = (node, words, input) => execFileSync("redis-cli",
  ["-c", "-h", node.host, "-p", String(node.port), ...words],
  { input, encoding: "utf8", env: { PATH: process.env.PATH } });

/** @param {Process} node */
const address = (node) => `${node.host}:${node.port}`;

/** @type {(signal: NodeJS.Signals, some: Process[]) => void} */
const send = (signal, some) => some.forEach(({ pid }) => process.kill(pid, signal));

/**
 * Waits until an element has a text, and says what the page shows if it does not come.
 * @param {Page} page
 * @param {string} selector
 * @param {string | RegExp} text
 */
async function see(page, selector, text = "") {
  try {
    await page.locator(selector, { hasText: text }).first().waitFor({ state: "attached" });
  } catch {
    assert.fail(`no ${selector} with ${text} in:\n${await page.innerText("body")}`);
  }
}

/**
 * @param {string} what
 * @param {() => Promise<boolean>} holds
 */
async function until(what, holds) {
  for (const end = Date.now() + patienceMillis; !(await holds()); await sleep(100)) {
    assert.ok(Date.now() < end, `waited in vain for ${what}`);
  }
}

/** Undoes the elections that a busy machine may have caused. @param {Process} node */
const makeMaster = (node) => until("a failover", async () => {
  if (cli(node, ["ROLE"]).startsWith("master")) return true;
  cli(node, ["CLUSTER", "FAILOVER"]);
  return false;
});

/** @param {Page} page */
async function assertRed(page) {
  const colour = await page.$eval("#verdict", (e) => getComputedStyle(e).backgroundColor);
  const [red, green, blue] = colour.match(/[\d.]+/g)?.map(Number) ?? [];
  assert.ok(red > 3 * green && red > 3 * blue, `the verdict is ${colour}`);
}

/** @param {Page} page */
async function assertFitsPhone(page) {
  await page.setViewportSize({ width: 390, height: 800 });
  const wide = await page.$$eval("html, section, .log, .machine", (all) =>
    all.filter((e) => e.scrollWidth > e.clientWidth).map((e) => e.outerHTML.slice(0, 80)));
  const dropped = await page.$$eval("th, td", (all) =>
    all.filter((e) => !e.checkVisibility()).map((e) => e.textContent));
  await page.setViewportSize({ width: 1280, height: 700 });
  assert.deepEqual({ wide, dropped }, { wide: [], dropped: [] });
}

/** Waits until the page has shown a new answer. @param {Page} page */
async function refreshed(page) {
  const before = await page.textContent("#source");
  await page.waitForFunction((t) => document.getElementById("source")?.textContent !== t, before);
}

/**
 * Answers the browser's dialogs for a login. Returns the logins that are yet to be typed into them.
 * @param {Page} page
 */
async function answerDialogs(page) {
  /** Each is name:password. @type {string[]} */
  const logins = [];
  const tab = await page.context().newCDPSession(page);
  const gone = () => {}; // the page has given the request up
  tab.on("Fetch.requestPaused", ({ requestId }) =>
    tab.send("Fetch.continueRequest", { requestId }).catch(gone));
  tab.on("Fetch.authRequired", ({ requestId, request }) => {
    const [username, password] = logins.shift()?.split(":") ?? [];
    if (!username) offences.push(`a dialog for ${request.url}`);
    const response = username ? "ProvideCredentials" : "CancelAuth";
    tab.send("Fetch.continueWithAuth",
      { requestId, authChallengeResponse: { response, username, password } }).catch(gone);
  });
  await tab.send("Fetch.enable", { handleAuthRequests: true });
  return logins;
}

/** Makes a page ask four times a second: it asks at once when its tab is shown. @param {Page} p */
const hurry = (p) => p.evaluate(() =>
  void setInterval(() => document.dispatchEvent(new Event("visibilitychange")), 250));

/** @type {(from: Process, to: Process, slots: number[]) => void} */
const moveSlots = (from, to, slots) => void cli(from, ["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE",
  ...slots.flatMap((slot) => [`${slot}`, `${slot}`]), "NODE", cli(to, ["CLUSTER", "MYID"]).trim()]);

const own = nodes[2];
const page = await open(own);

/** Runs commands on the page's node, and has its slow log note them. @param {string[]} lines */
function logAsSlow(...lines) {
  const threshold = "CONFIG SET slowlog-log-slower-than";
  cli(own, [], [`${threshold} 0`, ...lines, `${threshold} -1`, ""].join("\n"));
}

test("a healthy cluster", async () => {
  await see(page, "#groups tr:has-text('0–16383')", "3 of 3");
  await see(page, "#groups tr:has-text('metadata')", "5 of 5");
  await see(page, "#verdict h2", "Healthy");
  await until("the verdict in the title", async () => /^Healthy/.test(await page.title()));
  assert.equal(await page.locator(".machine").count(), 3);
  assert.equal(await page.locator(".machine tbody tr").count(), 5);
  await see(page, ".legend", "16,384 served");
  await see(page, "#groups tr:has-text('0–16383') .members", "lag 0");
  await assertFitsPhone(page);
});

test("writes on another node show in the plots", async () => {
  await until("figures in all plots", async () => {
    cli(nodes[0], ["-r", "20", "INCR", "n"]);
    const captions = (await page.locator("figcaption").allTextContents()).join();
    return /commands [1-9].*commit ?mean \d.*command ?mean \d/.test(captions);
  });
  await see(page, "#commit .axis", /\d [µm]?s$/);
  assert.match(await page.getAttribute("#throughput path", "d") ?? "", /^M\d/);
  await hurry(page); // so far it has updated itself
});

test("groups go by their masters' addresses, and nodes have the ids of CLUSTER NODES", async () => {
  await makeMaster(group[0]);
  await see(page, "#groups tr:has-text('0–16383') .group", address(group[0]));
  await see(page, ".map .name", address(group[0]));
  await see(page, ".machine tr[aria-current]", `replica of ${address(group[0])}`);
  await see(page, ".machine tr[aria-current] th", cli(own, ["CLUSTER", "MYID"]).slice(0, 8));
});

test("a note is shown, and leaves the banner green", async () => {
  cli(own, ["EXPIRY", "PAUSE", "trial", "600"]);
  await see(page, "#health.ok #findings .note[data-key=expiry-paused]", "No key expires");
  await assertFitsPhone(page);
  cli(own, ["EXPIRY", "RESUME", "trial"]);
});

test("memory has its limit beside it", async () => {
  await see(page, "#totals", /Memory[\d.]+ \w+ no limit/);
  for (const node of nodes) cli(node, ["CONFIG", "SET", "maxmemory", "100mb"]);
  await see(page, ".machine tr[aria-current] td", /B of 100 MiB/);
  await see(page, "#totals", /Memory[\d.]+ \w+ of 500 MiB/);
  await assertFitsPhone(page);
});

test("scattered slots are all listed, and groups keep their colours", async () => {
  const colours = (/** @type {Page} */ p) => p.$$eval("#groups tr:has(.group)", (rows) =>
    Object.fromEntries(rows.map((row) => [row.dataset.key,
      getComputedStyle(row.querySelector(".group") ?? row).backgroundColor])));
  const reloaded = await open(own);
  await see(reloaded, "#groups .group");
  const before = await colours(page);
  assert.equal(new Set(Object.values(before)).size, 3);

  const slots = Array.from({ length: 12 }, (_, i) => 2 * i); // with slot 0 its group comes first
  await makeMaster(group[0]);
  moveSlots(group[0], nodes[3], slots);
  await see(page, "#groups", "23–16383");
  const list = page.locator("#groups .ranges").first();
  assert.match(await list.innerText(), /^0, 2, 4, 6, 8, 10, 12, 14,\s+4 more\s*$/);
  await list.getByText("4 more").click();
  await refreshed(page);
  assert.deepEqual((await list.innerText()).replace("4 more", "").split(",").map(Number), slots);
  await assertFitsPhone(page);

  assert.deepEqual(await colours(page), before);
  await reloaded.reload();
  await see(reloaded, "#groups", "23–16383");
  assert.deepEqual(await colours(reloaded), before);
  await reloaded.close();
  await see(page, ".legend", "0 moving");
  moveSlots(nodes[3], group[0], slots);
  await see(page, "#groups", "0–16383");
  await see(page, ".legend", "down0 moving");
});

test("a migration shows on the map, with its progress", async () => {
  const [source, target] = [group[0], nodes[3]];
  await makeMaster(source);
  cli(target, ["CONFIG", "SET", "cluster-slot-migration-bandwidth", "1000"]);
  cli(source, [], Array.from({ length: 20 }, (_, i) => `SETRANGE {b}${i} 100000 x\n`).join(""));
  const id = cli(target, ["CLUSTER", "MYID"]).trim();
  cli(source, ["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", "3300", "3301", "NODE", id]);
  await see(page, "#migrations li",
    new RegExp(`2 slots from .* to ${address(target)}3300–3301.* of 20 keys`));
  await see(page, ".map .moving rect", "3300–3301");
  await assertFitsPhone(page);
  cli(source, ["CLUSTER", "CANCELSLOTMIGRATIONS"]);
  await see(page, ".legend", "0 moving");
  await see(page, "#events", "cancelled");
});

test("batches across masters are counted", async () => {
  assert.ok(await page.isHidden("#across"));
  await makeMaster(group[0]);
  moveSlots(group[0], nodes[4], [16383]);
  await see(page, "#groups", "0–16382");
  cli(own, ["CONFIG", "SET", "cluster-allow-cross-slot", "yes"]);
  await until("a write across masters", async () =>
    cli(own, ["MSET", "a", "1", "{hia}", "1"]).startsWith("OK"));
  await see(page, "#across:visible", /batches [1-9]\d*, aborts \d+, slots that wait 0/);
  await assertFitsPhone(page);
  await see(page, ".legend", "0 moving");
  moveSlots(nodes[4], group[0], [16383]);
  await see(page, "#groups", "0–16383");
});

test("markup stays text, and long arguments fit a phone", async () => {
  logAsSlow(`CLIENT SETNAME ${markup}`, `ECHO ${markup}`, `ECHO "\\xff\\n${"x".repeat(200)}"`);
  await see(page, "#slow code", `ECHO ${markup}`);
  await see(page, "#slow code", 'ECHO "\\xff\\nxxx');
  await see(page, "#slow bdi", markup);
  await see(page, ".machine h3", "<i>zone-0</i>");
  assert.equal(await page.locator("img, i").count(), 0);
  await assertFitsPhone(page);
});

test("a long slow command takes one line, until it is unfolded", async () => {
  logAsSlow(`CLIENT SETNAME ${"n".repeat(2000)}`,
    `COMMAND INFO ${`${"k".repeat(120)} `.repeat(20)}last`, "ECHO short");
  await see(page, "#slow code", "ECHO short");
  const row = page.locator("#slow tr", { hasText: "COMMAND INFO" });
  const height = (await row.boundingBox())?.height ?? NaN;
  assert.ok(height < 80, `the row is ${height} pixels high`);
  await assertFitsPhone(page);
  await row.locator("summary").first().click();
  await refreshed(page);
  assert.match(await row.innerText(), /k last/);
  await assertFitsPhone(page);
});

test("an update leaves the selection, the focus and the scroll position", async () => {
  logAsSlow(...Array(8).fill("PING"), "ECHO enough"); // to scroll
  await see(page, "#slow code", "ECHO enough");
  await page.focus("#slow");
  await page.locator("#slow code", { hasText: `ECHO ${markup}` }).evaluate((code) => {
    getSelection()?.selectAllChildren(code);
    code.scrollIntoView();
  });
  // The selected row must stay where it is in its list, though new ones come above it.
  const look = () => page.$eval("#slow", (log) => ({
    selected: `${getSelection()}`,
    focus: document.activeElement?.id,
    scrolled: scrollY > 0 && log.scrollTop > 0,
    place: (getSelection()?.getRangeAt(0).getBoundingClientRect().top ?? NaN) -
      log.getBoundingClientRect().top,
  }));
  const { place } = await look();
  logAsSlow("ECHO newer");
  await see(page, "#slow code", "ECHO newer");
  const { place: now, ...rest } = await look();
  assert.deepEqual(rest, { selected: `ECHO ${markup}`, focus: "slow", scrolled: true });
  assert.ok(Math.abs(now - place) <= 1, `the row has moved from ${place} to ${now}`);
});

const asAdmin = ["--user", "admin", "--pass", "secret", "--no-auth-warning"];

test("users log in, and see what they may", async () => {
  cli(own, ["ACL", "SETUSER", "admin", "on", ">secret", "+@all"]);
  cli(own, ["ACL", "SETUSER", "viewer", "on", ">look", "+cluster|health"]);
  cli(own, ["ACL", "SETUSER", "app", "on", ">work", "~*", "+@read", "+@write"]);
  await page.route("**/state", (route) => route.continue({ headers: login("admin:secret") }));
  await refreshed(page);
  cli(own, [...asAdmin, "ACL", "SETUSER", "default", "off"]);
  /** @type {(path: string, who: string) => Promise<Response>} */
  const get = (path, who) => fetch(own.url + path, { headers: who ? login(who) : {} });
  for (const path of ["", "console/state"]) {
    const statuses = await Promise.all(["", "admin:wrong", "app:work", "viewer:look"].map(
      async (who) => (await get(path, who)).status));
    assert.deepEqual(statuses, [401, 401, 403, 200]);
  }
  assert.doesNotMatch(await (await get("console/state", "viewer:look")).text(), /onerror/);

  await see(page, "#source", "user admin");
  await see(page, "#slow code", markup);

  expected = /status of 403/;
  cli(own, [...asAdmin, "ACL", "SETUSER", "admin", "-cluster|health"]);
  await see(page, "#health.warn", /Logged out.*may not run CLUSTER HEALTH/s);
  cli(own, [...asAdmin, "ACL", "SETUSER", "admin", "+@all"]);
  await see(page, "#details:not(.stale)");
  cli(own, [...asAdmin, "ACL", "SETUSER", "default", "on"]);
  await page.unroute("**/state");
});

test("the browser's dialog lets a user log in again, or as another", async () => {
  expected = /status of 401/;
  const tab = await open(own);
  const logins = await answerDialogs(tab);
  await see(tab, "#source", "user default");
  logins.push("app:work", "viewer:look"); // the first lacks the right
  await tab.getByRole("link", { name: "Log in as another user" }).click();
  await see(tab, "#source", "user viewer");
  await see(tab, "#slow", "may not run SLOWLOG GET");
  assert.equal(tab.url(), own.url);

  await page.route("**/state", (route) => route.continue({ headers: login("admin:secret") }));
  await refreshed(page);
  await hurry(tab);
  cli(own, [...asAdmin, "ACL", "SETUSER", "default", "off"]);
  cli(own, [...asAdmin, "ACL", "SETUSER", "viewer", "resetpass", ">new"]);
  await see(tab, "#verdict h2", "Logged out");
  await see(tab, "#details.stale");
  logins.push("app:work", "viewer:new");
  await tab.getByRole("link", { name: "Log in again" }).click();
  await see(tab, "#details:not(.stale) .machine");
  assert.deepEqual(logins, []);
  await tab.close();
  cli(own, [...asAdmin, "ACL", "SETUSER", "default", "on"]);
  await page.unroute("**/state");
});

/** @param {string} who name:password */
const login = (who) => ({ authorization: `Basic ${btoa(who)}` });

test("a metadata group without a majority turns it red", async () => {
  await makeMaster(group[0]);
  await see(page, "#groups tr:has-text('0–16383') th", address(group[0]));
  await see(page, "#verdict h2", "Healthy");
  // Nodes that hang, and do not refuse connections: the page must not wait for them.
  const hanging = [group[0], nodes[3], nodes[4]];
  send("SIGSTOP", hanging);
  try {
    await see(page, "#findings [data-key=stale-master]", address(group[0]));
    await see(page, "#groups tr:has-text('metadata')", "no leader");
    await assertRed(page);
  } finally {
    send("SIGCONT", hanging);
  }
  await see(page, "#verdict h2", "Healthy");
});

test("the banner says who has taken over from a dead master", async () => {
  await makeMaster(group[0]);
  await see(page, "#groups tr:has-text('0–16383') th", address(group[0]));
  send("SIGKILL", [group[0]]);
  await until("the new master in the banner", async () => {
    const master = group.slice(1).find((node) => cli(node, ["ROLE"]).startsWith("master"));
    return master !== undefined && (await page.innerText("#verdict")).includes(
      `${address(master)} has taken over from ${address(group[0])}`);
  });
  await assertFitsPhone(page);
});

test("two of three machines dead turn it red, with advice", async () => {
  send("SIGKILL", nodes.filter((node) => node.host !== own.host && node !== group[0]));
  await see(page, "#findings [data-key=slots-down] p", /\w/);
  await see(page, "#verdict h2", "Down");
  await see(page, ".legend", "16,384 down");
  await see(page, "#events tr:has([aria-label=critical])");
  await see(page, "#totals", "Nodes up1 of 5");
  assert.equal(await page.locator(".machine td", { hasText: "no answer" }).count(), 4);
  await assertRed(page);
  await assertFitsPhone(page);

  await page.locator(".command button").first().click();
  await page.evaluate(() => document.body.appendChild(document.createElement("input")).focus());
  await until("the command in the clipboard", async () => {
    await page.fill("input", "");
    await page.keyboard.press("ControlOrMeta+V");
    return (await page.inputValue("input")) === (await page.textContent(".command code"));
  });
});

test("the death of its own node turns it red, with links to the others", async () => {
  expected = /net::ERR_/;
  send("SIGKILL", [own]);
  await see(page, "#verdict", new RegExp(`No answer.*${address(own)} since \\d\\d:\\d\\d`));
  await assertRed(page);
  const links = await page.$$eval("#findings a", (all) => all.map((a) => a.getAttribute("href")));
  assert.deepEqual(links.toSorted(), nodes.filter((n) => n !== own).map((n) => n.url).toSorted());
  await see(page, "#details.stale .machine");
  await assertFitsPhone(page);
  await page.close();
});
