// The web console. User-supplied strings are only ever inserted as text nodes, which prevents script injection.

import { clients } from "/clients.js";
import {
  UNKNOWN,
  ago,
  bytes,
  count,
  el,
  faultColumn,
  getJson,
  groupLink,
  hostAndPort,
  lagNote,
  partial,
  plural,
  searchable,
  seconds,
  sleep,
  table,
  topicLink,
} from "/common.js";
import { BEYOND_CAUSE, BEYOND_REMEDY, LOST_CAUSE, LOST_REMEDY, transactionName } from "/incidents.js";
import { apis, shards } from "/load.js";
import { overview, watch } from "/overview.js";
import { ifRestricted, loadSession, missing, needs, session } from "/permissions.js";
import { acls, users } from "/security.js";
import { topic, topics } from "/topics.js";

const content = document.getElementById("content");
const status = document.getElementById("status");

// --- Pages ---

const LAG_SCOPE = "The lag counts only the topics on which you have the permission Describe.";

/** Lists the partitions in which an open transaction stops a group's read_committed consumers. */
function heldBack({ held_back: partitions, held_back_partitions: total, held_back_records: records }) {
  if (partitions.length === 0) return null;
  const columns = [
    { name: "Topic", kind: "name", value: (it) => topicLink(it.topic) },
    { name: "Partition", kind: "number", value: (it) => count(it.partition) },
    { name: "Transaction", kind: "name", value: transactionName },
    { name: "Open for", kind: "number", value: (it) => (it.open_ms === null ? null : seconds(it.open_ms / 1000)) },
    { name: "From offset", kind: "number wide", value: (it) => count(it.stable_offset) },
    { name: "Held back", kind: "number", value: (it) => count(it.held) },
  ];
  return [
    el("h2", {}, "Open transactions"),
    el("p", { class: "quiet" }, "Consumers with read_committed cannot read past the start of these."),
    session.restricted && partitions.some((it) => it.transactional_id === null)
      ? needs("the name of a transaction", "Describe on its transactional ID")
      : null,
    table(columns, partitions, { name: "Open transactions" }),
    total > partitions.length
      ? el(
          "p",
          { class: "quiet" },
          `These are the ${partitions.length} largest of ${count(total)} partitions, in which ${count(records)} records are held back.`,
        )
      : null,
  ];
}

function omittedPartitions(omitted) {
  if (!omitted?.partitions) return null;
  const size = omitted.records === null ? "" : ` with ${plural(omitted.records, "record")}`;
  return el(
    "p",
    { class: "warn" },
    `The lag omits ${plural(omitted.partitions, "partition")}${size}, in which the group has no offset. `,
    "Whether it will read those records depends on its policy for resetting offsets.",
  );
}

/** Returns the columns for offsets outside the log, of groups or of partitions. */
const outsideColumns = (rows) => [
  ...faultColumn("Lost", rows, (it) => it.lost_records),
  ...faultColumn("Beyond the end", rows, (it) => it.beyond_end_records),
];

/** Explains the offsets of a group that are not in their logs. */
function outsideWarnings({ lost_records: lost, beyond_end_records: beyond }) {
  const warn = (title, text) => el("div", { class: "banner warning" }, el("strong", {}, title), text);
  return [
    lost > 0 ? warn(`${plural(lost, "record")} lost`, `${LOST_CAUSE} ${LOST_REMEDY}.`) : null,
    beyond > 0
      ? warn(`${plural(beyond, "record")} beyond the end of the log`, `${BEYOND_CAUSE} ${BEYOND_REMEDY}.`)
      : null,
  ];
}

/** Warns of the records that a share group has not processed and never will. */
function lostRecords(lost) {
  if (!lost) return null;
  const warn = (number, what) =>
    number > 0 ? el("p", { class: "warn" }, `Records ${what} since the nodes started: ${count(number)}.`) : null;
  return [
    lost.blocked > 0
      ? el(
          "p",
          { class: "bad" },
          `Records that cannot be copied to the dead-letter topic: ${count(lost.blocked)}. `,
          "They wait until they can. The log of their partition's leader has the reason.",
        )
      : null,
    warn(lost.copied, "copied to the dead-letter topic"),
    warn(lost.given_up, "given up at the delivery limit"),
    warn(lost.deleted, "deleted unprocessed"),
    lost.complete
      ? null
      : el("p", { class: "quiet" }, "Lost records are counted only on the nodes whose metrics you can read."),
  ];
}

/** Formats the partitions of a transaction or a member, such as "orders: 0, 2". */
function partitionsOf({ partitions }) {
  const topics = new Map();
  for (const { topic, partition } of partitions) {
    topics.set(topic, [...(topics.get(topic) ?? []), partition]);
  }
  return [...topics].map(([topic, indexes]) => el("div", {}, topicLink(topic), `: ${indexes.join(", ")}`));
}

