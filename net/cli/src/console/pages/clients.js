// The page of the busiest clients.

import { bytes, count, el, getJson, query, rate, searchable, sleep } from "/common.js";

/** A node computes the rates since an earlier request, which must be at least a second ago. */
const MEASURING_TIME = 1100;

const GROUPINGS = ["client", "address", "user"];

const name = (text) => (text === "" ? el("span", { class: "quiet" }, "(none)") : (text ?? "*"));

function address({ address: host, port }) {
  if (host === null || port === null) return host ?? "*";
  return host.includes(":") ? `[${host}]:${port}` : `${host}:${port}`;
}

function errors({ errors: number, errors_per_second: perSecond, last_error: last }) {
  if (number === 0) return "0";
  return el("span", { class: perSecond > 0 ? "bad" : undefined }, count(number), el("div", { class: "mono" }, last));
}

const grouping = (view) => (GROUPINGS.includes(view.name) ? view.name : "client");

function columns(by) {
  const software = (it) => (it.software === null ? null : el("div", { class: "quiet" }, it.software));
  return [
    by === "client" && { name: "Client", kind: "name", value: (it) => [name(it.client_id), software(it)] },
    by !== "address" && { name: "User", kind: "name", value: (it) => name(it.user) },
    by !== "user" && { name: "Address", kind: "mono", value: address },
    { name: "Connections", kind: "number", value: (it) => count(it.connections) },
    { name: "New/s", kind: "number", value: (it) => rate(it.connects_per_second) },
    { name: "Requests/s", kind: "number", value: (it) => rate(it.requests_per_second) },
    { name: "Written/s", kind: "number", value: (it) => bytes(it.received_bytes_per_second) },
    { name: "Read/s", kind: "number", value: (it) => bytes(it.sent_bytes_per_second) },
    { name: "Errors", kind: "number", value: errors },
    { name: "Throttled", value: (it) => (it.throttled ? el("span", { class: "warn" }, "yes") : "no") },
  ].filter(Boolean);
}

export const clients = {
  title: "Clients",
  async load(signal, view) {
    const path = `clients?${query({ by: grouping(view) })}`;
    if (view.data === null) {
      await getJson(path, signal);
      await sleep(MEASURING_TIME);
    }
    return getJson(path, signal);
  },
  draw(view) {
    const { clients: rows, truncated, missing_nodes: missing } = view.data;
    const by = grouping(view);
    const text = (it) => [it.client_id, it.user, it.address, it.software, it.last_error].join(" ");
    const [tools, ...rest] = searchable(view, "clients", columns(by), rows, text);
    const onchange = (event) => {
      location.hash = `#/clients/${event.target.value}`;
    };
    const options = GROUPINGS.map((it) => el("option", { value: it, selected: it === by }, it));
    tools.append(el("label", {}, "One row for each", el("select", { id: "grouping", onchange }, options)));
    return [
      el("h1", {}, "Clients"),
      el(
        "p",
        { class: "quiet" },
        "The busiest clients of all brokers come first. A client stays for five minutes after its last connection. ",
        "To slow one down, run ",
        el("span", { class: "mono" }, "riverrun quota set"),
        ".",
      ),
      missing.map((it) => el("p", { class: "warn" }, `The clients of node ${it.node} are missing: ${it.reason}`)),
      tools,
      rest,
      truncated ? el("p", { class: "quiet" }, "Less busy clients are left out.") : null,
    ];
  },
};
