// The texts beside the diagram: the causes of the run's result, the replicas' output, and the details of a band (a
// group of similar messages that is drawn as one shape). Links in these texts call `hooks` to move the diagram.
L.causes = (model, hooks) => {
  const { data, end } = model;
  const { el } = L;
  const results = data.end.results ?? {};
  const causes = Array.isArray(results.causes) ? results.causes : [];
  const link = (time, text, replica, target) => el("button", { class: "link", onclick: () => hooks.goToTime(time, replica, target) }, text);
  const requestLink = (id, ids = [id]) => el("button", {
    class: "link request", title: `Follow ${ids.map((it) => `#${it}`).join(" and ")}`, onclick: () => hooks.followRequests(ids),
  }, `#${id}`);
  const request = (id) => (model.requests.has(id) ? [" ", requestLink(id)] : []);

  // Splits a text at the requests' numbers, and at quotes, whose numbers are the replica's own.
  const atNumbers = (text) => String(text).split(/(`[^`]*`|"(?:[^"\\]|\\.)*"|(?<![^\s(])#\d+\b)/);
  const idOf = (part) => (/^#\d+$/.test(part) && model.requests.has(Number(part.slice(1))) ? Number(part.slice(1)) : undefined);
  const namedIn = (text) => [...new Set(atNumbers(text).flatMap((part) => idOf(part) ?? []))];
  const keyOf = (id) => model.attempts.key[model.requests.get(id).attempts[0]];
  // A text that names several requests to one key compares them, as it does with a get and the put that it missed. So
  // they are shown together.
  const withSameKey = (id, text) => namedIn(text).filter((other) => keyOf(other) === keyOf(id));
  // These causes repeat what the replica has printed, without quotes.
  const isEnding = (cause) => ["crash", "crash_at_start", "hang"].includes(cause.kind);

  // The evidence for a wrong value is its story, which ends with what the cause has said already.
  const isWrongValue = (cause) => ["incorrect", "not_linearizable"].includes(cause.kind)
    && (cause.evidence ?? []).some((it) => it.time_ns !== undefined);

  // Links the lines of the program that a text names. `moment` is the `replica` and the `time_ns` that the text is
  // about, if they are known. `plain` may add links to the rest.
  const withLines = (text, moment, plain = (part) => part) => L.quoted(text, (part) => part.split(/(?=\bline \d)/).map((it) => {
    const found = /^line \d/.test(it) && hooks.lineLink(it, moment);
    return found ? [found.link, plain(it.slice(found.length))] : plain(it);
  }));
  // Links the requests, too.
  const linked = (text, moment) => withLines(text, moment, (rest) => atNumbers(rest).map((part) => {
    const id = idOf(part);
    return id === undefined ? part : requestLink(id, [...new Set([id, ...withSameKey(id, text)])]);
  }));
  // Earlier releases stored only texts.
  const SEEN = "seen: ";
  const isSeen = (it) => String(it.text).startsWith(SEEN);
  const stopOf = (it) => {
    const [, option, second] = (!it.stop && /^seen: the debugger stops there with (--break \w+@([\d.]+))$/.exec(it.text)) || [];
    return it.stop ?? (option && { option, time_ns: Math.round(second * 1e9) });
  };
  // The moment at which the main cause suggests the debugger, and the excerpt that the terminal shows.
  const sights = (causes[0]?.evidence ?? []).filter(isSeen);
  const stopping = sights.find(stopOf);
  const stop = model.isReplica(model.number.get(stopping?.replica))
    ? { replica: model.number.get(stopping.replica), time: stopOf(stopping).time_ns, excerpt: sights.find((it) => it.seen?.main)?.seen.excerpt } : null;
  const sight = (it) => {
    if (stop && it === stopping) {
      return el("div", { id: "debug", class: "seen" },
        hooks.openStop ? [el("button", { class: "link", onclick: hooks.openStop }, `Source and variables of ${it.replica} at ${L.seconds(stop.time)}`), ". "] : null,
        "In the debugger: ", el("code", { class: "command" }, `${data.start.command} ${stopOf(it).option}`));
    }
    const { text = it.text.slice(SEEN.length), excerpt, states, main } = it.seen ?? {};
    const drawn = excerpt && L.excerpt(excerpt, hooks.excerptLink);
    const state = ({ name, value, replica, time_ns: time, since }) => el("div", {},
      el("code", {}, L.legible(`${name} = ${value}`)), linked(` in ${replica} at ${L.seconds(time)} (since ${since})`, { replica, time_ns: time }));
    const moment = excerpt ?? { replica: it.replica, time_ns: it.seen?.time_ns };
    return el("div", { class: "seen" }, el("i", {}, "Seen:"), " ", linked(text, moment), Array.isArray(states) ? states.filter(Boolean).map(state) : null,
      drawn && !(main && sights.includes(it)) ? el("details", {}, el("summary", {}, "source"), drawn) : drawn || null);
  };
  // A guess is set apart from what the run proves. Older results have only a text.
  const guess = ({ assumes, text }) => el("div", { class: "guess" }, el("i", {}, linked(`Guess, assuming that ${assumes}:`)), " ", linked(text));
  // The time of a piece of evidence leads to the messages that its replica has sent or received at that moment.
  const evidenceLink = ({ time_ns: time, replica: id }) => {
    const { from, to, sent, end: arrived } = model.messages;
    const replica = model.number.get(id);
    const target = model.during(time, time).filter((n) => (from[n] === replica && [sent[n], arrived[n]].includes(time)) || (to[n] === replica && arrived[n] === time));
    return link(time, L.seconds(time, 1e9), replica, target);
  };
  // Builds the list item for a cause and its evidence. A quote from a replica is shown in full.
  const item = (cause, index) => {
    const words = isEnding(cause) ? withLines : linked;
    // The findings after the main one are folded, which leaves room for the timeline.
    const all = (cause.evidence ?? []).filter(isSeen);
    const last = index === 0 ? Math.max(all.findIndex((finding) => finding.seen?.main), 0) : -1;
    const folded = all.filter((finding, at) => at > last && Number.isFinite(finding.seen?.time_ns));
    const seen = all.filter((finding) => !folded.includes(finding)).map(sight);
    const evidence = (cause.evidence ?? []).filter((it) => !isSeen(it)).map((it) => el("li", { class: it.guess ? "guessed" : null },
      it.time_ns === undefined ? null : [evidenceLink(it), " "], words(it.text), namedIn(it.text).includes(it.request) ? null : request(it.request)));
    if (cause.left_out) evidence.push(el("li", {}, `and ${cause.left_out} more like these`));
    const quote = (cause.quote ?? []).length ? el("pre", { class: "quote" }, L.legible(cause.quote.join("\n"))) : null;
    const more = evidence.length || quote || folded.length
      ? el("details", { open: index === 0 && !cause.hint && !crash && !all.length && evidence.length < 6 && !isWrongValue(cause) },
        el("summary", {}, "evidence"), folded.map(sight), quote, el("ul", {}, evidence)) : null;
    const explains = failed && !isHint(cause);
    const mark = !explains ? (cause.hint ? "Hint: " : "! ") : cause.hint ? "✗ probably: " : index === 0 ? "✗ " : "✗ and ";
    const guesses = Array.isArray(cause.guesses) ? cause.guesses : [];
    const fact = guesses.length ? cause.fact : cause.text;
    return el("li", { class: explains ? "bad cause" : "hint" }, fact ? [mark, words(fact)] : null, seen, guesses.map(guess), more);
  };
  // A hint is a cause that is only probable. If a failed run has no certain cause, its hints are shown first.
  const failed = data.end.complete && (!(data.end.passed || results.excused) || data.violations.length > 0) && causes.length > 0;
  // Guesses before the last certain cause are probable causes. Those behind it do not explain the failure.
  const lastCertain = causes.map((cause) => !cause.hint).lastIndexOf(true);
  const isHint = (cause) => cause.hint && (!failed || (lastCertain >= 0 && causes.indexOf(cause) > lastCertain));
  // A wrong value is not linearizable either, which is no further cause.
  const repeats = (cause) => cause.kind === "not_linearizable" && !isWrongValue(cause) && causes.some(isWrongValue);
  const sure = causes.filter((cause) => !isHint(cause) && !repeats(cause));
  // Whether the causes speak of a violation, so that the top of the page need not state it again.
  const tells = (violation) => failed && violation.kind !== "invariant"
    && causes.some((cause) => cause.kind === (violation.kind === "history" ? "not_linearizable" : violation.kind));
  const hints = causes.filter(isHint);
  // The time of the `When:` line: the main cause's earliest evidence, or the end of a wrong value's story. Undefined
  // if there is none.
  const times = (failed ? causes[0].evidence ?? [] : []).map((it) => it.time_ns).filter(Number.isFinite);
  const isStory = failed && isWrongValue(causes[0]);
  const began = times.length ? Math.min(...times) : undefined;
  const when = isStory ? Math.max(...times) : began;
  // The requests that the main cause names.
  const named = failed && !isEnding(causes[0]) ? namedIn(causes[0].text) : [];
  // If the main cause names one of the requests `ids`, returns it and those that the cause compares it with.
  const namedWith = (ids) => {
    const id = named.find((it) => ids.includes(it));
    return id === undefined ? [] : withSameKey(id, causes[0].text);
  };

  // The first replica that crashed or hangs, if that is the main cause.
  const [ending] = failed && isEnding(causes[0])
    ? (causes[0].evidence ?? []).filter((it) => model.isReplica(model.number.get(it.replica)) && Number.isFinite(it.time_ns)) : [];
  const isHang = causes[0]?.kind === "hang";
  const death = ending && data.faults.find((it) => it.kind === "died" && it.replica === ending.replica);
  const crash = ending && { replica: model.number.get(ending.replica), time: death?.time_ns ?? ending.time_ns, isHang };
  // Returns what that replica printed last. If the page lacks its output, the cause's quote stands in.
  const lastWords = () => {
    const MOST = 40;
    const restart = model.lives[crash.replica].downs.find(([, up]) => up > crash.time)?.[1] ?? Infinity;
    const lines = model.printed[crash.replica].filter((it) => it.time < restart).slice(-MOST);
    const quote = (causes[0].quote ?? []).map((text) => ({ text, error: true }));
    const isWhole = quote.slice(-1).every((last) => lines.some((it) => last.text.startsWith(it.text.replace(/…$/, ""))));
    const shown = isWhole || !quote.length ? lines : quote;
    return shown.length ? el("pre", { id: "last-words", class: "quote", tabindex: "0" }, shown.map((it) => el("span", { class: it.error ? "bad" : null }, `${L.legible(it.text)}\n`)))
      : el("p", { class: "soft" }, "Nothing.");
  };

  // Tables that break down the run's metrics, to show why it missed a performance tier.
  const table = (head, rows) => el("table", { class: "numbers" }, el("thead", {}, el("tr", {}, head.map((text) => el("th", { scope: "col" }, text)))),
    el("tbody", {}, rows.map((row) => el("tr", {}, row.map((cell) => el("td", {}, cell))))));
  const costs = () => {
    const PHASES = ["idle", "steady", "elections", "partitions"];
    const sum = (phases) => PHASES.reduce((all, phase) => all + (phases[phase] ?? 0), 0);
    const types = Object.entries(results.messages_by_phase ?? {}).sort((a, b) => sum(b[1]) - sum(a[1]));
    const parts = [];
    const part = (title, content) => parts.push(el("details", {}, el("summary", {}, title), el("div", { class: "scroll" }, content)));
    // The results list only the first of many requests.
    const counted = (title, count, head, rows) => part(`${title}: ${count}`,
      [count > rows.length ? el("p", { class: "soft" }, `The first ${rows.length} of ${count} are listed.`) : null, table(head, rows)]);
    if (types.length) {
      part("Messages by type and phase", table(["type", ...PHASES, "all"], types.map(([kind, phases]) => [kind,
        ...PHASES.map((phase) => String(phases[phase] ?? 0)), String(sum(phases))])));
    }
    const answers = results.duplicate_answers ?? [];
    if (answers.length) {
      counted("Answered twice", results.metrics?.duplicates ?? answers.length, ["request", "first by", "at", "again by", "at", "MID"],
        answers.map((it) => [request(it.request), it.first_by, L.seconds(it.first_s * 1e9), it.by, link(it.time_s * 1e9, L.seconds(it.time_s * 1e9)), it.MID]));
    }
    const never = results.unanswered_attempts ?? [];
    if (never.length) {
      counted("Never answered", results.unanswered ?? never.length, ["request", "", "asked", "last seen", "MID"],
        never.map((it) => [request(it.request), it.op, link(it.time_s * 1e9, L.seconds(it.time_s * 1e9)), it.last_seen, it.MID]));
    }
    return parts;
  };

  // The number of output lines shown before the selected time. Half as many are shown after it.
  const AROUND = 12;
  const printedAt = (replica, time) => {
    const lines = model.printed[replica] ?? [];
    const gaps = model.unprinted[replica].map(({ from, to, text }) => el("p", { class: "soft" }, `From ${L.seconds(from)} to ${L.seconds(to)}, ${text}.`));
    if (!lines.length) return null;
    const next = lines.findIndex((it) => it.time > time);
    const middle = next < 0 ? lines.length : next;
    const some = lines.slice(Math.max(middle - AROUND, 0), middle + AROUND / 2);
    return [el("h3", {}, "What it printed"), ...gaps, list(some, false)];
  };
  const list = (lines, named) => el("ol", { class: "printed" }, lines.map((it) => el("li", { class: it.error ? "bad" : null },
    link(it.time, L.seconds(it.time, 1e9), model.output.replica[it.line]),
    named ? ` ${model.name(model.output.replica[it.line])}: ` : " ", el("code", {}, L.legible(it.text)))));
  const lineList = (numbers) => {
    const { output } = model;
    const MOST = 300;
    const lines = numbers.slice(0, MOST).map((line) => ({ line, time: output.time[line], text: output.text[line], error: output.stderr[line] === 1 }));
    return [list(lines, true), L.more("p", numbers.length - MOST)];
  };

  const bandTitle = (band) => `${band.count} × ${data.kinds[band.kind]} ${model.name(band.from)} → ${model.name(band.to)}`;
  const bandFacts = (band) => [
    ["first", hooks.messageLink(band.first, L.seconds(band.begin, 1))],
    ["last", hooks.messageLink(band.last, L.seconds(model.messages.sent[band.last], 1))],
    ["fate", model.fateText(band.first)],
    ["the others", "are in the trace only"],
  ];
  const clamp = (time) => Math.min(Math.max(time, 0), end);
  return { sure: sure.map(item), hints: hints.map(item), causes, tells, isStory, named, namedWith, began, when, stop, crash, lastWords, costs, printedAt, lineList, bandTitle, bandFacts, clamp };
};
