// The first page: incidents, the figures of this node, and charts of all nodes.
//
// Its sources are polled independently. `/api/live` needs no other node, so the page works while the others time out.

import { chart } from "/chart.js";
import {
  UNKNOWN,
  ago,
  bytes,
  count,
  el,
  getJson,
  hostAndPort,
  partial,
  rate,
  seconds,
  sleep,
  table,
  topicLink,
} from "/common.js";
import { incidents, liveOf, rejections, service } from "/incidents.js";
import { caveat, latency, percentile, since } from "/percentiles.js";
import { ifRestricted, loadSession, missing, needs, session } from "/permissions.js";

// --- This node ---

const HISTORY_MAX = 150;
const INTERVAL = 2000;
/** Rates and percentiles for the last five minutes, oldest first. */
const history = [];
let last = null;

/** Returns the 99th percentiles between two samples of a node, from `/api/live` or `/api/nodes`. */
const tails = (now, before) => ({
  produce: percentile(since(now.apis.Produce?.buckets, before.apis.Produce?.buckets), 0.99),
  syncs: percentile(since(now.sync_buckets, before.sync_buckets), 0.99),
});

function observe(now) {
  const before = last;
  last = now;
  if (before === null || now.started_at_ms !== before.started_at_ms) return;
  const time = (now.time_ms - before.time_ms) / 1000;
  if (time <= 0) return;
  const per = (read) => Math.max(0, (read(now) - read(before)) / time);
  const requests = (document) => Object.values(document.apis).reduce((sum, api) => sum + api.requests, 0);
  const stalls = (document) => document.shards.reduce((sum, shard) => sum + shard.stalls, 0);
  const errors = {};
  for (const [name, value] of Object.entries(now.errors)) {
    const more = value - (before.errors[name] ?? 0);
    if (more > 0) errors[name] = more;
  }
  history.push({
    received: per((it) => it.received_bytes),
    sent: per((it) => it.sent_bytes),
    requests: per(requests),
    cpu: per((it) => it.cpu_seconds ?? 0),
    stalls: stalls(now) - stalls(before),
    ...tails(now, before),
    errors,
  });
  if (history.length > HISTORY_MAX) history.shift();
}

/** The time of the last response of this node, and the reason if the latest request failed or was refused. */
let heardAt = null;
let silence = null;
let refusal = null;

/** Reads this node's figures. For a user who may not see them, the session shows that the node responds. */
async function loadLive() {
  if (session.node === undefined || !session.describes_cluster || refusal) await loadSession();
  try {
    if (session.describes_cluster) return observe(await getJson("live", undefined, 6000));
  } catch (error) {
    if (error.isRefusal) await loadSession();
    if (session.describes_cluster) throw error;
  }
  [last, history.length] = [null, 0];
}

function statusLine() {
  const user = session.user === null ? "" : `, user ${session.user}`;
  if (!last) return [`node ${session.node}${user}`, false];
  const { stale_seconds: stale, nodes, offline_partitions: offline } = last.cluster;
  const isBad = stale !== null || offline > 0 || last.disk_full || nodes.some((it) => it.fenced);
  return [`${isBad ? "incident in the cluster; " : ""}node ${last.node}, version ${last.version}${user}`, isBad];
}

/** Polls this node for as long as the console is open, and reports a status line after each attempt. */
export async function watch(report) {
  for (;;) {
    try {
      await loadLive();
      [heardAt, silence, refusal] = [Date.now(), null, null];
      report(...statusLine());
    } catch (error) {
      [silence, refusal] = error.isRefusal ? [null, error.message] : [error.message, null];
      report(refusal ? "the node refuses your login" : "the node is not responding", true);
    }
    // Failed logins slow down the other clients at this address.
    if (refusal) await sleep(30_000);
    await sleep(last && history.length === 0 && !silence ? 500 : INTERVAL);
    while (document.hidden) await sleep(1000);
  }
}

// --- The cluster ---

const NODES_INTERVAL = 4000;
const NODES_HISTORY_TIME_MAX = 300_000;
const LAGGING_GROUPS_MAX = 5;
/** The rates of all nodes, keyed by figure and node, oldest first. */
const nodesHistory = [];
let lastNodes = [];
/** The latest `data` of each source, the time `at` which it arrived, and the `error` of the latest request. */
const sources = { cluster: {}, nodes: {}, groups: {} };

const COUNTERS = ["received_bytes", "sent_bytes", "requests", "cpu_seconds"];

