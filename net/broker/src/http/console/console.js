// The web console. User-supplied strings are only ever inserted as text nodes, which prevents script injection.

const content = document.getElementById("content");
const status = document.getElementById("status");

// --- DOM and formatting helpers ---

/** Creates an element. String children become text nodes. */
function el(name, attributes = {}, ...children) {
  const element = document.createElement(name);
  for (const [key, value] of Object.entries(attributes)) {
    if (key.startsWith("on")) element.addEventListener(key.slice(2), value);
    else if (value !== undefined && value !== false) element.setAttribute(key, value === true ? "" : value);
  }
  element.append(...children.flat().filter((child) => child !== undefined && child !== null));
  return element;
}

function svg(name, attributes, ...children) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", name);
  for (const [key, value] of Object.entries(attributes)) element.setAttribute(key, value);
  element.append(...children);
  return element;
}

const UNKNOWN = "–";
const count = (value) => (value === null || value === undefined ? UNKNOWN : Math.round(value).toLocaleString("en"));

function scaled(value, base, units, digits = 3) {
  if (value === null || value === undefined || Number.isNaN(value)) return UNKNOWN;
  let unit = 0;
  while (value >= base && unit < units.length - 1) {
    value /= base;
    unit += 1;
  }
  const shown = value === 0 ? "0" : Number(value.toPrecision(digits)).toString();
  return `${shown} ${units[unit]}`.trim();
}

const bytes = (value) => scaled(value, 1024, ["B", "KiB", "MiB", "GiB", "TiB"]);
const rate = (value) => scaled(value, 1000, ["", "k", "M"]);
const seconds = (value) => {
  if (value === null || value === undefined) return UNKNOWN;
  if (value < 1) return scaled(value * 1e6, 1000, ["µs", "ms"], 2);
  if (value < 120) return `${Number(value.toPrecision(3))} s`;
  if (value < 7200) return `${Math.round(value / 60)} min`;
  if (value < 172800) return `${Math.round(value / 3600)} h`;
  return `${Math.round(value / 86400)} days`;
};

// --- API requests ---

async function getJson(path, signal) {
  const response = await fetch(`/api/${path}`, { signal });
  const text = await response.text();
  if (response.ok) return JSON.parse(text);
  let reason = text.trim();
  try {
    reason = JSON.parse(text).error;
  } catch {
    // The body is not JSON, so use it as the error message.
  }
  throw new Error(reason || `the node responded with status ${response.status}`);
}

const query = (values) => new URLSearchParams(Object.entries(values).filter(([, value]) => value !== "")).toString();

// --- Live metrics ---

const HISTORY_MAX = 150;
const INTERVAL = 2000;
/** Rates and percentiles for the last five minutes, oldest first. */
const history = [];
let last = null;

/** Estimates a latency quantile, in seconds, from the difference between two snapshots of a histogram. */
function percentile(now, before, part) {
  const counts = now.map((value, index) => value - (before?.[index] ?? 0));
  const total = counts.reduce((sum, value) => sum + value, 0);
  if (total === 0) return null;
  let left = part * total;
  for (const [index, value] of counts.entries()) {
    if (value > 0 && left <= value) {
      // The upper bounds of the buckets are 1 µs, 2 µs, 4 µs and so on.
      const end = 2 ** index / 1e6;
      return end / 2 + (end / 2) * (left / value);
    }
    left -= value;
  }
  return null;
}

function observe(now) {
  const before = last;
  last = now;
  if (before === null || now.started_at_ms !== before.started_at_ms) return;
  const time = (now.time_ms - before.time_ms) / 1000;
  if (time <= 0) return;
  const per = (read) => Math.max(0, (read(now) - read(before)) / time);
  const requests = (document) => Object.values(document.apis).reduce((sum, api) => sum + api.requests, 0);
  const stalls = (document) => document.shards.reduce((sum, shard) => sum + shard.stalls, 0);
  const latency = (api, part) =>
    now.apis[api] ? percentile(now.apis[api].latencies, before.apis[api]?.latencies, part) : null;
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
    produce50: latency("Produce", 0.5),
    produce99: latency("Produce", 0.99),
    sync50: percentile(now.syncs, before.syncs, 0.5),
    sync99: percentile(now.syncs, before.syncs, 0.99),
    errors,
  });
  if (history.length > HISTORY_MAX) history.shift();
}

