// The pages that show the latency of each API and the load of each shard.

import { count, el, rate, searchable } from "/common.js";
import { caveat, latency, percentile, since, total } from "/percentiles.js";

const WINDOW = 60_000;

/** What a request waits for in each phase. */
const PHASES = {
  memory: "room in request.memory.max.bytes",
  shard: "its own processing, other tasks or another shard",
  disk: "a sync, room in the journal or a read",
  followers: "the in-sync replicas",
  socket: "the client or the network",
  delay: "what the client has asked to wait for, such as new records",
  other: "a coordinator or the controller",
};

/** Keeps the samples of the last minute, oldest first, and always the one before the newest. */
function prepare(nodes, view, time) {
  const kept = (view.data ?? []).filter((it, index, all) => time - it.time <= WINDOW || index === all.length - 1);
  return [...kept, { time, nodes }];
}

/** Pairs each node's newest sample with its oldest from the same run, or else with the start of that run. */
function intervals(view) {
  const earlier = view.period === "all" ? [] : view.data.slice(0, -1).flatMap((it) => it.nodes);
  const responding = view.data.at(-1).nodes.filter((it) => !it.error);
  return responding.map((now) => {
    const before = earlier.find((it) => it.node === now.node && it.started_at_ms === now.started_at_ms);
    return { now, before, seconds: (now.time_ms - (before?.time_ms ?? now.started_at_ms)) / 1000 };
  });
}

function drawTable(view, name, columns, rows, text) {
  const onchange = (event) => {
    view.period = event.target.value;
    view.draw();
  };
  const span = Math.round((view.data.at(-1).time - view.data[0].time) / 1000);
  const period = el(
    "select",
    { id: "period", onchange },
    el(
      "option",
      { value: "recent" },
      view.data.length > 1 ? `the last ${span} s` : "since the start, until the next sample",
    ),
    el("option", { value: "all", selected: view.period === "all" }, "since each node started"),
  );
  const [tools, ...rest] = searchable(view, name, columns, rows, text);
  tools.append(el("label", {}, "Period", period));
  const hasPercentiles = columns.some((it) => it.name === "p99");
  const nodes = view.data.at(-1).nodes.filter((it) => hasPercentiles || it.error);
  const caveats = nodes.map(caveat).filter(Boolean);
  return [tools, caveats.map((it) => el("p", { class: "warn" }, it)), rest];
}

function apiRows({ now, before, seconds }) {
  return Object.entries(now.apis).map(([api, { buckets, phases }]) => {
    const earlier = before?.apis[api];
    const added = since(buckets, earlier?.buckets);
    const tails = Object.entries(phases).map(([name, it]) => [
      name,
      percentile(since(it, earlier?.phases[name]), 0.99),
    ]);
    const longest = tails.filter(([, p99]) => p99 > 0).sort((one, other) => other[1] - one[1]);
    return {
      api,
      node: now.node,
      added,
      rate: total(added) / seconds,
      dominant: longest[0]?.[0],
      tails: new Map(longest),
    };
  });
}

export const apis = {
  title: "Latency",
  path: () => "nodes",
  prepare,
  draw(view) {
    const rows = intervals(view)
      .flatMap(apiRows)
      .filter((it) => it.added.length > 0);
    rows.sort((one, other) => other.rate - one.rate);
    const phases = Object.keys(PHASES).filter((name) => rows.some((it) => it.tails.has(name)));
    const columns = [
      { name: "API", value: (it) => it.api },
      { name: "Node", kind: "number", value: (it) => String(it.node) },
      { name: "Requests/s", kind: "number wide", value: (it) => rate(it.rate) },
      { name: "p50", kind: "number wide", value: (it) => latency(percentile(it.added, 0.5)) },
      { name: "p99", kind: "number", value: (it) => latency(percentile(it.added, 0.99)) },
      { name: "Dominant phase", value: (it) => it.dominant },
      ...phases.map((name) => ({
        name,
        kind: "number",
        value: (it) => el(name === it.dominant ? "b" : "span", {}, latency(it.tails.get(name))),
      })),
    ];
    return [
      el("h1", {}, "Latency"),
      drawTable(view, "APIs", columns, rows, (it) => `${it.api} node ${it.node}`),
      el(
        "p",
        { class: "quiet" },
        "Each phase shows its own p99, so they do not add up. In a phase, a request waits for:",
      ),
      el(
        "ul",
        { class: "quiet" },
        Object.entries(PHASES).map(([name, what]) => el("li", {}, el("b", {}, name), `: ${what}`)),
      ),
    ];
  },
};

export const shards = {
  title: "Shards",
  path: () => "nodes",
  prepare,
  draw(view) {
    const rows = intervals(view).flatMap(({ now, before, seconds }) =>
      now.shards.map((it) => {
        const earlier = before?.shards.find(({ shard }) => shard === it.shard)?.busy_seconds ?? 0;
        return { ...it, node: now.node, busy: Math.min(1, (it.busy_seconds - earlier) / seconds) };
      }),
    );
    const percent = (it) => Math.round(it.busy * 100);
    rows.sort((one, other) => percent(other) - percent(one));
    const meter = (it) =>
      el("meter", { class: "wide", low: 0.7, high: 0.9, optimum: 0, value: it.busy, "aria-hidden": "true" });
    const columns = [
      { name: "Node", kind: "number", value: (it) => String(it.node) },
      { name: "Shard", kind: "number", value: (it) => String(it.shard) },
      { name: "Busy", kind: "number", value: (it) => [`${percent(it)} % `, meter(it)] },
      { name: "Leaders", kind: "number", value: (it) => count(it.leaders) },
      { name: "Replicas", kind: "number wide", value: (it) => count(it.replicas) },
      { name: "Connections", kind: "number wide", value: (it) => count(it.connections) },
    ];
    return [
      el("h1", {}, "Shards"),
      el(
        "p",
        { class: "quiet" },
        "A shard is one thread, and each replica belongs to one. The page of a topic names the shards of its leaders.",
      ),
      drawTable(view, "shards", columns, rows, (it) => `node ${it.node} shard ${it.shard}`),
    ];
  },
};