/** Returns the counters that a node had when it started, so that its first sample already gives a rate. */
const atStart = ({ started_at_ms: time }) =>
  time && { ...Object.fromEntries(COUNTERS.map((key) => [key, 0])), time_ms: time, apis: {} };

async function loadNodes(signal) {
  const nodes = session.describes_cluster ? await getJson("nodes", signal) : [];
  const previous = nodesHistory.at(-1);
  const point = { from: previous?.to ?? 0, to: Date.now() };
  point.isAverage = point.to - point.from > 3 * NODES_INTERVAL;
  for (const now of nodes) {
    const before = previous ? lastNodes.find((it) => it.node === now.node) : atStart(now);
    if (now.error || !before || before.error || now.cpu_seconds < before.cpu_seconds || now.time_ms <= before.time_ms)
      continue;
    for (const key of COUNTERS) {
      point[`${key} ${now.node}`] = Math.max(0, ((now[key] - before[key]) * 1000) / (now.time_ms - before.time_ms));
    }
    for (const [key, p99] of Object.entries(tails(now, before))) point[`${key} ${now.node}`] = p99;
  }
  lastNodes = nodes;
  nodesHistory.push(point);
  while (point.to - nodesHistory[0].to > NODES_HISTORY_TIME_MAX) nodesHistory.shift();
  return nodes;
}

/** Returns the details of the groups with the most records to read, and of those that have lost the most. */
async function loadGroups(signal) {
  const all = await getJson(partial("groups"), signal);
  // A transaction can hold back a running group before its first commit.
  const mayLag = (it) =>
    it.lag > 0 || (it.state === "Stable" && it.protocol_type === "consumer" && it.topics?.length === 0);
  const behind = all.filter(mayLag).sort((one, other) => other.lag - one.lag);
  const harm = (it) => it.lost_records + it.beyond_end_records;
  const harmed = all.filter((it) => harm(it) > 0).sort((one, other) => harm(other) - harm(one));
  const groups = [];
  for (const { group } of new Set([harmed, behind].flatMap((it) => it.slice(0, LAGGING_GROUPS_MAX)))) {
    groups.push(await getJson(partial("group", { name: group }), signal));
  }
  return groups;
}

/** Polls a source while the page is open. A slow source is polled less often, but at least every `pauseMax`. */
async function poll(view, source, load, [pauseMin, pauseMax]) {
  const { signal } = view.stop;
  while (!signal.aborted) {
    const begun = performance.now();
    try {
      Object.assign(source, { data: await load(signal), at: Date.now(), error: null });
    } catch (error) {
      if (signal.aborted) return;
      source.error = error.message;
    }
    const due = Date.now() + Math.min(pauseMax, Math.max(pauseMin, (performance.now() - begun) * 100));
    const state = shape();
    if (String(getSelection()) === "") view.draw();
    while (document.hidden || (Date.now() < due && state === shape())) await sleep(250);
  }
}

/** Summarizes what this node knows about the cluster. When it changes, the other sources are outdated. */
function shape() {
  const it = last?.cluster;
  return JSON.stringify([it?.stale_seconds === null, it?.nodes.map((node) => node.fenced), it?.offline_partitions]);
}

// --- Drawing ---

function tile(name, value, note) {
  return el(
    "div",
    { class: "tile" },
    el("dt", {}, name),
    el("dd", {}, value, note ? el("small", {}, ` ${note}`) : null),
  );
}

/** The time at which this page first showed each incident, for those whose start no node knows. */
let firstSeen = new Map();

function card(incident) {
  const since =
    incident.seconds === undefined
      ? `seen since ${ago(firstSeen.get(incident.id))}`
      : `since ${ago(heardAt - incident.seconds * 1000)}`;
  const step = ([advice, command]) => el("li", {}, command ? [`${advice}: `, el("code", {}, command)] : `${advice}.`);
  return el(
    "section",
    { class: `banner incident ${incident.isWarning ? "warning" : "bad"}` },
    el("h2", {}, incident.title, " ", el("small", {}, since)),
    el("p", {}, incident.risk),
    el("ol", {}, incident.steps.map(step)),
  );
}

