// Explains the verdict in words, and says what to look at first. `told` holds the causes from `causes.js`. Links in the
// text call `hooks` to move the diagram.
L.story = (model, plots, told, hooks) => {
  const { data, end } = model;
  const { el, plural } = L;
  const results = data.end.results ?? {};

  const requestCount = (requests) => `${plural(requests.length, "request")} ${requests.length === 1 ? "was" : "were"}`;
  const list = (items) => (items.length > 1 ? `${items.slice(0, -1).join(", ")} and ${items.at(-1)}` : items[0] ?? "");
  const story = () => {
    // Start with the reasons why the run failed.
    const lines = [...told.sure];
    const go = (event) => el("button", { class: "link", onclick: () => hooks.goTo(event) }, L.seconds(event.time, 3e10));
    // Skip the first violation, because the page shows it in full just below this list.
    const untold = model.events.filter((event) => event.kind === "violation" && !told.tells(event.violation));
    untold.slice(1, 4).forEach((event) => {
      lines.push(el("li", { class: "bad" }, `✗ ${event.violation.name} at `, go(event), `: ${event.violation.text}`));
    });
    if (untold.length > 4) lines.push(el("li", { class: "bad" }, `✗ and ${plural(untold.length - 4, "more violation")}`));
    if (!data.end.complete && !data.violations.length) {
      // List no errors for an interrupted run, because the interruption itself may have caused them.
      lines.push(el("li", { class: "bad" }, `‖ The run was interrupted at ${L.seconds(end, 3e10)} and is not judged.`));
    } else if (results.excused) {
      lines.push(el("li", {}, `The course would fail this run, but ${results.errors?.[0]}. That is the only error, and it is not the replica's fault.`));
    } else if (!data.violations.length) {
      const texts = told.causes.flatMap((cause) => [cause.text, ...(cause.evidence ?? []).map((it) => it.text)]);
      const known = (error) => texts.includes(error.trim()) || /^replica \w+ (died|counts as (dead|died)|is closed)|incorrect messages or values:$/.test(error);
      (results.errors ?? []).filter((error) => !known(error)).forEach((error) => lines.push(el("li", { class: "bad" }, L.quoted(`✗ ${error}`))));
    }
    (results.warnings ?? []).forEach((warning) => lines.push(el("li", { class: "bad" }, L.quoted(`! ${warning}`))));
    if (results.jobs > 1) lines.push(el("li", {}, `${results.jobs} runs at a time: they share the machine, which affects these times.`));
    const goToKill = (kill) => go(model.events.find((e) => e.fault === kill));
    const stalls = [...model.standstills].sort((a, b) => b.to - b.from - (a.to - a.from)).slice(0, 3);
    stalls.sort((a, b) => a.from - b.from).forEach(({ from, to, kills, open }) => {
      lines.push(el("li", { class: "standstill" }, "Standstill from ",
        el("button", { class: "link", onclick: () => hooks.showAround(from) }, L.seconds(from, 3e10)),
        ` ${open ? "on" : `to ${L.seconds(to, 3e10)}`}: no put was acknowledged`,
        kills.flatMap((kill) => [`; it began before leader ${kill.replica} was killed at `, goToKill(kill)])));
    });
    const shorter = model.standstills.length - stalls.length;
    if (shorter) lines.push(el("li", { class: "standstill" }, `and ${plural(shorter, "shorter standstill")}`));
    plots.outages.filter(({ kill }) => !stalls.some((it) => it.kills.includes(kill))).forEach(({ kill, lasted, open }) => {
      lines.push(el("li", {}, `Leader ${kill.replica} killed at `, goToKill(kill), open
        ? ": no put was acknowledged any more" : `: the next put was acknowledged ${L.duration(lasted)} later`));
    });
    const longest = [...plots.slow].sort((a, b) => (b.done ?? Infinity) - b.made - ((a.done ?? Infinity) - a.made));
    const never = longest.filter((request) => request.done === null);
    const late = longest.filter((request) => request.done !== null);
    const link = (request) => el("button", { class: "link", onclick: () => hooks.followAttempts(request.attempts) }, `#${request.id}`);
    const links = (requests) => [...requests.slice(0, 5).flatMap((request) => [link(request), " "]),
      requests.length > 5 ? `and ${requests.length - 5} more` : null];
    const lacking = model.messageGaps.length ? "without an ok among the kept messages" : "never completed";
    if (never.length) lines.push(el("li", { class: "bad" }, data.end.complete ? `${requestCount(never)} ${lacking}: `
      : `${requestCount(never)} open when the run was ended here: `, links(never)));
    if (results.doomed) {
      lines.push(el("li", {}, `Doomed: ${plural(results.doomed, "attempt")}, sent to a replica at the moment of its kill; nobody could have answered.`));
    }
    if (late.length) {
      lines.push(el("li", {}, `${plural(late.length, "request")} took 50 ms or longer, the longest `,
        `${L.duration(late[0].done - late[0].made)}: `, links(late)));
    }
    lines.push(...told.hints);
    if (data.end.output_left_out) lines.push(el("li", {}, `Beyond the trace's limit: ${plural(data.end.output_left_out, "line")} of output`));
    const gaps = model.messageGaps.map(([from, to], at) => `${at ? " and" : ", including all"} from ${L.seconds(from)} to ${L.seconds(to)}`);
    if (data.end.left_out) lines.push(el("li", { class: "bad" }, `Beyond the trace's limit: ${plural(data.end.left_out, "message")}`, gaps));
    if (!lines.length) lines.push(el("li", { class: "good" }, "Nothing went wrong: every request was completed within 50 ms."));
    const missing = model.bands.reduce((rest, band) => rest - (band.count - 2), model.total - model.count);
    if (missing > 0) lines.push(el("li", {}, `Only in the trace: the last ${plural(missing, "message")}`));
    if (model.states.thinned) lines.push(el("li", {}, "Only in the trace: the replicas' logs, commits, leases and queues"));
    return lines;
  };
  // Each warning is a reason why the run ended early.
  const verdict = () => L.verdict({ violated: data.violations.length > 0, interrupted: !data.end.complete,
    excused: results.excused, passed: data.end.passed, incomplete: results.warnings?.length > 0 });
  const metrics = () => Object.entries(L.METRICS).map(([key, text]) => {
    const { value, grade, style } = L.graded({ ...results, passed: data.end.passed }, key);
    return el("div", { class: "metric" }, el("dt", {}, text), el("dd", {}, value), el("dd", { class: style }, grade));
  });
  const whoLed = () => {
    const led = new Map();
    model.reigns.forEach(({ from, to, leader }) => led.set(leader, (led.get(leader) ?? 0) + to - from));
    const parts = [...led].filter(([, time]) => time >= 5e7).map(([leader, time]) => `${model.name(leader)} ${L.seconds(time, 3e10)}`);
    const turns = model.events.filter((event) => event.kind === "election").length;
    if (!parts.length) return "Nobody led.";
    const rival = model.reigns.find((it) => it.row > 0);
    const most = model.reigns.reduce((rows, it) => Math.max(rows, it.row + 1), 1);
    // Leaders of different terms are normal during a partition.
    const terms = new Map(model.reigns.map((it) => [it.told, it.leader]));
    const differ = model.reigns.every((it) => it.told !== null && terms.get(it.told) === it.leader) ? " in different terms" : "";
    const atOnce = rival ? ` ${most > 2 ? "Up to " : ""}${most} at once${differ}, first at ${L.seconds(rival.from, 3e10)}.` : "";
    // If the replicas do not report their state, the leader can only be inferred from their messages.
    return model.toldAnything ? `Led: ${list(parts)}; ${plural(turns, "election")}.${atOnce}`
      : `Led, by the messages: ${list(parts)}; ${plural(turns, "turn")}.${atOnce}`;
  };

  return { story, verdict, metrics, whoLed };
};
