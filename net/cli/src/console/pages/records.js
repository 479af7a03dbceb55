// The record browser of a topic's page.

import { bytes, count, el, getJson, groupLink, query, topicLink } from "/common.js";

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
  hex: (_, raw) => hex(raw),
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

/** Returns the bytes of a key or a value, or null. */
function bytesOf(record, field) {
  const base64 = record[`${field}_base64`];
  if (base64 !== undefined) return decoded(base64);
  return record[field] === null ? null : new TextEncoder().encode(record[field]);
}

/** Returns nothing if the bytes are not UTF-8, or have control characters other than white space and escape. */
function textOf(raw) {
  if (raw.some((byte) => byte < 32 && ![9, 10, 13, 27].includes(byte))) return undefined;
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(raw);
  } catch {
    return undefined;
  }
}

/** The serializers of a schema registry begin with a zero byte and a schema ID of four bytes. */
const FRAME_SIZE = 5;

function schemaId(raw) {
  const id = raw?.length >= FRAME_SIZE && raw[0] === 0 ? new DataView(raw.buffer).getInt32(1) : 0;
  return id > 0 ? id : null;
}

function schemaMarks(record) {
  return ["key", "value"].flatMap((field) => {
    const id = schemaId(bytesOf(record, field));
    const title = "To decode it, run: riverrun consume TOPIC --schema-registry URL";
    return id === null ? [] : [el("span", { class: "mark", title }, `${field} schema ID ${id}`), " "];
  });
}

function shown(record, field, format) {
  const raw = bytesOf(record, field);
  if (raw === null) return null;
  // Other binary data can look framed, so only JSON is shown without its first bytes.
  const data = schemaId(raw) === null ? undefined : textOf(raw.subarray(FRAME_SIZE));
  const text = /^\s*[{[]/.test(data ?? "") ? data : textOf(raw);
  const rest = record[`${field}_bytes`] - raw.length;
  return FORMATS[format](text, raw) + (rest > 0 ? `\n… and ${bytes(rest)} more` : "");
}

/** Saves records as `riverrun consume -f json` prints them. `produce` refuses one that is marked as truncated. */
function download(topic, list) {
  const lines = list.map((it) => {
    const { partition, timestamp, key, key_base64, value, value_base64, headers } = it;
    const fields = {
      topic,
      partition,
      timestamp,
      key,
      key_base64,
      value,
      value_base64,
      headers,
      truncated: it.truncated || undefined,
    };
    return `{"offset":${it.offset_text},${JSON.stringify(fields).slice(1)}\n`;
  });
  const href = URL.createObjectURL(new Blob(lines, { type: "application/jsonl" }));
  el("a", { href, download: `${topic}.jsonl` }).click();
  URL.revokeObjectURL(href);
}

/** Says how the partitions have changed since the newest records were read, if they have. */
function change({ data, wanted, records, read }) {
  if (!records || !read) return null;
  const ends = new Map(read.map((it) => [it.partition, it.next_offset]));
  for (const it of records) ends.set(it.partition, Math.max(ends.get(it.partition) ?? 0, it.offset + 1));
  const chosen = data.partitions.filter((it) => ["", String(it.partition)].includes(wanted.partition));
  if (chosen.some((it) => it.next_offset > (ends.get(it.partition) ?? 0))) return "There are newer records.";
  const isDeleted = (record) =>
    chosen.some((it) => it.partition === record.partition && it.first_offset > record.offset);
  return records.some(isDeleted) ? "Some of these records have been deleted." : null;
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
  const raw = bytesOf(header, field);
  if (raw === null) return "null";
  return textOf(raw) ?? `0x${[...raw].map((byte) => byte.toString(16).padStart(2, "0")).join("")}`;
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

const DEAD_LETTER_HEADERS = ["topic", "partition", "offset", "group", "delivery.count", "message"].map(
  (name) => `__dlq.errors.${name}`,
);

const CAUSES = new Map([
  ["Offset rejected by client.", "rejected"],
  ["Offset delivery count exceeded the threshold.", "delivery limit"],
]);

/** Returns the source and the cause of a dead letter, or null if the record is none. */
function deadLetter({ headers }) {
  const found = DEAD_LETTER_HEADERS.map((name) => headers.filter((it) => it.key === name));
  if (found.some((it) => it.length !== 1)) return null;
  const [topic, partition, offset, group, attempts, message] = found.map(([it]) => headerPart(it, "value"));
  return el(
    "div",
    { class: "position dead-letter" },
    el("span", { class: "mark bad", title: message }, CAUSES.get(message) ?? message),
    " from ",
    topicLink(topic),
    `, partition ${partition}, offset ${offset}, in group `,
    groupLink(group),
    `, at attempt ${attempts}`,
  );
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
    const { partition, from, key, value, header } = wanted;
    view.found?.stop?.abort();
    view.found = null;
    if (from || key || value || header) {
      const terms = { topic: view.name, partition, from: from.trim(), key, value, header };
      view.found = { terms, records: [], scanned: 0, cursor: "" };
      return scan(view, view.found);
    }
    return loadNewest();
  };
  const loadNewest = async () => {
    const { partition, count: most } = wanted;
    const read = [...view.data.partitions];
    view.read = read;
    try {
      const found = await getJson(`records?${query({ topic: view.name, partition, count: most })}`);
      // A later request has replaced this one.
      if (view.read !== read) return;
      view.records = found;
      view.recordsError = null;
    } catch (error) {
      view.recordsError = error.message;
    }
    view.draw();
  };
  // A list with records stays as it is while the user reads it. Each read is also a line in the audit log.
  const changed = view.found ? null : change(view);
  if (view.records === undefined || (changed && view.records.length === 0)) {
    view.records = null;
    loadNewest();
  }
  const option = (value, name, chosen) => el("option", { value, selected: value === chosen }, name);
  const one = (record) => {
    const value = shown(record, "value", wanted.format);
    const key = shown(record, "key", wanted.format === "json" ? "text" : wanted.format);
    const source = deadLetter(record);
    const others = record.headers.filter((it) => !(source && DEAD_LETTER_HEADERS.includes(it.key)));
    const headers = others.map((it) => `${headerPart(it, "key")}: ${headerPart(it, "value")}`);
    const time = new Date(record.timestamp).toJSON() ?? "a timestamp out of range";
    return el(
      "article",
      { class: "record" },
      el(
        "div",
        { class: "position" },
        marks(record),
        schemaMarks(record),
        `partition ${record.partition}, offset ${record.offset_text}, ${time}`,
        headers.length > 0 ? `, ${headers.join(", ")}` : "",
      ),
      source,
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
      el(
        "button",
        {
          class: "plain",
          id: "download",
          disabled: !list?.length,
          onclick: () => download(view.name, view.found?.records ?? view.records),
        },
        "Download",
      ),
    ),
    changed && list
      ? el("p", {}, `${changed} `, el("button", { class: "plain", id: "refresh", onclick: loadNewest }, "Refresh"))
      : null,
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