// --- Pages ---

function table(columns, rows, options = {}) {
  const head = columns.map((column) => el("th", { class: column.kind, scope: "col" }, column.name));
  const cells = (row) =>
    columns.map((column) => {
      const value = column.value(row);
      return el("td", { class: column.kind }, value ?? UNKNOWN);
    });
  return el(
    "div",
    { class: "scroll", tabindex: "0", role: "region", "aria-label": options.name },
    el(
      "table",
      {},
      el("thead", {}, el("tr", {}, head)),
      el(
        "tbody",
        {},
        rows.map((row) => el("tr", {}, cells(row))),
      ),
    ),
  );
}

const ROWS_MAX = 200;

/** Renders a table with a search box. The search text survives redraws. */
function searchable(view, name, columns, rows, text) {
  const wanted = (view.search ?? "").toLowerCase();
  const found = rows.filter((row) => text(row).toLowerCase().includes(wanted));
  const shown = view.all ? found : found.slice(0, ROWS_MAX);
  const search = el("input", {
    type: "search",
    id: "search",
    placeholder: "press /",
    autocomplete: "off",
    value: view.search ?? "",
    oninput: (event) => {
      view.search = event.target.value;
      view.draw();
    },
  });
  const more = found.length - shown.length;
  return [
    el("div", { class: "tools" }, el("label", {}, `Find among ${count(rows.length)} ${name}`, search)),
    found.length === 0
      ? el("p", { class: "quiet" }, rows.length === 0 ? `There are no ${name}.` : `No ${name} match.`)
      : table(columns, shown, { name }),
    more > 0
      ? el(
          "p",
          {},
          el(
            "button",
            {
              class: "plain",
              onclick: () => {
                view.all = true;
                view.draw();
              },
            },
            `Show ${count(more)} more`,
          ),
        )
      : null,
  ];
}

function tile(name, value, note) {
  return el(
    "div",
    { class: "tile" },
    el("dt", {}, name),
    el("dd", {}, value, note ? el("small", {}, ` ${note}`) : null),
  );
}

/** Draws a chart of the recent history, with up to two lines. */
function chart(title, format, lines) {
  // The time axis starts short and grows with the history.
  const points = Math.max(history.length, 30);
  const all = lines.flatMap((line) => history.map((it) => it[line.key])).filter((value) => value !== null);
  const top = Math.max(...all, 0) * 1.08 || 1;
  const path = (key) => {
    let data = "";
    let pen = "M";
    history.forEach((it, index) => {
      if (it[key] === null) {
        pen = "M";
        return;
      }
      const x = ((points - history.length + index) / (points - 1)) * 100;
      data += `${pen}${x.toFixed(2)} ${(40 - (it[key] / top) * 40).toFixed(2)}`;
      pen = "L";
    });
    // Draw an isolated point as a short line, or it would be invisible.
    return data.replace(/M([\d.]+) ([\d.]+)(?=M|$)/g, "M$1 $2h0.4");
  };
  const now = history.at(-1);
  return el(
    "section",
    { class: "chart" },
    el("h2", {}, title),
    el(
      "div",
      { class: "legend" },
      lines.map((line) => el("span", {}, el("i", { class: line.color }), `${line.name} ${format(now?.[line.key])}`)),
    ),
    svg(
      "svg",
      {
        viewBox: "0 0 100 40",
        preserveAspectRatio: "none",
        role: "img",
        "aria-label": `${title} over the last minutes`,
      },
      svg("line", { x1: 0, x2: 100, y1: 0, y2: 0 }),
      svg("line", { x1: 0, x2: 100, y1: 20, y2: 20 }),
      svg("line", { x1: 0, x2: 100, y1: 40, y2: 40 }),
      ...lines.map((line) => svg("path", { class: line.color, d: path(line.key) })),
    ),
    el(
      "div",
      { class: "scale" },
      el("span", {}, `${seconds((points * INTERVAL) / 1000)} ago`),
      el("span", {}, `top ${format(top)}`),
      el("span", {}, "now"),
    ),
  );
}

