// Helpers that all pages of the console share.

// --- DOM and formatting helpers ---

/** Creates an element. String children become text nodes. */
export function el(name, attributes = {}, ...children) {
  const element = document.createElement(name);
  for (const [key, value] of Object.entries(attributes)) {
    if (key.startsWith("on")) element.addEventListener(key.slice(2), value);
    else if (value !== undefined && value !== false) element.setAttribute(key, value === true ? "" : value);
  }
  element.append(...children.flat().filter((child) => child !== undefined && child !== null));
  return element;
}

export function svg(name, attributes, ...children) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", name);
  for (const [key, value] of Object.entries(attributes)) element.setAttribute(key, value);
  element.append(...children);
  return element;
}

export const UNKNOWN = "–";
export const count = (value) =>
  value === null || value === undefined ? UNKNOWN : Math.round(value).toLocaleString("en");

export function scaled(value, base, units, digits = 3) {
  if (value === null || value === undefined || Number.isNaN(value)) return UNKNOWN;
  let unit = 0;
  while (value >= base && unit < units.length - 1) {
    value /= base;
    unit += 1;
  }
  const shown = value === 0 ? "0" : Number(value.toPrecision(digits)).toString();
  return `${shown} ${units[unit]}`.trim();
}

export const bytes = (value) => scaled(value, 1024, ["B", "KiB", "MiB", "GiB", "TiB"]);
export const rate = (value) => scaled(value, 1000, ["", "k", "M"]);
export const seconds = (value) => {
  if (value === null || value === undefined) return UNKNOWN;
  if (value < 1) return scaled(value * 1e6, 1000, ["µs", "ms"], 2);
  if (value < 120) return `${Number(value.toPrecision(3))} s`;
  if (value < 7200) return `${Math.round(value / 60)} min`;
  if (value < 172800) return `${Math.round(value / 3600)} h`;
  return `${Math.round(value / 86400)} days`;
};

// --- API requests ---

export async function getJson(path, signal, timeout = 30_000) {
  // A node that hangs must not leave old data on the page as if it were current.
  const signals = [AbortSignal.timeout(timeout), ...(signal ? [signal] : [])];
  const response = await fetch(`/api/${path}`, { signal: AbortSignal.any(signals) });
  const text = await response.text();
  if (response.ok) return JSON.parse(text);
  let [reason, permission] = [text.trim(), undefined];
  try {
    ({ error: reason, permission } = JSON.parse(text));
  } catch {
    // The body is not JSON, so use it as the error message.
  }
  if (permission) reason = `you need the permission ${permission}`;
  const error = new Error(reason || `the node responded with status ${response.status}`);
  // A node that refuses a request is running.
  throw Object.assign(error, { permission, isRefusal: [401, 403, 429].includes(response.status) });
}

export const query = (values) =>
  new URLSearchParams(Object.entries(values).filter(([, value]) => value !== "")).toString();

/** Returns the path of a query whose response leaves out what the user may not see, instead of refusing it. */
export const partial = (path, values = {}) => `${path}?${query({ ...values, partial: true })}`;

export function table(columns, rows, options = {}) {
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

/** Renders a table with a search box. The search text survives redraws. With `isFiltered`, ACLs may hide rows. */
export function searchable(view, name, columns, rows, text, isFiltered = false) {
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
  const all = `${count(rows.length)} ${rows.length === 1 ? name.slice(0, -1) : name}`;
  const none = `There are no ${name}${isFiltered ? " that you may see" : ""}.`;
  return [
    el("div", { class: "tools" }, el("label", {}, `Find among ${all}`, search)),
    found.length === 0
      ? el("p", { class: "quiet" }, rows.length === 0 ? none : `No ${name} match.`)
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

export const topicLink = (name) => el("a", { href: `#/topic/${encodeURIComponent(name)}` }, name);

export const groupLink = (name) => el("a", { href: `#/group/${encodeURIComponent(name)}` }, name);

export const lagNote = () => el("p", { class: "quiet" }, "Partitions in which a group has no offset are not counted.");

/** Returns a column that appears only if a row has a number above 0, which it then highlights. */
export const faultColumn = (name, rows, number) =>
  rows.some((it) => number(it) > 0)
    ? [{ name, kind: "number", value: (it) => el("span", { class: number(it) > 0 && "bad" }, count(number(it))) }]
    : [];

/** Formats `host:port`, with brackets around an IPv6 address. */
export const hostAndPort = ({ host, port }) => (host.includes(":") ? `[${host}]:${port}` : `${host}:${port}`);

export const plural = (number, word) => `${count(number)} ${word}${number === 1 ? "" : "s"}`;

/** Renders a section that the user can open and close. That choice survives redraws. */
export function section(view, { id, title, isOpen }, content) {
  view.opened ??= {};
  const open = view.opened[id] ?? isOpen;
  const onclick = (event) => {
    event.preventDefault();
    view.opened[id] = !open;
    view.draw();
  };
  return el("details", { open }, el("summary", { id, onclick }, title), open ? [content()].flat(3) : null);
}

export const sleep = (time) => new Promise((resolve) => setTimeout(resolve, time));

/** Formats a point in time, such as "03:12:45 (4 min ago)". */
export const ago = (time) =>
  `${new Date(time).toLocaleTimeString("en-GB")} (${seconds(Math.max(1, Math.round((Date.now() - time) / 1000)))} ago)`;
