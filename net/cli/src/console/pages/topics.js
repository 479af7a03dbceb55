// The list of topics, and the page of one topic.

import {
  UNKNOWN,
  ago,
  bytes,
  count,
  el,
  faultColumn,
  getJson,
  groupLink,
  lagNote,
  partial,
  plural,
  rate,
  searchable,
  seconds,
  section,
  sleep,
  table,
  topicLink,
} from "/common.js";
import { ifRestricted, missing, needs, session } from "/permissions.js";
import { records } from "/records.js";

/** A section with more rows starts closed, so that the records stay near the top. */
const OPEN_ROWS_MAX = 4;

export const topics = {
  path: () => partial("topics"),
  prepare(data, view, time) {
    // Compute records per second from the change in end offsets since the previous refresh.
    const ends = new Map(data.map((topic) => [topic.name, topic.next_offsets]));
    if (view.ends) {
      const passed = (time - view.time) / 1000;
      for (const topic of data) {
        const before = view.ends.get(topic.name);
        if (before !== undefined) topic.rate = Math.max(0, (topic.next_offsets - before) / passed);
      }
    }
    view.ends = ends;
    view.time = time;
    return data;
  },
  draw(view) {
    const state = (topic) => {
      if (topic.without_leader > 0) return el("span", { class: "bad" }, `${topic.without_leader} offline`);
      if (topic.under_replicated > 0)
        return el("span", { class: "warn" }, `${topic.under_replicated} under-replicated`);
      return topic.mirror ? mirrorState(topic) : el("span", { class: "good" }, "ok");
    };
    const columns = [
      { name: "Topic", kind: "name", value: (it) => topicLink(it.name) },
      { name: "State", value: state },
      { name: "Partitions", kind: "number wide", value: (it) => count(it.partitions) },
      { name: "Replicas", kind: "number wide", value: (it) => count(it.replication) },
      { name: "Records", kind: "number wide", value: (it) => count(it.records) },
      { name: "Records/s", kind: "number", value: (it) => (it.rate === undefined ? UNKNOWN : rate(it.rate)) },
      { name: "Local size", kind: "number", value: (it) => bytes(it.size_bytes) },
    ];
    if (view.data.some((it) => it.tiered)) {
      const total = (it) => (it.total_bytes === null ? "tiered" : bytes(it.total_bytes));
      columns.push({ name: "With its tier", kind: "number", value: (it) => (it.tiered ? total(it) : "") });
    }
    const rows = [...view.data].sort((one, other) => one.internal - other.internal);
    return [
      el("h1", {}, "Topics"),
      ifRestricted("Only the topics on which you have the permission Describe are listed."),
      missing(rows, { sizes: "sizes" }),
      searchable(view, "topics", columns, rows, (it) => it.name, session.restricted),
    ];
  },
};

export const topic = {
  path: (view) => partial("topic", { name: view.name }),
  draw(view) {
    const isTiered = view.data.tiered;
    const columns = [
      { name: "Partition", kind: "number", value: (it) => count(it.partition) },
      {
        name: "Leader",
        kind: "number",
        value: (it) => (it.leader === null ? el("span", { class: "bad" }, "none") : String(it.leader)),
      },
      {
        name: "Leader's shard",
        kind: "number wide",
        value: (it) => (it.shard === null ? null : el("a", { href: "#/shards" }, String(it.shard))),
      },
      {
        name: "In sync",
        value: (it) =>
          el("span", { class: it.in_sync.length < it.replicas.length ? "warn" : "" }, `${it.in_sync.join(", ")}`),
      },
      { name: "Replicas", kind: "wide", value: (it) => it.replicas.join(", ") },
      { name: "First offset", kind: "number wide", value: (it) => count(it.first_offset) },
      { name: "Next offset", kind: "number", value: (it) => count(it.next_offset) },
      ...(isTiered
        ? [
            { name: "First local", kind: "number wide", value: (it) => count(it.first_local_offset) },
            { name: "Next to tier", kind: "number wide", value: (it) => count(it.next_tiered_offset) },
          ]
        : []),
      { name: isTiered ? "Local size" : "Size", kind: "number", value: (it) => bytes(it.size_bytes) },
    ];
    return [
      el("h1", {}, view.name),
      mirror(view),
      missing([view.data], {
        configs: "its settings and shards",
        sizes: "sizes",
        copier: "whether its copier keeps up",
      }),
      size(view.data),
      view.data.uploads
        ? el(
            "p",
            { class: view.data.uploads.overdue ? "warn" : "quiet" },
            view.data.uploads.overdue ? "Uploads are overdue. " : "",
            "Longest wait for an upload: ",
            view.data.uploads.wait_seconds === 0 ? "0 s" : seconds(view.data.uploads.wait_seconds),
          )
        : null,
      settings(view),
      groups(view),
      section(view, partitionsHeading(view.data), () => table(columns, view.data.partitions, { name: "Partitions" })),
      view.data.missing?.records
        ? [el("h2", {}, "Records"), needs("the records", view.data.missing.records)]
        : records(view),
    ];
  },
};

function mirrorState({ mirror_stale: isStale, mirror_lag_seconds: lag }) {
  if (isStale) return el("span", { class: "warn" }, lag ? `mirror, ${seconds(lag)} behind` : "mirror, behind");
  return el("span", { class: isStale === false ? "good" : "quiet" }, "read-only mirror");
}