function problems(cluster) {
  if (cluster === null) return el("div", { class: "banner" }, "Loading…");
  const found = cluster.health.problems;
  const faults = last?.faults ?? [];
  if (found.length + faults.length === 0) {
    const { brokers, topics, partitions } = cluster.health;
    const words = [
      [brokers, "broker"],
      [topics, "topic"],
      [partitions, "partition"],
    ].map(([number, word]) => `${count(number)} ${word}${number === 1 ? "" : "s"}`);
    return el("div", { class: "banner" }, el("strong", { class: "good" }, "✓ All is well"), words.join(", "));
  }
  const items = [...new Set([...found.map((it) => it.message), ...faults])];
  return el(
    "div",
    { class: "banner bad", role: "alert" },
    el("strong", {}, items.length === 1 ? "1 problem" : `${count(items.length)} problems`),
    el(
      "ul",
      {},
      items.slice(0, 50).map((item) => el("li", {}, item)),
    ),
  );
}

const pages = {
  overview: {
    live: true,
    path: () => "cluster",
    draw(view) {
      const now = history.at(-1);
      const recent = (key) => history.reduce((sum, it) => sum + it[key], 0);
      const errors = {};
      for (const it of history) {
        for (const [name, more] of Object.entries(it.errors)) errors[name] = (errors[name] ?? 0) + more;
      }
      const connections = last?.shards.reduce((sum, shard) => sum + shard.connections, 0);
      const disk = last?.disks.reduce((least, it) => (least && least.free_bytes < it.free_bytes ? least : it), null);
      const cores = last?.shards.length;
      return [
        el("h1", {}, last ? `Node ${last.node}` : "Overview"),
        problems(view.data),
        el(
          "dl",
          { class: "tiles" },
          tile("Written", `${bytes(now?.received)}/s`),
          tile("Read", `${bytes(now?.sent)}/s`),
          tile("Requests", `${rate(now?.requests)}/s`),
          tile("Produce, p99", seconds(now?.produce99)),
          tile("Sync, p99", seconds(now?.sync99)),
          tile("Stalls", count(recent("stalls")), "in 5 min"),
          tile("Connections", count(connections)),
          tile(
            "CPU",
            now ? `${Math.round(now.cpu * 100)} %` : UNKNOWN,
            cores ? `of ${cores === 1 ? "1 core" : `${cores} cores`}` : null,
          ),
          tile("Memory", bytes(last?.memory_bytes)),
          tile("Free disk", bytes(disk?.free_bytes), disk ? `of ${bytes(disk.size_bytes)}` : null),
        ),
        el(
          "div",
          { class: "charts" },
          chart("Traffic", (value) => `${bytes(value)}/s`, [
            { key: "received", name: "written", color: "one" },
            { key: "sent", name: "read", color: "two" },
          ]),
          chart("Produce requests", seconds, [
            { key: "produce50", name: "p50", color: "one" },
            { key: "produce99", name: "p99", color: "two" },
          ]),
          chart("Journal syncs", seconds, [
            { key: "sync50", name: "p50", color: "one" },
            { key: "sync99", name: "p99", color: "two" },
          ]),
          chart("Requests", (value) => `${rate(value)}/s`, [{ key: "requests", name: "all", color: "one" }]),
        ),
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
    },
  },

  topics: {
    path: () => "topics",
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
        return el("span", { class: "good" }, "ok");
      };
      const columns = [
        {
          name: "Topic",
          kind: "name",
          value: (it) => el("a", { href: `#/topic/${encodeURIComponent(it.name)}` }, it.name),
        },
        { name: "State", value: state },
        { name: "Partitions", kind: "number wide", value: (it) => count(it.partitions) },
        { name: "Replicas", kind: "number wide", value: (it) => count(it.replication) },
        { name: "Records", kind: "number wide", value: (it) => count(it.records) },
        { name: "Records/s", kind: "number", value: (it) => (it.rate === undefined ? UNKNOWN : rate(it.rate)) },
        { name: "Size", kind: "number", value: (it) => bytes(it.size_bytes) },
      ];
      const rows = [...view.data].sort((one, other) => one.internal - other.internal);
      return [el("h1", {}, "Topics"), searchable(view, "topics", columns, rows, (it) => it.name)];
    },
  },

  topic: {
    path: (view) => `topic?${query({ name: view.name })}`,
    draw(view) {
      const own = Object.entries(view.data.configs).filter(([, config]) => config.own);
      const columns = [
        { name: "Partition", kind: "number", value: (it) => count(it.partition) },
        {
          name: "Leader",
          kind: "number",
          value: (it) => (it.leader === null ? el("span", { class: "bad" }, "none") : String(it.leader)),
        },
        {
          name: "In sync",
          value: (it) =>
            el("span", { class: it.in_sync.length < it.replicas.length ? "warn" : "" }, `${it.in_sync.join(", ")}`),
        },
        { name: "Replicas", kind: "wide", value: (it) => it.replicas.join(", ") },
        { name: "First offset", kind: "number wide", value: (it) => count(it.first_offset) },
        { name: "Next offset", kind: "number", value: (it) => count(it.next_offset) },
        { name: "Size", kind: "number", value: (it) => bytes(it.size_bytes) },
      ];
      return [
        el("h1", {}, view.name),
        el(
          "p",
          { class: "quiet" },
          own.length === 0
            ? "All settings have their defaults."
            : [
                "Set for this topic: ",
                el("span", { class: "mono" }, own.map(([key, it]) => `${key}=${it.value}`).join("  ")),
              ],
        ),
        table(columns, view.data.partitions, { name: "Partitions" }),
        records(view),
      ];
    },
  },

  groups: {
    path: () => "groups",
    draw(view) {
      const columns = [
        {
          name: "Group",
          kind: "name",
          value: (it) => el("a", { href: `#/group/${encodeURIComponent(it.group)}` }, it.group),
        },
        { name: "State", value: (it) => it.state },
        { name: "Records to read", kind: "number", value: (it) => count(it.lag) },
        { name: "Topics", kind: "name wide", value: (it) => it.topics?.join(", ") },
      ];
      const rows = [...view.data].sort((one, other) => (other.lag ?? 0) - (one.lag ?? 0));
      return [el("h1", {}, "Groups"), searchable(view, "groups", columns, rows, (it) => it.group)];
    },
  },

  group: {
    path: (view) => `group?${query({ name: view.name })}`,
    draw(view) {
      const { data } = view;
      const columns = [
        {
          name: "Topic",
          kind: "name",
          value: (it) => el("a", { href: `#/topic/${encodeURIComponent(it.topic)}` }, it.topic),
        },
        { name: "Partition", kind: "number", value: (it) => count(it.partition) },
        { name: "Committed", kind: "number wide", value: (it) => count(it.committed) },
        { name: "Next offset", kind: "number wide", value: (it) => count(it.next_offset) },
        { name: "To read", kind: "number", value: (it) => count(it.lag) },
        { name: "Oldest", kind: "number", value: (it) => (it.lag === 0 ? UNKNOWN : seconds(it.lag_seconds)) },
        { name: "Client", kind: "name wide", value: (it) => it.client_id },
      ];
      const lag =
        data.lag === 0
          ? "has read everything"
          : `has ${count(data.lag)} records to read${data.lag_seconds === null ? "" : `, the oldest is ${seconds(data.lag_seconds)} old`}`;
      const members = data.members ?? [];
      return [
        el("h1", {}, view.name),
        el("p", {}, `${data.state}; ${lag}. ${count(members.length)} ${members.length === 1 ? "member" : "members"}.`),
        data.partitions.length > 0 ? table(columns, data.partitions, { name: "Partitions" }) : null,
      ];
    },
  },

  nodes: {
    path: () => "cluster",
    draw(view) {
      const { data } = view;
      const member = (id) => data.quorum?.members.find((it) => it.node === id);
      const state = (it) => {
        if (it.fenced) return el("span", { class: "bad" }, "down");
        return el("span", { class: "good" }, it.drained ? "up, drained" : "up");
      };
      const role = (it) => (it.id === data.controller ? "active controller" : member(it.id)?.role);
      const brokers = [
        { name: "Node", kind: "number", value: (it) => String(it.id) },
        { name: "State", value: state },
        { name: "Address", kind: "mono name", value: (it) => `${it.host}:${it.port}` },
        { name: "Rack", kind: "wide", value: (it) => it.rack },
        { name: "Quorum", value: role },
        {
          name: "Console",
          kind: "mono wide",
          value: (it) => (it.admin_address ? el("a", { href: `http://${it.admin_address}/` }, it.admin_address) : null),
        },
      ];
      const full = (it) => 1 - it.free_bytes / it.volume_bytes;
      const directories = [
        { name: "Node", kind: "number", value: (it) => String(it.broker) },
        { name: "Directory", kind: "mono name", value: (it) => it.path },
        { name: "State", value: (it) => el("span", { class: it.error ? "bad" : "good" }, it.error ?? "in use") },
        { name: "Logs", kind: "number wide", value: (it) => count(it.logs) },
        { name: "Size", kind: "number", value: (it) => bytes(it.size_bytes) },
        { name: "Free", kind: "number", value: (it) => bytes(it.free_bytes) },
        {
          name: "Disk",
          kind: "wide",
          value: (it) =>
            it.volume_bytes
              ? el(
                  "meter",
                  { min: 0, max: 1, low: 0.8, high: 0.92, optimum: 0, value: full(it) },
                  `${Math.round(full(it) * 100)} %`,
                )
              : null,
        },
      ];
      return [
        el("h1", {}, "Nodes"),
        el(
          "p",
          { class: "quiet" },
          "Cluster ",
          el("span", { class: "mono" }, data.id),
          data.quorum ? `, epoch ${data.quorum.epoch} of the controller` : "",
        ),
        table(brokers, data.brokers, { name: "Nodes" }),
        el("h2", {}, "Data directories"),
        table(directories, data.log_directories, { name: "Data directories" }),
      ];
    },
  },

  settings: {
    path: () => "configs",
    prepare({ brokers, configs }) {
      // Merge nodes with the same value and source into one row.
      const rows = new Map();
      for (const config of configs) {
        const key = JSON.stringify([config.key, config.value, config.source]);
        const row = rows.get(key) ?? { ...config, nodes: [] };
        row.nodes.push(config.broker);
        rows.set(key, row);
      }
      const all = (row) => brokers > 1 && row.nodes.length === brokers;
      return [...rows.values()].map((row) => ({ ...row, nodes: all(row) ? "all" : row.nodes.join(", ") }));
    },
    draw(view) {
      const columns = [
        { name: "Nodes", value: (it) => it.nodes },
        { name: "Key", kind: "mono name", value: (it) => it.key },
        { name: "Value", kind: "mono name", value: (it) => it.value },
        { name: "Default", kind: "mono name wide", value: (it) => it.default ?? "not set" },
        { name: "Set in", kind: "wide", value: (it) => it.source },
      ];
      return [
        el("h1", {}, "Non-default settings"),
        searchable(view, "settings", columns, view.data, (it) => `${it.key} ${it.value}`),
      ];
    },
  },
};