function summary() {
  const { cluster, nodes, groups } = sources;
  const current = (source) => (source.error ? undefined : source.data);
  const own = cluster.data?.brokers.find((it) => it.id === session.node);
  const live = session.describes_cluster ? last : heardAt && cluster.data && liveOf(session.node, cluster.data);
  const found = live
    ? incidents({
        live,
        session,
        problems: current(cluster)?.health.problems ?? [],
        nodes: current(nodes) ?? [],
        // The ages of all incidents count from the last response of this node.
        groups: (current(groups) ?? []).map((it) => ({
          ...it,
          lag_seconds: it.lag_seconds && it.lag_seconds + (heardAt - groups.at) / 1000,
        })),
        broker: own && hostAndPort(own),
      })
    : [];
  if (silence) {
    found.unshift({
      id: "silence",
      title: "This node is not responding",
      seconds: heardAt ? 0 : undefined,
      risk: `Everything below is old, and the state of the cluster is unknown (${silence}).`,
      steps: [
        ["Open the console of another node, or ask one", "riverrun cluster health -b HOST:PORT"],
        ["Read this node's log to see whether it has stopped", service(last?.service_manager).log],
      ],
    });
  }
  if (refusal) {
    found.unshift({
      id: "refusal",
      title: "This node refuses your login",
      risk: `Everything below is old (${refusal}).`,
      steps: [["Reload the page, and log in again"]],
    });
  }
  const isBroker = last?.cluster.nodes.find((it) => it.id === last.node)?.broker ?? true;
  if (found.length === 0 && isBroker && (cluster.error || cluster.data?.health.healthy === false)) {
    found.push({
      id: "check",
      isWarning: true,
      title: "The health check reports a problem",
      risk: cluster.error ?? cluster.data.health.problems[0].message,
      steps: [["Run it again", "riverrun cluster health"]],
    });
  }
  firstSeen = new Map(found.map(({ id }) => [id, firstSeen.get(id) ?? Date.now()]));
  document.title = found.length > 0 ? `(${found.length}) riverrun` : "riverrun";
  if (found.length > 0) return el("div", { role: "alert", "aria-live": "off" }, found.map(card));
  if (!isBroker) return el("div", { class: "banner" }, "This controller has a quorum. Brokers show the rest.");
  // Only the nodes' metrics show rejected requests.
  if (!live || !cluster.data || !(nodes.data || nodes.error)) return el("div", { class: "banner" }, "Loading…");
  // The check cannot tell whether ACLs have hidden a topic from it.
  const verdict = session.restricted ? "✓ No problem in what you may see" : "✓ All is well";
  const words = ["broker", "topic", "partition"].map((word) => {
    const number = cluster.data.health[`${word}s`];
    return `${count(number)} ${word}${number === 1 ? "" : "s"}`;
  });
  return el("div", { class: "banner" }, el("strong", { class: "good" }, verdict), words.join(", "));
}

/** Says which parts of the page are old. */
function staleness() {
  const stale = last?.cluster.stale_seconds ?? null;
  const old = [];
  if (stale !== null) old.push(`The states of nodes and partitions are from ${ago(heardAt - stale * 1000)}.`);
  if (sources.nodes.error && sources.nodes.at) old.push(`The charts are from ${ago(sources.nodes.at)}.`);
  if (sources.groups.error) old.push("The lag of consumer groups is unknown.");
  return old.length > 0 ? el("p", { class: "warn" }, `Old data: ${old.join(" ")}`) : null;
}

const COLORS = ["one", "two", "three", "four", "five", "six"];

function charts() {
  const nodes = sources.nodes.data ?? [];
  const lines = (figure) =>
    nodes.map(({ node, error, down }, index) => ({
      key: `${figure} ${node}`,
      name: `node ${node}:`,
      color: COLORS[index % COLORS.length],
      note: error && (down ? "no response" : "no metrics"),
    }));
  const traffic = { format: (value) => `${bytes(value)}/s`, base: 1024 };
  const percent = (value) =>
    value === undefined ? UNKNOWN : `${Number((value * 100).toFixed(value < 0.1 ? 2 : 0))} %`;
  const caveats = nodes.map((it) => !it.down && caveat(it)).filter(Boolean);
  return [
    el("h2", {}, "All nodes"),
    el(
      "div",
      { class: silence || refusal || sources.nodes.error ? "charts old" : "charts" },
      chart("Written", traffic, nodesHistory, lines("received_bytes")),
      chart("Read", traffic, nodesHistory, lines("sent_bytes")),
      chart("Produce requests, p99", { format: latency }, nodesHistory, lines("produce")),
      chart("Journal syncs, p99", { format: latency }, nodesHistory, lines("syncs")),
      chart("Requests", { format: (value) => `${rate(value)}/s` }, nodesHistory, lines("requests")),
      chart("CPU", { format: percent }, nodesHistory, lines("cpu_seconds")),
    ),
    el(
      "p",
      { class: "quiet" },
      "A dashed line is one value for the whole time since the node started, or since this page was last open.",
    ),
    caveats.map((it) => el("p", { class: "quiet" }, it)),
  ];
}

