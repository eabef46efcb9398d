// The page for a sweep (runs with many seeds). Shows each metric's distribution with the tier thresholds. Lists the
// worst seeds and the failed runs, each with a command that reproduces it.
(() => {
  const data = L.readData();
  const { el, plural } = L;
  const SVG = "http://www.w3.org/2000/svg";
  const svg = (name, attributes, ...children) => {
    const element = document.createElementNS(SVG, name);
    for (const [key, value] of Object.entries(attributes)) element.setAttribute(key, value);
    element.append(...children.flat().filter((child) => child !== null));
    return element;
  };
  const [WHOLE, LARGE, SMALL] = [{ maximumFractionDigits: 0 }, { maximumSignificantDigits: 5 }, { maximumSignificantDigits: 4 }]
    .map((digits) => new Intl.NumberFormat("en", { useGrouping: false, ...digits }));
  const number = (value, unit) => {
    if (value === null || value === undefined) return "–";
    const text = (value >= 1e4 ? WHOLE : value >= 100 ? LARGE : SMALL).format(value);
    return unit ? `${text} ${unit}` : text;
  };
  const total = data.sweeps.reduce((sum, sweep) => sum + sweep.seeds, 0);
  const passed = data.sweeps.reduce((sum, sweep) => sum + sweep.passed, 0);
  const excused = data.sweeps.reduce((sum, sweep) => sum + sweep.excused, 0);
  const violations = data.sweeps.reduce((sum, sweep) => sum + sweep.violations, 0);

  const copy = (command) => {
    const button = el("button", { class: "copy", "aria-label": `Copy ${command}`, onclick: async () => {
      let done = true;
      try {
        await navigator.clipboard.writeText(command);
      } catch {
        // A page opened from disk may lack clipboard access. Select the text and try the older API. If that fails too,
        // the user can copy the selection by hand.
        getSelection().selectAllChildren(button.previousElementSibling);
        done = document.execCommand("copy");
      }
      button.textContent = done ? "copied" : "selected";
      setTimeout(() => { button.textContent = "copy"; }, 1500);
    } }, "copy");
    return [el("code", {}, command), " ", button];
  };

  // A tier needs a value below its threshold, and no value is below 0.
  const isOffered = (threshold) => threshold > 0;

  // Draws a histogram with a line for each threshold. The axis is logarithmic if the values span a wide range.
  const histogram = ({ values: spread, thresholds, unit, name }) => {
    const [width, height, left, right, top] = [560, 162, 14, 14, 42];
    const bottom = height - 22;
    const list = spread.sorted;
    const limits = (thresholds ?? []).map((value, tier) => ({ value, tier })).filter(({ value }) => isOffered(value));
    const inside = [...list, ...limits.filter(({ value }) => value < list.at(-1) * 4).map(({ value }) => value)];
    let [least, most] = [Math.min(...inside), Math.max(...inside)];
    const log = least > 0 && most / least > 50;
    const to = log ? Math.log10 : (value) => value;
    const back = log ? (place) => 10 ** place : (place) => place;
    const BINS = 48;
    const whole = !unit;
    if (!log && least >= 0 && least < most / 2) least = 0;
    if (least === most) [least, most] = [least && least * 0.9, least ? least * 1.1 : 1];
    // A value that equals a threshold is counted in the bar to the right of the threshold's line. If that value is the
    // end of the axis, extend the axis to make room for the bar.
    if (most === list.at(-1) && limits.some(({ value }) => value === most)) most = back(to(most) + (to(most) - to(least)) / BINS);
    const x = (value) => left + ((to(value) - to(least)) / (to(most) - to(least))) * (width - left - right);
    // Each threshold is an edge between two bars, so that no bar mixes two tiers. The other edges are evenly spaced,
    // but are dropped where they come too close to a threshold.
    const step = (width - left - right) / BINS;
    const exact = limits.map(({ value }) => value).filter((value) => value > least && value < most);
    const grid = Array.from({ length: BINS - 1 }, (_, index) => back(to(least) + ((index + 1) / BINS) * (to(most) - to(least))));
    const edges = [least, ...exact, ...grid.filter((value) => exact.every((limit) => Math.abs(x(limit) - x(value)) > step / 2))]
      .sort((a, b) => a - b);
    const bins = new Array(edges.length).fill(0);
    list.forEach((value) => { bins[Math.max(edges.findLastIndex((edge) => edge <= value), 0)] += 1; });
    const tallest = Math.max(...bins);
    const bars = bins.map((count, index) => (count === 0 ? null : svg("rect", {
      class: "dist", x: x(edges[index]) + 0.5, width: Math.max(x(edges[index + 1] ?? most) - x(edges[index]) - 1, 1),
      y: bottom - Math.max((count / tallest) * (bottom - top), 1.5), height: Math.max((count / tallest) * (bottom - top), 1.5),
    })));
    const TIERS = ["bonus", "full", "partial"];
    let free = [0, 0];
    const lines = limits.filter(({ value }) => value >= least && value <= most).map(({ value, tier }) => {
      const text = `${TIERS[tier]} < ${number(value, unit)}`;
      const w = text.length * 6;
      const at = Math.min(Math.max(x(value), left), width - right - w);
      // Threshold labels go into two rows above the bars. Use the first row in which this label overlaps no other. If
      // there is none, omit the label: the table below the histogram lists the thresholds too.
      const row = at >= free[0] ? 0 : at >= free[1] ? 1 : -1;
      if (row >= 0) free = free.map((end, index) => (index === row ? at + w + 8 : end));
      return [svg("line", { class: "threshold", x1: x(value), x2: x(value), y1: top - 4, y2: bottom,
        "stroke-dasharray": ["", "6 3", "2 3"][tier] }),
      row < 0 ? null : svg("text", { x: at, y: 10 + 12 * row }, text)];
    });
    // Labels the thresholds that are off the axis, with an arrow at the left or right edge.
    const beyond = (side, list) => {
      if (!list.length) return null;
      const names = list.map(({ value, tier }) => `${TIERS[tier]} < ${number(value, unit)}`).join(", ");
      const text = side > 0 ? `${names} →` : `← ${names}`;
      const w = text.length * 6;
      const at = side > 0 ? width - right - w : left;
      const row = at >= free[0] ? 0 : 1;
      free = free.map((end, index) => (index === row ? at + w + 8 : end));
      return svg("text", side > 0 ? { x: width - right, y: 10 + 12 * row, "text-anchor": "end" } : { x: left, y: 10 + 12 * row }, text);
    };
    // Label the tallest bar to give a scale. Use a percentage if the page has only a sample of the values.
    const highest = svg("text", { x: width - right, y: top - 8, "text-anchor": "end" }, list.length === spread.count
      ? `highest bar: ${plural(tallest, "value")}` : `highest bar: ${Math.round((tallest / list.length) * 100)} %`);
    const outside = [beyond(-1, limits.filter(({ value }) => value < least)), beyond(1, limits.filter(({ value }) => value > most))];
    // Put the axis ticks at round values.
    const values = [];
    if (log) {
      for (let power = 10 ** Math.floor(Math.log10(least)); power <= most; power *= 10) values.push(power, 2 * power, 5 * power);
    } else {
      const gap = Math.max(L.step(most - least, width - left - right, 70), whole ? 1 : 0);
      for (let place = Math.ceil(least / gap - 1e-9); place * gap <= most * (1 + 1e-9); place += 1) values.push(place * gap);
    }
    let taken = -Infinity;
    const marks = values.filter((value) => value >= least && value <= most * (1 + 1e-9)).map((value) => {
      const text = number(+value.toPrecision(6), unit);
      const half = text.length * 3.1;
      const at = Math.min(Math.max(x(value), left + half), width - right - half);
      const tick = svg("line", { x1: x(value), x2: x(value), y1: bottom, y2: bottom + 4, stroke: "currentColor" });
      if (at - half < taken + 8) return tick;
      taken = at + half;
      return [tick, svg("text", { x: at, y: height - 5, "text-anchor": "middle" }, text)];
    });
    return svg("svg", { viewBox: `0 0 ${width} ${height}`, role: "img",
      "aria-label": `${name}: from ${number(list[0], unit)} to ${number(list.at(-1), unit)}, median ${number(spread.median, unit)}` },
    bars, svg("line", { x1: left, x2: width - right, y1: bottom, y2: bottom, stroke: "currentColor" }), lines.flat(), outside, highest, marks.flat());
  };

  // Parallel runs slow each other down, so the caption of a time metric says how many ran at once.
  const most = Math.max(...data.sweeps.map((sweep) => sweep.at_a_time), 1);
  const shared = (unit) => (most > 1 && unit === "ms" ? `, ${most} runs at a time` : "");
  const way = data.sweeps.every((sweep) => sweep.virtual) ? "in virtual time" : `of real processes${most > 1 ? `, ${most} at a time` : ""}`;
  const title = (name) => ({ total_msgs: "total messages", median_latency: "median latency" }[name] ?? name);

  const metric = (one) => {
    const { name, unit, values, worst, thresholds, tiers } = one;
    if (!values.count) return null;
    const facts = [["least", values.sorted[0]], ["median", values.median], ["p99", values.p99], ["greatest", values.sorted.at(-1)]];
    const limit = (threshold) => (threshold === undefined ? "" : isOffered(threshold) ? number(threshold, unit) : "not offered");
    return el("figure", {}, el("figcaption", {}, title(name) + shared(unit)), histogram(one),
      el("p", { class: "soft" }, `${plural(values.count, "value")}: `, facts.map(([key, value]) => `${key} ${number(value, unit)}`).join(" · ")),
      tiers ? el("table", { class: "numbers" }, el("thead", {}, el("tr", {}, ["tier", "below", "runs"].map((text) => el("th", { scope: "col" }, text)))),
        el("tbody", {}, ["bonus", "full credit", "partial credit", "no credit"].map((text, index) => el("tr", {},
          el("th", { scope: "row" }, text), el("td", {}, limit(thresholds[index])), el("td", {}, String(tiers[index])))))) : null,
      worst.length && worst[0].value > values.sorted[0] ? el("details", {}, el("summary", {}, "Worst seeds"), el("table", { class: "worst" }, el("tbody", {}, worst.map(
        ({ seed, value, command }) => el("tr", {}, el("th", { scope: "row" }, `seed ${seed}`), el("td", {}, number(value, unit)), el("td", {}, copy(command))))))) : null);
  };

  const SHOWN = 3;
  const listed = (list) => el("ul", {}, list.map(({ seed, kind, text, incomplete, command }) => el("li", {},
    el("b", { class: "bad" }, kind === "violation" ? "✗ violation" : "failed"), ` with seed ${seed}${incomplete ? " (incomplete)" : ""}: `,
    el("p", { class: "why" }, el("b", {}, "Why: "), L.quoted(text)), el("p", {}, copy(command)))));
  const failures = (sweep) => (sweep.failures.length ? el("div", { class: sweep.violations ? "violation" : "" },
    el("h3", { class: "bad" }, `${plural(sweep.violations, "violation")}, ${plural(sweep.failed - sweep.violations, "other failed run")}`),
    el("p", { class: "soft" }, "A failed run earns no credit, whatever its figures."),
    listed(sweep.failures.slice(0, SHOWN)),
    sweep.failures.length > SHOWN ? el("details", {}, el("summary", {}, `${sweep.failures.length - SHOWN} more`),
      listed(sweep.failures.slice(SHOWN))) : null,
    sweep.failed > sweep.failures.length ? el("p", {}, `and ${sweep.failed - sweep.failures.length} more`) : null) : null);

  const tone = violations ? ["bad", `✗ ${violations} VIOLATION${violations === 1 ? "" : "S"}`] : total < data.planned ? ["bad", "‖ INTERRUPTED"] : passed + excused < total ? ["bad", `${total - passed - excused} FAILED`]
    : excused ? ["excused", `${passed} PASSED, ${excused} EXCUSED`] : ["good", "✓ ALL PASSED"];
  // Builds the links to the configs that have failed runs.
  const wrong = () => {
    const list = data.sweeps.filter((sweep) => sweep.failed > 0);
    return list.length ? el("p", { id: "wrong", class: "bad" }, "Look at: ", list.flatMap((sweep) => [
      el("a", { href: `#${sweep.config}` }, `${sweep.config} (${sweep.violations ? `${plural(sweep.violations, "violation")}, ` : ""}${sweep.failed} of ${sweep.seeds} failed)`), " "])) : null;
  };
  const skipped = () => {
    const list = data.sweeps.filter((sweep) => sweep.skipped);
    return list.length ? el("p", { id: "skipped", class: "excused" }, "A fault was skipped, and so not tested, in: ",
      list.flatMap((sweep) => [el("a", { href: `#${sweep.config}` }, sweep.config), " "])) : null;
  };
  document.body.classList.add("sweep");
  document.body.append(
    el("header", {}, el("span", { id: "verdict", class: `badge ${tone[0]}` }, tone[1]),
      el("h1", {}, data.sweeps.length === 1 ? data.sweeps[0].config : `${data.sweeps.length} configs`),
      el("span", { class: "soft" }, `${total < data.planned ? `${total} of ${plural(data.planned, "run")}` : plural(total, "run")} ${way}, ${passed} passed, ${excused ? `${excused} excused, ` : ""}${violations} with a violation`),
      el("button", { id: "theme", "aria-label": "Light or dark", onclick: () => L.theme.toggle() }, "Light / dark")),
    el("main", {},
      data.sweeps.length > 1 ? [wrong(), skipped()] : null,
      data.sweeps.length > 1 ? el("nav", { class: "scroll", "aria-label": "configs" }, el("table", { class: "numbers" },
        el("thead", {}, el("tr", {}, ["config", "runs", "failed", ...(excused ? ["excused"] : []), "violations", "messages (median)", "failures (greatest)", "median latency", "longest request", "longest outage"].map(
          (text) => el("th", { scope: "col" }, text)))),
        el("tbody", {}, data.sweeps.map((sweep) => {
          const [messages, fails, , latency, longest, outage] = sweep.metrics;
          return el("tr", {}, el("th", { scope: "row" }, el("a", { href: `#${sweep.config}` }, sweep.config)), [
            sweep.seeds, sweep.failed, ...(excused ? [sweep.excused] : []), sweep.violations, number(messages.values.median), number(fails.values.sorted.at(-1)),
            number(latency.values.median, "ms"), number(longest.values.sorted.at(-1), "ms"), number(outage.values.sorted.at(-1), "ms"),
          ].map((text) => el("td", {}, String(text))));
        })))) : null,
      data.sweeps.map((sweep) => el("section", { id: sweep.config, "aria-label": sweep.config },
        el("h2", {}, `${sweep.config}: ${sweep.passed} of ${plural(sweep.seeds, "run")} passed ${sweep.seeds === 0 ? "" : `(${sweep.first === sweep.last ? `seed ${sweep.first}` : `seeds ${sweep.first} to ${sweep.last}`})`}`),
        sweep.incomplete ? el("p", { class: "bad incomplete" },
          `Incomplete: ${plural(sweep.incomplete, "run")} ended early, so the figures cover only a part of the test.`) : null,
        sweep.excused ? el("p", { class: "excused" },
          `Excused: ${plural(sweep.excused, "run")} (seed ${sweep.excused_seeds.join(", ")}${sweep.excused > sweep.excused_seeds.length ? ", …" : ""}). `,
          "The course would fail such a run, but no replica can pass its draw, because too many clients begin with a get. It keeps its tiers.") : null,
        sweep.skipped ? el("p", { class: "excused skipped" },
          `Not tested: a fault was skipped in ${plural(sweep.skipped.runs, "run")}. Seed ${sweep.skipped.seed}: `, L.quoted(sweep.skipped.text), ".") : null,
        failures(sweep),
        el("div", { class: "plots" }, sweep.metrics.map(metric))))));
  window.leasekv = { data };
})();