// --- Records of a topic ---

const FORMATS = {
  text: (text, raw) => text ?? hex(raw),
  json: (text, raw) => {
    try {
      return JSON.stringify(JSON.parse(text), null, 2);
    } catch {
      return text ?? hex(raw);
    }
  },
  hex: (text, raw) => hex(raw ?? new TextEncoder().encode(text)),
};

const decoded = (base64) => Uint8Array.from(atob(base64), (letter) => letter.charCodeAt(0));

/** Formats a hex dump with 16 bytes per row and an ASCII column. */
function hex(raw) {
  const rows = [];
  for (let start = 0; start < raw.length; start += 16) {
    const row = [...raw.slice(start, start + 16)];
    const codes = row.map((byte) => byte.toString(16).padStart(2, "0")).join(" ");
    const text = row.map((byte) => (byte > 31 && byte < 127 ? String.fromCharCode(byte) : ".")).join("");
    rows.push(`${start.toString(16).padStart(4, "0")}  ${codes.padEnd(47)}  ${text}`);
  }
  return rows.join("\n");
}

function shown(record, field, format) {
  const base64 = record[`${field}_base64`];
  if (base64 === undefined && (record[field] === null || record[field] === undefined)) return null;
  const text = base64 === undefined ? record[field] : undefined;
  const raw = base64 === undefined ? undefined : decoded(base64);
  const size = raw?.length ?? new TextEncoder().encode(text).length;
  const rest = record[`${field}_bytes`] - size;
  return FORMATS[format](text, raw) + (rest > 0 ? `\n… and ${bytes(rest)} more` : "");
}