function drawOverview() {
  const partitions = (sources.groups.data ?? []).flatMap((it) => it.partitions);
  const unchecked = Object.values(sources.cluster.data?.health.missing ?? {}).sort();
  return [
    el("h1", {}, "Overview"),
    summary(),
    staleness(),
    ifRestricted("Only the topics and groups on which you have the permission Describe are named and checked for lag."),
    unchecked.length > 0 ? needs("every kind of fault", ...unchecked) : null,
    missing(partitions, { age: "how long groups have lagged" }),
    session.describes_cluster
      ? figures()
      : needs("the quorum, the disks, this node's figures and the charts", "Describe on the cluster"),
  ];
}

const REJECTED_ROWS_MAX = 20;

function rejectedRequests() {
  const rows = rejections(sources.nodes.data ?? []).slice(0, REJECTED_ROWS_MAX);
  if (rows.length === 0) return null;
  const columns = [
    { name: "Topic", kind: "name", value: (it) => (it.topic ? topicLink(it.topic) : null) },
    { name: "API", value: (it) => it.api },
    { name: "Error", kind: "mono", value: (it) => it.error },
    { name: "Requests", kind: "number", value: (it) => count(it.count) },
    { name: "Last", kind: "number", value: (it) => `${seconds(Math.max(1, Math.round(it.age_seconds)))} ago` },
  ];
  return [
    el("h2", {}, "Rejected requests, since the nodes started"),
    table(columns, rows, { name: "Rejected requests" }),
  ];
}

function figures() {
  const now = history.at(-1);
  const recent = (key) => history.reduce((sum, it) => sum + it[key], 0);
  const errors = {};
  for (const it of history) {
    for (const [name, more] of Object.entries(it.errors)) errors[name] = (errors[name] ?? 0) + more;
  }
  const connections = last?.shards.reduce((sum, shard) => sum + shard.connections, 0);
  const disk = last?.disks.reduce((least, it) => (least && least.free_bytes < it.free_bytes ? least : it), null);
  const cores = last?.shards.length;
  const backend = sources.nodes.data?.find((it) => it.node === last?.node)?.io_backend;
  // A tile repeats the figure of its chart, because one of another interval would contradict it.
  const point = nodesHistory.at(-1);
  const isCharted = point && Date.now() - point.to < 3 * NODES_INTERVAL && `produce ${last?.node}` in point;
  const p99 = (key) => latency(isCharted ? point[`${key} ${last.node}`] : now?.[key]);
  return [
    el("h2", {}, last ? `Node ${last.node}${silence ? `, as of ${ago(heardAt)}` : ""}` : "This node"),
    el(
      "dl",
      { class: silence || refusal ? "tiles old" : "tiles" },
      tile("Written", `${bytes(now?.received)}/s`),
      tile("Read", `${bytes(now?.sent)}/s`),
      tile("Requests", `${rate(now?.requests)}/s`),
      tile("Produce, p99", p99("produce")),
      tile("Sync, p99", p99("syncs")),
      tile("Stalls", count(recent("stalls")), "in 5 min"),
      tile("Connections", count(connections)),
      tile(
        "CPU",
        now ? `${Math.round(now.cpu * 100)} %` : UNKNOWN,
        cores ? `of ${cores === 1 ? "1 core" : `${cores} cores`}` : null,
      ),
      tile("Memory", bytes(last?.memory_bytes)),
      tile("Free disk", bytes(disk?.free_bytes), disk ? `of ${bytes(disk.size_bytes)}` : null),
      backend ? tile("I/O backend", backend) : null,
    ),
    rejectedRequests(),
    charts(),
    Object.keys(errors).length > 0
      ? [
          el("h2", {}, "Errors in responses, last 5 minutes"),
          table(
            [
              { name: "Error", kind: "mono", value: ([name]) => name },
              { name: "Responses", kind: "number", value: ([, number]) => count(number) },
            ],
            Object.entries(errors).sort((one, other) => other[1] - one[1]),
            { name: "Errors" },
          ),
        ]
      : null,
  ];
}

export const overview = {
  live: true,
  draw: drawOverview,
  open(view) {
    // What was true when the page was last open may not be now.
    for (const source of Object.values(sources)) Object.assign(source, { data: undefined, error: null });
    poll(view, sources.cluster, (signal) => getJson(partial("cluster"), signal), [5000, 10_000]);
    poll(view, sources.nodes, loadNodes, [NODES_INTERVAL, NODES_INTERVAL]);
    poll(view, sources.groups, loadGroups, [10_000, 20_000]);
  },
};
