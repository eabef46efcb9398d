// The index of a suite's pages. Lists each test with its verdict and its grades, and links to its page.
(() => {
  const data = L.readData();
  const { el, plural } = L;
  const { tests } = data;
  const keys = Object.keys(L.METRICS);
  const results = tests.flatMap((test) => test.result ?? []);
  const [passed, excused] = ["passed", "excused"].map((key) => results.filter((it) => it[key]).length);
  const failed = results.length - passed - excused;
  const [tone, word] = results.length < tests.length ? ["bad", "‖ INTERRUPTED"] : failed ? ["bad", `${failed} FAILED`]
    : excused ? ["excused", `${passed} PASSED, ${excused} EXCUSED`] : ["good", "✓ ALL PASSED"];

  const metric = (result, key) => {
    const { value, grade, style } = L.graded(result, key);
    return el("td", {}, value, " ", el("span", { class: style }, grade));
  };
  // A test that was interrupted has a page, but no result.
  const rows = ({ name, page, result }) => {
    const [style, verdict] = result || page ? L.verdict(result ?? { interrupted: true }) : ["soft", "not run"];
    return el("tbody", {},
      el("tr", {}, el("th", { scope: "row" }, page ? el("a", { href: encodeURIComponent(page) }, L.legible(name)) : L.legible(name)),
        el("td", { class: `verdict ${style}` }, verdict),
        result ? [keys.map((key) => metric(result, key)), el("td", {}, result.seed)] : el("td", { colspan: keys.length + 1 })),
      [["Why: ", result?.why], ["Hint: ", result?.skipped]].filter(([, text]) => text).map(([label, text]) =>
        el("tr", {}, el("td"), el("td", { class: "why", colspan: keys.length + 2 }, el("b", {}, label), L.quoted(text)))));
  };

  document.body.append(
    el("header", {}, el("span", { id: "verdict", class: `badge ${tone}` }, word),
      el("h1", {}, plural(tests.length, "test")),
      el("span", { class: "soft" }, `${L.legible(data.program)} · ${passed} passed, ${excused ? `${excused} excused, ` : ""}${failed} failed`),
      el("button", { id: "theme", "aria-label": "Light or dark", onclick: () => L.theme.toggle() }, "Light / dark")),
    el("main", {},
      el("div", { class: "scroll whole" }, el("table", { id: "tests", class: "numbers" },
        el("thead", {}, el("tr", {}, ["test", "verdict", ...Object.values(L.METRICS), "seed"].map((text) => el("th", { scope: "col" }, text)))),
        tests.map(rows))),
      data.at_a_time > 1 ? el("p", { class: "soft" }, `${data.at_a_time} runs at a time: they share the machine, which affects these times.`) : null));
  window.leasekv = { data };
})();