function records(view) {
  view.wanted ??= { partition: "", from: "", count: "50", format: "text" };
  const { wanted } = view;
  const choose = (name) => (event) => {
    wanted[name] = event.target.value;
    if (name === "format") view.draw();
    else load();
  };
  const load = async () => {
    const { partition, from, count: most } = wanted;
    try {
      view.records = await getJson(`records?${query({ topic: view.name, partition, from, count: most })}`);
      view.recordsError = null;
    } catch (error) {
      view.recordsError = error.message;
    }
    view.draw();
  };
  if (view.records === undefined) {
    view.records = null;
    load();
  }
  const option = (value, name, chosen) => el("option", { value, selected: value === chosen }, name);
  const one = (record) => {
    const value = shown(record, "value", wanted.format);
    const key = shown(record, "key", wanted.format === "json" ? "text" : wanted.format);
    const headers = record.headers.map(
      (header) => `${header.key ?? "(bytes)"}: ${header.value ?? (header.value_base64 ? "(bytes)" : "null")}`,
    );
    return el(
      "article",
      { class: "record" },
      el(
        "div",
        { class: "position" },
        `partition ${record.partition}, offset ${record.offset}, ${new Date(record.timestamp).toISOString()}`,
        headers.length > 0 ? `, ${headers.join(", ")}` : "",
      ),
      key === null ? null : el("div", { class: "key mono" }, key),
      el("pre", {}, value ?? el("span", { class: "quiet" }, "null")),
    );
  };
  const newest = wanted.from === "";
  const list = view.records && (newest ? [...view.records].reverse() : view.records);
  return [
    el("h2", {}, newest ? "Newest records" : "Records"),
    el(
      "div",
      { class: "tools" },
      el(
        "label",
        {},
        "Partition",
        el(
          "select",
          { id: "partition", onchange: choose("partition") },
          option("", "all", wanted.partition),
          view.data.partitions.map((it) => option(String(it.partition), String(it.partition), wanted.partition)),
        ),
      ),
      el(
        "label",
        {},
        "From offset or time",
        el("input", {
          id: "from",
          value: wanted.from,
          placeholder: "1000 or 2026-01-31T12:00:00Z",
          onchange: choose("from"),
          size: 30,
        }),
      ),
      el(
        "label",
        {},
        "Show as",
        el(
          "select",
          { id: "format", onchange: choose("format") },
          Object.keys(FORMATS).map((name) => option(name, name, wanted.format)),
        ),
      ),
      el("button", { class: "plain", id: "reload", onclick: load }, "Reload"),
    ),
    view.recordsError ? el("p", { class: "bad" }, view.recordsError) : null,
    list === null
      ? el("p", { class: "quiet" }, "Reading…")
      : list.length === 0
        ? el("p", { class: "quiet" }, "There are no records.")
        : el("div", { class: "scroll" }, list.map(one)),
  ];
}

