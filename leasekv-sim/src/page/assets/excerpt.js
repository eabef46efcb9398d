// Draws an excerpt of a cause: lines of source, with marks for the outcomes and values of one moment. `link` makes a
// link of its heading. Returns `null` for what is no excerpt, because a trace may come from any program.
L.excerpt = (excerpt, link, isMain = true) => {
  const { el } = L;
  const marks = Array.isArray(excerpt.marks) ? excerpt.marks.filter((it) => it?.span) : [];
  const lines = Object.entries(excerpt.lines ?? {}).map(([number, text]) => [Number(number), String(text)]);
  if (!marks.length || !lines.length) return null;
  const indent = Math.min(...lines.filter(([, text]) => text).map(([, text]) => /^[ \t]*/.exec(text)[0].length));
  const label = ({ remark, outcome, values, times }) => [remark, outcome?.toString(),
    Array.isArray(values) && values.filter(Array.isArray)
      .map((it) => it.join(" = ") + (typeof times?.[it[0]] === "string" ? ` (${times[it[0]]})` : "")).join(", ")].filter(Boolean).join(": ");
  const draw = ([number, text], at) => {
    // Columns are bytes of UTF-8.
    const bytes = new TextEncoder().encode(text);
    const part = (from, to) => L.legible(new TextDecoder().decode(bytes.slice(Math.max(from, indent), to)));
    const { span } = marks.find((it) => it.span.line <= number && number <= it.span.end_line) ?? {};
    const [from, to] = [span?.line === number ? span.column : 0, span?.end_line === number ? span.end_column : bytes.length];
    const labels = marks.filter((it) => it.span.end_line === number).map(label).filter(Boolean);
    return [at && lines[at - 1][0] + 1 < number ? el("div", { class: "line", "data-line": "…" }) : null,
      el("div", { class: "line", "data-line": number }, el("span", {}, span ? [part(0, from), el("mark", { class: isMain && span === marks[0].span ? "decided" : null }, part(from, to)), part(to)] : part(0))),
      labels.map((it) => el("div", { class: "line label" }, el("span", {}, L.legible(it))))];
  };
  const where = `${excerpt.file}:${excerpt.line}${excerpt.function === "<module>" ? "" : ` in ${excerpt.function}`}`;
  const heading = L.legible(isMain ? `${where}, replica ${excerpt.replica} at ${L.seconds(excerpt.time_ns)}` : where);
  const others = isMain && Array.isArray(excerpt.elsewhere) ? excerpt.elsewhere.map((it) => it && L.excerpt(it, link, false)) : null;
  return el("div", { class: isMain ? "annotated" : null }, el("p", {}, link(heading, excerpt) ?? heading), el("div", { class: "listing" }, lines.flatMap(draw)), others);
};
