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
 * @param {import("playwright-core").BrowserContextOptions} options
 */
async function open(node, options = {}) {
  const page = await browser.newPage({ viewport: { width: 1280, height: 700 }, ...options });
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
  await page.setViewportSize({ width: 1280, height: 700 });
  assert.deepEqual(wide, []);
}

/** Waits until the page has shown a new answer. @param {Page} page */
async function refreshed(page) {
  const before = await page.textContent("#source");
  await page.waitForFunction((t) => document.getElementById("source")?.textContent !== t, before);
}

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
  // It has updated itself. From here on it is hurried: it asks at once when its tab is shown.
  await page.evaluate(() =>
    setInterval(() => document.dispatchEvent(new Event("visibilitychange")), 250));
});

test("a migration shows on the map, with its progress", async () => {
  const [source, target] = [group[0], nodes[3]];
  await makeMaster(source);
  cli(target, ["CONFIG", "SET", "cluster-slot-migration-bandwidth", "1000"]);
  cli(source, [], Array.from({ length: 20 }, (_, i) => `SETRANGE {b}${i} 100000 x\n`).join(""));
  const id = cli(target, ["CLUSTER", "MYID"]).trim();
  cli(source, ["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", "3300", "3301", "NODE", id]);
  await see(page, "#migrations li", /2 slots \(3300–3301\).* of 20 keys/);
  await see(page, ".map .moving rect", "3300–3301");
  await assertFitsPhone(page);
  cli(source, ["CLUSTER", "CANCELSLOTMIGRATIONS"]);
  await see(page, ".legend", "0 moving");
  await see(page, "#events", "cancelled");
});

test("batches across masters are counted", async () => {
  /** @type {(from: Process, to: Process) => void} */
  const moveSlot = (from, to) => void cli(from, ["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE",
    "16383", "16383", "NODE", cli(to, ["CLUSTER", "MYID"]).trim()]);
  assert.ok(await page.isHidden("#across"));
  await makeMaster(group[0]);
  moveSlot(group[0], nodes[4]);
  await see(page, "#groups", "0–16382");
  cli(own, ["CONFIG", "SET", "cluster-allow-cross-slot", "yes"]);
  await until("a write across masters", async () =>
    cli(own, ["MSET", "a", "1", "{hia}", "1"]).startsWith("OK"));
  await see(page, "#across:visible", /batches [1-9]\d*, aborts \d+, slots that wait 0/);
  await assertFitsPhone(page);
  await see(page, ".legend", "0 moving");
  moveSlot(nodes[4], group[0]);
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

test("users log in, and see what they may", async () => {
  cli(own, ["ACL", "SETUSER", "admin", "on", ">secret", "+@all"]);
  cli(own, ["ACL", "SETUSER", "viewer", "on", ">look", "+cluster|health"]);
  cli(own, ["ACL", "SETUSER", "app", "on", ">work", "~*", "+@read", "+@write"]);
  const asAdmin = ["--user", "admin", "--pass", "secret", "--no-auth-warning"];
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

  const viewer = await open(own, { httpCredentials: { username: "viewer", password: "look" } });
  await see(viewer, "#source", "user viewer");
  await see(viewer, "#slow", "may not run SLOWLOG GET");
  await viewer.close();
  await see(page, "#source", "user admin");
  await see(page, "#slow code", markup);

  expected = /status of 403/;
  cli(own, [...asAdmin, "ACL", "SETUSER", "admin", "-cluster|health"]);
  await see(page, "#health.bad", "may not run CLUSTER HEALTH");
  cli(own, [...asAdmin, "ACL", "SETUSER", "admin", "+@all"]);
  await see(page, "#details:not(.stale)");
  cli(own, [...asAdmin, "ACL", "SETUSER", "default", "on"]);
  await page.unroute("**/state");
});

/** @param {string} who name:password */
const login = (who) => ({ authorization: `Basic ${btoa(who)}` });

test("a metadata group without a majority turns it red", async () => {
  await makeMaster(group[0]);
  await see(page, "#groups tr:has-text('0–16383') td:first-of-type", address(group[0]));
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

test("two of three machines dead turn it red, with advice", async () => {
  send("SIGKILL", nodes.filter((node) => node.host !== own.host));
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
