// The record browser of a topic's page.

import { bytes, count, el, getJson, query } from "/common.js";

const FORMATS = {
  text: (text, raw) => text ?? hex(raw),
  json: (text, raw) => {
    try {
      JSON.parse(text);
      return indented(text);
    } catch {
      return text ?? hex(raw);
    }
  },
  hex: (text, raw) => hex(raw ?? new TextEncoder().encode(text)),
};

/**
 * Indents valid JSON by changing only the white space between its tokens. Parsing and printing it would round numbers,
 * rewrite escapes, reorder keys and drop repeated ones.
 */
function indented(json) {
  let depth = 0;
  const newline = () => `\n${"  ".repeat(Math.min(depth, 40))}`;
  return json.replace(/"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g, (token) => {
    if (token.startsWith('"')) return token;
    if (token === "{" || token === "[") {
      depth += 1;
      return token + newline();
    }
    if (token === "}" || token === "]") {
      depth -= 1;
      return newline() + token;
    }
    if (token === ",") return `,${newline()}`;
    return token === ":" ? ": " : token.replace(/\s/g, "");
  });
}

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

/** A search pauses after this many matches or scanned records, until the user asks for more. */
const MATCHES_MAX = 50;
const SCANNED_MAX = 1_000_000;

/** Runs or resumes a search, one bounded request at a time. */
async function scan(view, search) {
  const stop = new AbortController();
  search.stop = stop;
  const signal = AbortSignal.any([stop.signal, view.stop.signal]);
  const [matchesMax, scannedMax] = [search.records.length + MATCHES_MAX, search.scanned + SCANNED_MAX];
  view.recordsError = null;
  try {
    while (search.cursor !== null && search.records.length < matchesMax && search.scanned < scannedMax) {
      view.draw();
      const step = await getJson(`search?${query({ ...search.terms, cursor: search.cursor })}`, signal);
      search.records.push(...step.records);
      search.scanned += step.scanned;
      search.cursor = step.cursor;
    }
  } catch (error) {
    if (!signal.aborted) view.recordsError = error.message;
  }
  search.stop = null;
  view.draw();
}

function progress(view, search) {
  const found = `${count(search.records.length)} found in ${count(search.scanned)} records`;
  const button = (name, onclick) => el("button", { class: "plain", id: "scan", onclick }, name);
  if (search.stop)
    return el(
      "p",
      {},
      `Searching: ${found}. `,
      button("Cancel", () => search.stop?.abort()),
    );
  if (search.cursor === null) return el("p", {}, `${found}. The search reached the end.`);
  return el(
    "p",
    {},
    `${found} so far. `,
    button("Continue", () => scan(view, search)),
  );
}

/** Formats a header's name or value. Bytes that are not text are shown in hexadecimal. */
function headerPart(header, field) {
  const base64 = header[`${field}_base64`];
  if (base64 === undefined) return header[field] ?? "null";
  return `0x${[...decoded(base64)].map((byte) => byte.toString(16).padStart(2, "0")).join("")}`;
}

/** The class, the label and the explanation for each state of a record's transaction. */
const MARKS = {
  committed: ["good", "committed", "Its transaction was committed."],
  aborted: ["bad", "aborted", "Consumers with read_committed never receive it."],
  open: ["warn", "open transaction", "Consumers with read_committed receive it only if it is committed."],
  unknown: ["warn", "outcome unknown", "The end of its transaction was not found in time."],
  held: ["warn", "held back", "Consumers with read_committed wait for an earlier transaction."],
};

function marks({ transaction, held_back: isHeld }) {
  const isWaiting = isHeld && transaction !== "aborted" && transaction !== "open";
  const names = [transaction, isWaiting && "held"].filter(Boolean);
  return names.flatMap((name) => {
    const [kind, label, title] = MARKS[name];
    return [el("span", { class: `mark ${kind}`, title }, label), " "];
  });
}

export function records(view) {
  view.wanted ??= { partition: "", from: "", count: "50", format: "text", key: "", value: "", header: "" };
  const { wanted } = view;
  const choose = (name) => (event) => {
    wanted[name] = event.target.value;
    if (name === "format") view.draw();
    else load();
  };
  const load = async () => {
    const { partition, from, count: most, key, value, header } = wanted;
    view.found?.stop?.abort();
    view.found = null;
    if (from || key || value || header) {
      const terms = { topic: view.name, partition, from: from.trim(), key, value, header };
      view.found = { terms, records: [], scanned: 0, cursor: "" };
      return scan(view, view.found);
    }
    try {
      view.records = await getJson(`records?${query({ topic: view.name, partition, count: most })}`);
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
    const headers = record.headers.map((it) => `${headerPart(it, "key")}: ${headerPart(it, "value")}`);
    const time = new Date(record.timestamp).toJSON() ?? "a timestamp out of range";
    return el(
      "article",
      { class: "record" },
      el(
        "div",
        { class: "position" },
        marks(record),
        `partition ${record.partition}, offset ${record.offset_text}, ${time}`,
        headers.length > 0 ? `, ${headers.join(", ")}` : "",
      ),
      key === null ? null : el("div", { class: "key mono" }, key),
      el("pre", {}, value ?? el("span", { class: "quiet" }, "null")),
    );
  };
  const newest = !view.found;
  const list = view.found?.records ?? (view.records && [...view.records].reverse());
  // Each keystroke is stored, because the page may be redrawn at any time.
  const field = (name, label, placeholder, size) => {
    const oninput = (event) => {
      wanted[name] = event.target.value;
    };
    const onkeydown = (event) => event.key === "Enter" && load();
    return el(
      "label",
      {},
      label,
      el("input", { id: name, value: wanted[name], placeholder, size, oninput, onkeydown }),
    );
  };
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
      field("from", "From offset or time", "1000 or 2026-01-31T12:00:00Z", 26),
      field("key", "Key contains", "", 12),
      field("value", "Value contains", "", 16),
      field("header", "Header contains", "name=value", 12),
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
      el("button", { class: "plain", id: "reload", onclick: load }, "Search"),
    ),
    view.found ? progress(view, view.found) : null,
    list?.some((it) => it.held_back || (it.transaction && it.transaction !== "committed"))
      ? el(
          "p",
          { class: "quiet" },
          "Consumers with read_committed skip the records of a transaction that fails, and stop at the first one that has not ended.",
        )
      : null,
    view.recordsError ? el("p", { class: "bad" }, view.recordsError) : null,
    list === null
      ? view.recordsError
        ? null
        : el("p", { class: "quiet" }, "Reading…")
      : list.length === 0
        ? newest
          ? el("p", { class: "quiet" }, "There are no records.")
          : null
        : el("div", { class: "scroll" }, list.map(one)),
  ];
}