function mirror({ data, updated }) {
  if (!data.mirror_of) return null;
  const { mirror_stale: isStale, mirror_lag_seconds: lag = null } = data;
  return el(
    "div",
    { class: isStale ? "banner warning" : "banner" },
    el("b", {}, "Mirror"),
    ` of a topic in cluster ${data.mirror_of.cluster_id}. It is read-only until it is promoted.`,
    el(
      "strong",
      {},
      isStale ? "Its copier has stopped or lags. " : null,
      lag === null
        ? "It is not known when it was last up to date."
        : `It was last up to date at ${ago(updated - lag * 1000)}.`,
    ),
    "To count the records that it lacks, run ",
    el("code", {}, "riverrun mirror status --source HOST:PORT"),
    ".",
  );
}

function size({ tiered, size_bytes: local, tiered_bytes: remote, total_bytes: total }) {
  if (!tiered) return local === null ? null : el("p", {}, `Local size: ${bytes(local)}`);
  return el(
    "p",
    {},
    `Size with its tier: ${bytes(total)} (${bytes(local)} local, ${bytes(remote)} in the object store)`,
  );
}

/** Polls the groups apart from the topic, because that reads the offsets of every group. */
async function watchGroups(view) {
  const { signal } = view.stop;
  while (!signal.aborted) {
    const begun = performance.now();
    const isFirst = !view.groups.rows;
    try {
      const all = await getJson(partial("groups"), signal);
      view.groups = {
        rows: all.filter((it) => Object.hasOwn(it.lag_by_topic ?? {}, view.name)),
        unchecked: all.filter((it) => it.lag_by_topic === null && !it.missing).length,
      };
    } catch (error) {
      view.groups = { error: error.message };
    }
    if (isFirst) view.draw();
    await sleep(Math.min(60_000, Math.max(5000, (performance.now() - begun) * 150)));
    while (document.hidden) await sleep(1000);
  }
}

function groups(view) {
  if (!view.groups) {
    view.groups = {};
    watchGroups(view);
  }
  const { rows, unchecked, error } = view.groups;
  if (!rows) return el("p", { class: "quiet" }, error ? `Its groups are unknown: ${error}` : "Loading its groups…");
  const lag = (it) => it.lag_by_topic[view.name];
  const columns = [
    { name: "Group", kind: "name", value: (it) => groupLink(it.group) },
    { name: "State", value: (it) => it.state },
    { name: "Type", kind: "wide", value: (it) => it.type || null },
    { name: "Records to read", kind: "number", value: (it) => count(lag(it)) },
    ...faultColumn("Lost", rows, (it) =>
      Object.hasOwn(it.lost_by_topic, view.name) ? it.lost_by_topic[view.name] : 0,
    ),
  ];
  const heading = {
    id: "groups",
    title: `Read by ${plural(rows.length, "group")}`,
    isOpen: rows.length <= OPEN_ROWS_MAX,
  };
  return section(view, heading, () => [
    ifRestricted("Only the groups on which you have the permission Describe are listed."),
    unchecked > 0
      ? el("p", { class: "quiet" }, `The topics of ${plural(unchecked, "other group")} are unknown.`)
      : null,
    rows.length > 0
      ? table(
          columns,
          rows.toSorted((one, other) => lag(other) - lag(one)),
          { name: "Groups" },
        )
      : null,
    rows.length > 0 ? lagNote() : null,
  ]);
}

function partitionsHeading({ partitions }) {
  const flag = (kind, what, has) => {
    const number = partitions.filter(has).length;
    return number > 0 ? el("span", { class: kind }, `, ${count(number)} ${what}`) : null;
  };
  const title = [
    plural(partitions.length, "partition"),
    flag("bad", "offline", (it) => it.leader === null),
    flag("warn", "under-replicated", (it) => it.in_sync.length < it.replicas.length),
  ];
  return { id: "partitions", title, isOpen: partitions.length <= OPEN_ROWS_MAX };
}

/** These are shown even with their defaults, because they decide how long records stay. */
const MAIN_CONFIGS = ["cleanup.policy", "retention.ms", "retention.bytes"];

function settings(view) {
  if (view.data.missing?.configs) return null;
  const rows = Object.entries(view.data.configs).map(([key, it]) => ({ key, ...it }));
  const value = ({ key, value }) => {
    const number = Number(value);
    if (!Number.isSafeInteger(number) || number < 1024) return value;
    if (key.endsWith(".ms")) return `${value} (${seconds(number / 1000)})`;
    return key.endsWith(".bytes") ? `${value} (${bytes(number)})` : value;
  };
  const main = rows.filter((it) => it.own || MAIN_CONFIGS.includes(it.key));
  const text = main.map((it) => `${it.key}=${value(it) ?? UNKNOWN}`).join(", ");
  const columns = [
    { name: "Key", kind: "mono name", value: (it) => it.key },
    { name: "Value", kind: "mono name", value },
    { name: "Source", value: (it) => (it.own ? "this topic" : "default") },
  ];
  const title = ["Settings ", el("small", { class: "mono quiet" }, text)];
  return section(view, { id: "settings", title, isOpen: false }, () => table(columns, rows, { name: "Settings" }));
}
