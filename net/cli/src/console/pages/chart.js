// A line chart over the last minutes.

import { el, seconds, svg } from "/common.js";

/** The time axis starts with this many milliseconds, and grows with the history. */
const SPAN_MIN = 30_000;

/** Rounds up to a value that is round in its unit, and whose half is too. */
function roundUp(value, base) {
  const unit = base ** Math.max(0, Math.floor(Math.log(value) / Math.log(base)));
  const power = 10 ** Math.floor(Math.log10(value / unit));
  const top = ([1, 2, 4, 6, 8].find((it) => it * power * unit >= value) ?? 10) * power;
  return (top === 1000 ? base : top) * unit;
}

/**
 * Draws a line for each of `lines`, whose `key` selects a value in each point of `history`. A point covers the time
 * between its `from` and its `to`. One that `isAverage` covers a time in which the page took no samples, and is dashed.
 */
export function chart(title, { format, base = 1000 }, history, lines) {
  const now = history.at(-1);
  const span = Math.max(SPAN_MIN, now ? now.to - history[0].to : 0);
  const visible = history.filter((it) => now.to - it.to < span);
  const values = lines.flatMap((line) => visible.map((it) => it[line.key] ?? 0));
  const top = roundUp(Math.max(...values, 0) || 1, base);
  const x = (time) => Math.max(0, 100 - ((now.to - time) / span) * 100).toFixed(2);
  const path = ({ key, color }, isAverage) => {
    const isDrawn = (it) => it?.isAverage === isAverage && (it[key] ?? null) !== null;
    const steps = visible.map((it, index) => {
      if (!isDrawn(it)) return "";
      const y = (40 - (it[key] / top) * 40).toFixed(2);
      return `${!isAverage && isDrawn(visible[index - 1]) ? "" : `M${x(it.from)} ${y}`}L${x(it.to)} ${y}`;
    });
    return svg("path", { class: isAverage ? `${color} average` : color, d: steps.join("") });
  };
  const legend = (line) =>
    el("span", {}, el("i", { class: line.color }), `${line.name} ${line.note ?? format(now?.[line.key])}`);
  return el(
    "section",
    { class: "chart" },
    el("h2", {}, title),
    el("div", { class: "legend" }, lines.map(legend)),
    el(
      "div",
      { class: "plot" },
      el(
        "div",
        { class: "axis" },
        [top, top / 2, 0].map((it) => el("span", {}, format(it))),
      ),
      svg(
        "svg",
        {
          viewBox: "0 0 100 40",
          preserveAspectRatio: "none",
          role: "img",
          "aria-label": `${title} over the last minutes`,
        },
        ...[0, 20, 40].map((y) => svg("line", { x1: 0, x2: 100, y1: y, y2: y })),
        ...lines.flatMap((line) => [path(line, true), path(line, false)]),
      ),
      el("div", { class: "scale" }, el("span", {}, `${seconds(Math.round(span / 1000))} ago`), el("span", {}, "now")),
    ),
  );
}