// --- Routing and refreshing ---

let view = null;

function route() {
  const [, name = "", argument] = location.hash.split("/");
  const page = pages[name || "overview"];
  view?.stop.abort();
  view = { page: page ?? pages.overview, data: null, stop: new AbortController() };
  if (argument !== undefined) view.name = decodeURIComponent(argument);
  const here = view;
  here.draw = () => {
    if (here === view) draw();
  };
  for (const link of document.querySelectorAll("nav a")) {
    const target = link.getAttribute("href").slice(2);
    const isHere = target === name || (target !== "" && target === `${name}s`);
    link.toggleAttribute("aria-current", isHere);
    if (isHere) link.setAttribute("aria-current", "page");
  }
  document.title = view.name ? `${view.name} – riverrun` : "riverrun";
  draw();
  refresh(here);
}

/** Redraws the current page, preserving focus and scroll position. */
function draw() {
  const focused = document.activeElement;
  const { id, selectionStart } = focused ?? {};
  const scrolled = scrollY;
  let parts;
  if (view.error) parts = [el("div", { class: "banner bad", role: "alert" }, view.error)];
  else if (view.data === null && !view.page.live) parts = [el("p", { class: "quiet" }, "Loading…")];
  else parts = view.page.draw(view);
  content.replaceChildren(...parts.flat(3).filter((part) => part !== null && part !== undefined));
  const again = id && id !== "content" ? document.getElementById(id) : null;
  if (again && again !== document.activeElement) {
    again.focus({ preventScroll: true });
    if (selectionStart !== null && selectionStart !== undefined && again.setSelectionRange && again.type !== "button") {
      again.setSelectionRange(selectionStart, selectionStart);
    }
  }
  scrollTo(0, scrolled);
}