function groupKind({ type, protocol_type: protocol }) {
  const kind = type.toLowerCase();
  if (kind === "share") return "Share group";
  return protocol && protocol !== "consumer"
    ? `Group of the type ${protocol}`
    : `Consumer group with the ${kind} protocol`;
}

function membersOf({ members }) {
  if (!members?.length) return null;
  const columns = [
    { name: "Client", kind: "name", value: (it) => it.client_id },
    { name: "Host", kind: "mono", value: (it) => it.host },
    { name: "Static name", kind: "name wide", value: (it) => it.instance_id },
    { name: "Member ID", kind: "mono name wide", value: (it) => it.id },
    { name: "Partitions", kind: "name", value: (it) => (it.partitions.length > 0 ? partitionsOf(it) : null) },
  ];
  return [el("h2", {}, "Members"), table(columns, members, { name: "Members" })];
}

const pages = {
  overview,
  acls,
  clients,
  users,
  topics,
  topic,
  shards,
  latency: apis,

  groups: {
    path: () => partial("groups"),
    draw(view) {
      const columns = [
        {
          name: "Group",
          kind: "name",
          value: (it) => groupLink(it.group),
        },
        { name: "State", value: (it) => it.state },
        { name: "Type", kind: "wide", value: (it) => it.type || null },
        { name: "Records to read", kind: "number", value: (it) => count(it.lag) },
        ...outsideColumns(view.data),
        { name: "Topics", kind: "name wide", value: (it) => it.topics?.join(", ") || null },
      ];
      const harm = (it) => it.lost_records + it.beyond_end_records;
      const rows = [...view.data].sort((one, other) => harm(other) - harm(one) || (other.lag ?? 0) - (one.lag ?? 0));
      return [
        el("h1", {}, "Groups"),
        ifRestricted(
          session.describes_cluster
            ? LAG_SCOPE
            : `Only the groups on which you have the permission Describe are listed. ${LAG_SCOPE}`,
        ),
        missing(rows, { lag: "the lag of every group" }),
        searchable(view, "groups", columns, rows, (it) => it.group, !session.describes_cluster),
        rows.length > 0 ? lagNote() : null,
      ];
    },
  },

  group: {
    path: (view) => partial("group", { name: view.name }),
    draw(view) {
      const { data } = view;
      const columns = [
        { name: "Topic", kind: "name", value: (it) => topicLink(it.topic) },
        { name: "Partition", kind: "number", value: (it) => count(it.partition) },
        { name: data.lost ? "Start" : "Committed", kind: "number wide", value: (it) => count(it.committed) },
        { name: "Next offset", kind: "number wide", value: (it) => count(it.next_offset) },
        { name: "To read", kind: "number", value: (it) => count(it.lag) },
        ...outsideColumns(data.partitions),
        { name: "Oldest", kind: "number", value: (it) => (it.lag === 0 ? UNKNOWN : seconds(it.lag_seconds)) },
        { name: "Client", kind: "name wide", value: (it) => it.client_id },
      ];
      const oldest = data.lag_seconds === null ? "" : `, the oldest is ${seconds(data.lag_seconds)} old`;
      let lag = data.lag === 0 ? "has read everything" : `has ${count(data.lag)} records to read${oldest}`;
      if (data.lag === 0 && data.omitted?.partitions) lag = "has no lag in the partitions below";
      if (data.lag === 0 && data.lost_records + data.beyond_end_records > 0) lag = "has nothing to read";
      if (data.lag === null) lag = "its lag is unknown";
      const number = data.members?.length;
      const members = data.members ? ` ${count(number)} ${number === 1 ? "member" : "members"}.` : "";
      return [
        el("h1", {}, view.name),
        el("p", {}, `${groupKind(data)}. ${data.state}; ${lag}.${members}`),
        outsideWarnings(data),
        omittedPartitions(data.omitted),
        lostRecords(data.lost),
        ifRestricted(LAG_SCOPE),
        data.members_hidden ? needs("its members", "Describe on every topic that they read") : null,
        missing(data.partitions, { lag: "the whole lag", age: "the age of unread records" }),
        heldBack(data),
        membersOf(data),
        data.partitions.length > 0
          ? [el("h2", {}, "Partitions"), table(columns, data.partitions, { name: "Partitions" })]
          : null,
      ];
    },
  },

  transactions: {
    path: () => "transactions",
    draw(view) {
      const columns = [
        { name: "Transactional ID", kind: "name", value: (it) => it.transactional_id },
        { name: "State", value: (it) => it.state },
        { name: "Open for", kind: "number", value: (it) => (it.open_ms === null ? null : seconds(it.open_ms / 1000)) },
        { name: "Timeout", kind: "number wide", value: (it) => seconds(it.timeout_ms / 1000) },
        { name: "Partitions", kind: "name wide", value: partitionsOf },
        { name: "Producer ID", kind: "number wide", value: (it) => String(it.producer_id) },
      ];
      const rows = [...view.data].sort((one, other) => (other.open_ms ?? 0) - (one.open_ms ?? 0));
      const text = (it) => [it.transactional_id, ...it.partitions.map(({ topic }) => topic)].join(" ");
      return [
        el("h1", {}, "Transactions"),
        el(
          "p",
          { class: "quiet" },
          "An open transaction holds up read_committed consumers. To end one, run ",
          el("span", { class: "mono" }, "riverrun txn abort ID"),
          ".",
        ),
        ifRestricted("Only the transactional IDs and topics on which you have the permission Describe are listed."),
        searchable(view, "open transactions", columns, rows, text, session.restricted),
      ];
    },
  },

  nodes: {
    async load(signal) {
      // The page is of use without the metrics.
      const metrics = session.describes_cluster ? getJson("nodes", signal).catch(() => []) : [];
      return { ...(await getJson(partial("cluster"), signal)), metrics: await metrics };
    },
    draw(view) {
      const { data } = view;
      const backend = (it) => data.metrics.find(({ node }) => node === it.id)?.io_backend ?? "";
      const member = (id) => data.quorum?.members.find((it) => it.node === id);
      const state = (it) => {
        if (it.fenced) return el("span", { class: "bad" }, "down");
        return el("span", { class: "good" }, it.drained ? "up, drained" : "up");
      };
      // Without the quorum, a broker names itself in place of a dedicated controller.
      const role = (it) =>
        it.id === data.controller && !data.missing?.details ? "active controller" : member(it.id)?.role;
      const brokers = [
        { name: "Node", kind: "number", value: (it) => String(it.id) },
        { name: "State", value: state },
        { name: "Address", kind: "mono name", value: hostAndPort },
        { name: "Rack", kind: "wide", value: (it) => it.rack },
        { name: "Quorum", value: role },
        ...(data.brokers.some(backend) ? [{ name: "I/O backend", value: backend }] : []),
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
        missing([data], {
          details: "the quorum, the consoles and the data directories",
          drained: "which nodes are drained",
        }),
        table(brokers, data.brokers, { name: "Nodes" }),
        data.missing?.details
          ? null
          : [el("h2", {}, "Data directories"), table(directories, data.log_directories, { name: "Data directories" })],
      ];
    },
  },

  settings: {
    title: "Non-default settings",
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
  if (here.page.live) here.page.open(here);
  else refresh(here);
}

/** Redraws the current page, preserving focus and scroll position. */
function draw() {
  const focused = document.activeElement;
  const { id, selectionStart } = focused ?? {};
  const scrolled = scrollY;
  let parts;
  const alert = (...text) => el("div", { class: "banner bad", role: "alert" }, ...text);
  const hint = el("a", { href: "#/" }, "See the overview.");
  if (view.permission) parts = [el("h1", {}, view.page.title ?? view.name), needs("this page", view.permission)];
  else if (view.error && view.data === null) parts = [alert(`${view.error}. `, hint)];
  else if (view.error)
    parts = [alert(`This data is from ${ago(view.updated)}: ${view.error}. `, hint), view.page.draw(view)];
  else if (view.data === null && !view.page.live) parts = [el("p", { class: "quiet" }, "Loading…")];
  else parts = view.page.draw(view);
  content.replaceChildren(...parts.flat(4).filter((part) => part !== null && part !== undefined));
  const again = id && id !== "content" ? document.getElementById(id) : null;
  if (again && again !== document.activeElement) {
    again.focus({ preventScroll: true });
    if (selectionStart !== null && selectionStart !== undefined && again.setSelectionRange && again.type !== "button") {
      again.setSelectionRange(selectionStart, selectionStart);
    }
  }
  scrollTo(0, scrolled);
}

/** Polls while the page is open. The interval grows with the response time, to limit the load on the cluster. */
async function refresh(here) {
  while (here === view) {
    const begun = performance.now();
    try {
      const { signal } = here.stop;
      const data = await (here.page.load?.(signal, here) ?? getJson(here.page.path(here), signal));
      here.data = here.page.prepare ? here.page.prepare(data, here, performance.now()) : data;
      [here.error, here.permission] = [null, null];
      here.updated = Date.now();
    } catch (error) {
      if (error.name === "AbortError") return;
      [here.error, here.permission] = [error.message, error.permission];
    }
    if (!isBusy()) here.draw();
    const took = performance.now() - begun;
    // Each refusal is a line in the audit log.
    await sleep(here.permission ? 30_000 : Math.min(30_000, Math.max(5000, here.error ? 0 : took * 150)));
    while (document.hidden) await sleep(1000);
  }
}

/** Returns whether a redraw would close a drop-down list or clear the user's text selection. */
function isBusy() {
  const { activeElement } = document;
  return activeElement?.tagName === "SELECT" || String(getSelection()) !== "";
}

// If this fails, `watch` reports why.
await loadSession().catch(() => {});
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
watch((text, isBad) => {
  // Assistive technology announces every change of the status.
  if (status.textContent !== text) status.textContent = text;
  status.className = isBad ? "bad" : "";
  if (view.page.live && !isBusy()) view.draw();
});
