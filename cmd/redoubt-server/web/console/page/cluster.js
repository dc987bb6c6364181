// The totals, the nodes by machine and zone, and the groups.

/** @import { Group, Member, Node, Report, Survey, Usage } from "./types.js" */
import { byId, html, update } from "./dom.js";
import { bytes, count, plural, short, span } from "./format.js";
import {
  consoleLink, groupLabel, groupName, levels, ranges, shortId, sign, stated, table, verdicts,
} from "./parts.js";

/**
 * @param {Survey} survey
 * @param {number | undefined} rate commands a second
 */
export function showTotals({ verdict, nodes, groups, slots }, rate) {
  const sum = (/** @type {keyof Usage} */ field) =>
    nodes.reduce((total, node) => total + (node.report?.usage[field] ?? 0), 0);
  const part = (/** @type {number} */ some, /** @type {number} */ all) => [
    some < all ? stated(verdicts[verdict].tone, count(some)) : count(some),
    " ", html("small", {}, `of ${count(all)}`),
  ];
  const limits = nodes.flatMap(({ report }) => (report ? memoryLimit(report) : []));
  const limit = limits.includes(0) ? 0 : limits.reduce((total, n) => total + n, 0);
  const totals = {
    "Nodes up": part(nodes.filter((node) => node.up).length, nodes.length),
    "Slots served": part(slots.served, slots.served + slots.down + slots.unassigned),
    "Commands/s": rate === undefined ? "–" : short(rate),
    // Only a leader knows how many keys its group has.
    Keys: groups.every((group) => group.leader || group.slot_count === 0)
      ? short(groups.reduce((total, group) => total + group.keys, 0)) : "–",
    Memory: [bytes(sum("memory_bytes")), " ", html("small", {}, ofLimit(limit))],
    Clients: count(sum("clients")),
  };
  update(byId("totals"), Object.entries(totals).map(([name, value]) =>
    html("div", {}, html("dt", {}, name), html("dd", {}, value))));
}

/**
 * Returns what a node's keys may take: maxmemory, or what its container leaves. 0: no limit.
 * @param {Report} report
 */
const memoryLimit = (report) => report.memory_limit?.key_bytes ?? report.usage.max_memory_bytes;

/** @param {number} limit 0: none */
const ofLimit = (limit) => (limit > 0 ? `of ${bytes(limit)}` : "no limit");

/** @param {Survey} survey */
export function showNodes(survey) {
  const machines = Map.groupBy(survey.nodes, (node) => `${node.machine} ${node.zone ?? ""}`);
  update(byId("nodes"), [...machines].map(([key, nodes]) => {
    const { machine, zone, hostname } = nodes[0];
    const shared = nodes.every((node) => node.hostname === hostname);
    return html("div", { class: "machine", "data-key": key },
      html("h3", {}, html("span", {}, machine, " ", shared && html("small", {}, hostname)),
        zone && html("small", {}, `zone ${zone}`)),
      table({
        "Port, id": "", Role: "", Keys: "number", Memory: "number", "Disk free": "number",
        Uptime: "number",
      }, nodes.map((node) => nodeRow(survey, node))));
  }));
}

/**
 * @param {Survey} survey
 * @param {Node} node
 */
function nodeRow(survey, node) {
  const { report } = node;
  const self = survey.nodes.find((other) => other.id === survey.observer);
  const named = survey.findings.find((f) => f.level !== "note" && f.nodes?.includes(node.id));
  const port = node.addr.slice(node.addr.lastIndexOf(":") + 1);
  const remarks = [
    node.leaving && "leaving",
    report?.not_ready,
    report && report.version !== self?.report?.version && `version ${report.version}`,
  ].filter(Boolean).join(", ");
  const figures = report
    ? [
      html("td", { class: "number" }, short(report.usage.keys)),
      html("td", { class: "number" }, bytes(report.usage.memory_bytes), " ",
        html("small", {}, ofLimit(memoryLimit(report)))),
      html("td", { class: "number" },
        report.disk.free_bytes < 0 ? "–" : bytes(report.disk.free_bytes)),
      html("td", { class: "number" }, span(report.uptime_seconds)),
    ]
    : html("td", { class: "number", colspan: 4 },
      node.up ? "an older release" : stated("bad", "no answer"));
  const mark = named ? sign(levels[named.level], named.code) : sign("ok", "up");
  return html("tr", { "data-key": node.id, "aria-current": node === self && "true" },
    html("th", { scope: "row", title: [node.id, node.hostname].join(" ").trim() },
      node.up ? mark : sign("bad"),
      (node !== self && consoleLink(report?.console, node.addr, port)) || port, " ",
      html("small", {}, html("code", {}, shortId(node.id)))),
    html("td", {}, node.group ? groupLabel(node.group, node.role) : node.role, " ",
      node.group && node.role !== "master" &&
        html("small", {}, `of ${groupName(survey, node.group)}`),
      remarks && html("div", { class: "quiet" }, remarks)),
    figures);
}

/** @param {Survey} survey */
export function showGroups(survey) {
  update(byId("groups"), table(
    { Leader: "leader", Slots: "", Votes: "votes", "Followers, lag in entries": "followers" },
    [...survey.groups, survey.metadata].map((group) => groupRow(survey, group))));
  const { across } = survey;
  byId("across").hidden = !across;
  update(byId("across"), across && `Across masters: batches ${count(across.batches)}, ` +
    `aborts ${count(across.aborts)}, slots that wait ${count(across.pending_slots)}`);
}

/**
 * @param {Survey} survey
 * @param {Group} group
 */
function groupRow(survey, group) {
  const { tone, word } = verdicts[group.verdict];
  const leader = group.members.find((member) => member.node === group.leader);
  const slots = group.slots
    ? [ranges(group.slots), html("small", {}, plural(group.slot_count, "slot"))] : "no slots";
  const votes = `${group.voters_up} of ${group.voters}`;
  // All nodes are members of the metadata group. Those that only learn are counted, not listed.
  const learners = group.id ? [] : group.members.filter((m) => !m.voter);
  const followers = group.members.filter((m) => m !== leader && !learners.includes(m));
  return html("tr", { "data-key": group.id ?? "metadata" },
    html("th", { scope: "row" },
      html("div", {}, sign(tone, word), " ",
        group.id ? groupLabel(group.id, groupName(survey, group.id)) : leader && name(leader), " ",
        !leader && stated("bad", "no leader")),
      html("small", { title: group.id && `CLUSTER MYSHARDID: ${group.id}` },
        group.id && `shard ${shortId(group.id)}, `, `term ${count(group.term)}`)),
    html("td", {}, group.id ? slots : "metadata"),
    html("td", { class: "nowrap" }, group.voters_up < group.voters ? stated(tone, votes) : votes),
    html("td", {}, html("ul", { class: "members" }, followers.map(follower),
      learners.length > 0 && html("li", { class: "quiet" }, plural(learners.length, "learner")))));
}

/** @param {Member} member */
const name = (member) => member.addr ?? shortId(member.node);

/** @param {Member} member */
function follower(member) {
  const lag = member.lag < 0 ? "lag unknown" : `lag ${short(member.lag)}`;
  const known = member.caught_up || member.lag < 0 ? lag : stated("warn", lag);
  return html("li", { "data-key": member.node },
    name(member), " ",
    html("small", { class: "nowrap" }, member.witness && "witness, ", !member.voter && "no vote, ",
      member.up ? known : stated("bad", "down")));
}