const sleep = (time) => new Promise((resolve) => setTimeout(resolve, time));

/** Polls while the page is open. The interval grows with the response time, to limit the load on the cluster. */
async function refresh(here) {
  while (here === view) {
    const begun = performance.now();
    try {
      const data = await getJson(here.page.path(here), here.stop.signal);
      here.data = here.page.prepare ? here.page.prepare(data, here, performance.now()) : data;
      here.error = null;
    } catch (error) {
      if (error.name === "AbortError") return;
      // Keep showing the previous data. The status line shows whether the node is reachable.
      if (here.data === null) here.error = error.message;
    }
    if (!isBusy()) here.draw();
    const took = performance.now() - begun;
    await sleep(Math.max(5000, took * 150));
    while (document.hidden) await sleep(1000);
  }
}

/** Returns whether a redraw would close a drop-down list or clear the user's text selection. */
function isBusy() {
  const { activeElement } = document;
  return activeElement?.tagName === "SELECT" || String(getSelection()) !== "";
}

async function watch() {
  for (;;) {
    try {
      observe(await getJson("live"));
      status.textContent = `node ${last.node}, version ${last.version}`;
      status.className = "";
    } catch {
      status.textContent = "the node is not responding";
      status.className = "bad";
    }
    if (view.page.live && !isBusy()) view.draw();
    await sleep(history.length === 0 ? 500 : INTERVAL);
    while (document.hidden) await sleep(1000);
  }
}

addEventListener("hashchange", () => {
  route();
  scrollTo(0, 0);
  content.focus({ preventScroll: true });
});
addEventListener("keydown", (event) => {
  if (event.key === "/" && !["INPUT", "SELECT", "TEXTAREA"].includes(document.activeElement?.tagName)) {
    const search = document.getElementById("search");
    if (search) {
      event.preventDefault();
      search.focus();
    }
  }
});
route();
watch();
