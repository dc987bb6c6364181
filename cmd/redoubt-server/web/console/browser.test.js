// The console in Chromium. TestInChromium starts the nodes and runs this. The tests run in order,
// on one page, which is never reloaded: what it shows, it has learned by its own updates.

/** @import { Page } from "playwright-core" */
/** @import { State } from "./page/types.js" */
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
afterEach(() => assert.deepEqual(offences.splice(0), []));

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
    if (!killed.has(node) || !message.text().includes("net::ERR_")) offences.push(message.text());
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

/** @type {Set<Process>} */
const killed = new Set();

/** @param {Process[]} some */
function kill(...some) {
  for (const node of some) {
    killed.add(node);
    process.kill(node.pid, "SIGKILL");
  }
}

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

test("a healthy cluster", async () => {
  await see(page, "#groups tr:has-text('0–16383')", "3 of 3");
  await see(page, "#groups tr:has-text('metadata')", "5 of 5");
  await see(page, "#verdict h2", "Healthy");
  assert.match(await page.title(), /^Healthy/);
  assert.equal(await page.locator(".machine").count(), 3);
  assert.equal(await page.locator(".machine tbody tr").count(), 5);
  await see(page, ".legend", "16,384 served");
  await see(page, "#groups tr:has-text('0–16383') .members", "lag 0");
});

test("writes on another node show in the plots", async () => {
  const plotted = async () => /\d/.test(await page.innerText("#commit figcaption"));
  for (const end = Date.now() + patienceMillis; !(await plotted()); await sleep(50)) {
    assert.ok(Date.now() < end, "no latency is shown");
    cli(nodes[0], ["-r", "20", "INCR", "n"]);
  }
  await see(page, "#throughput figcaption", /commands [1-9]/);
  await see(page, "#commit .axis", /\d [µm]?s$/);
  assert.match(await page.getAttribute("#throughput path", "d") ?? "", /^M\d/);
});

test("markup stays text, and long arguments fit a phone", async () => {
  cli(own, [], `CLIENT SETNAME ${markup}\nCONFIG SET slowlog-log-slower-than 0
    ECHO ${markup}\nECHO "\\xff\\n${"x".repeat(200)}"\nCONFIG SET slowlog-log-slower-than 1000000\n`);
  await see(page, "#slow code", `ECHO ${markup}`);
  await see(page, "#slow code", 'ECHO "\\xff\\nxxx');
  await see(page, "#slow bdi", markup);
  await see(page, ".machine h3", "<i>zone-0</i>");
  assert.equal(await page.locator("img, i").count(), 0);
  await assertFitsPhone(page);
});

test("an update leaves the selection, the focus and the scroll position", async () => {
  await page.focus(".machine a");
  await page.locator("#slow code", { hasText: markup }).evaluate((code) => {
    getSelection()?.selectAllChildren(code);
    scrollTo(0, 100);
  });
  const look = () => page.evaluate(() => [`${getSelection()}`, document.activeElement?.tagName]);
  const before = await look();
  assert.equal(before[0], `ECHO ${markup}`);
  const place = () => page.$eval("#slots", (e) => e.getBoundingClientRect().top);
  const top = await place();
  cli(own, [], "CONFIG SET slowlog-log-slower-than 0\nECHO newer\n" +
    "CONFIG SET slowlog-log-slower-than 1000000\n");
  await see(page, "#slow code", "ECHO newer");
  assert.deepEqual(await look(), before);
  assert.equal(await place(), top);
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
  cli(own, [...asAdmin, "ACL", "SETUSER", "default", "on"]);
  await page.unroute("**/state");
});

/** @param {string} who name:password */
const login = (who) => ({ authorization: `Basic ${btoa(who)}` });

test("a metadata group without a majority turns it red", async () => {
  /** @type {State} */
  const { survey } = await (await fetch(`${own.url}console/state`)).json();
  const leader = survey.nodes.find((node) => node.id === survey.groups[0].leader);
  assert.equal(leader?.addr, address(group[0]));
  // Nodes that hang, and do not refuse connections: the page must not wait for them.
  const hanging = [group[0], nodes[3], nodes[4]];
  for (const { pid } of hanging) process.kill(pid, "SIGSTOP");
  try {
    await see(page, "#findings [data-key=stale-master]", address(group[0]));
    await see(page, "#groups tr:has-text('metadata')", "no leader");
    await assertRed(page);
  } finally {
    for (const { pid } of hanging) process.kill(pid, "SIGCONT");
  }
  await see(page, "#verdict h2", "Healthy");
});

test("two of three machines dead turn it red, with advice", async () => {
  kill(...nodes.filter((node) => node.host !== own.host));
  await see(page, "#findings [data-key=slots-down] p", /\w/);
  await see(page, "#verdict h2", "Down");
  await see(page, ".legend", "16,384 down");
  await see(page, "#events tr:has([aria-label=critical])");
  assert.equal(await page.locator(".machine td", { hasText: "no answer" }).count(), 4);
  await assertRed(page);
  await assertFitsPhone(page);

  await page.locator(".command button").first().click();
  await see(page, "#announcement", "Copied");
  await page.evaluate(() => document.body.appendChild(document.createElement("input")).focus());
  await page.keyboard.press("ControlOrMeta+V");
  assert.equal(await page.inputValue("input"), await page.textContent(".command code"));
});

test("the death of its own node turns it red, with links to the others", async () => {
  kill(own);
  await see(page, "#verdict", new RegExp(`No answer.*${address(own)} since \\d\\d:\\d\\d`));
  await assertRed(page);
  const links = await page.$$eval("#findings a", (all) => all.map((a) => a.getAttribute("href")));
  assert.deepEqual(links.toSorted(), nodes.filter((n) => n !== own).map((n) => n.url).toSorted());
  await see(page, "#details.stale .machine");
  await assertFitsPhone(page);
});
