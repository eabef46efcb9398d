// The section that shows a Python replica at a moment: the line at which it was, its callers, and its variables.
//
// A moment has the `replica`, its `time`, a `title`, and the `stack` that it ran, which `verb` describes. `point` and
// `since` select the variables and the marked changes; see `variables.js`.
L.code = (model, hooks) => {
  const { data, messages } = model;
  const { el } = L;
  const options = data.start.options ?? {};
  const code = data.code?.sources.length ? data.code : null;

  // Says whether the page contains source code, or how to get it.
  const notice = () => {
    const option = el("code", {}, "--no-source");
    const say = (...parts) => el("p", { id: "notice", class: "soft" }, parts);
    if (code) {
      return say(el("b", {}, `This page contains the program's source code${code.watched_until === null ? "" : " and variables"}.`),
        " To share it without them, make it with ", option, ".");
    }
    if (options.source === false) return say("The program's source code and variables were left out with ", option, ".");
    if (data.code || !options.virtual || options.replica !== null) return null;
    return say("This page is made from a trace. Its causes and tracebacks may quote source code and variables, which ", option,
      " leaves out. For each message's line and variables: ", el("code", {}, `${data.start.command} --report report.html`));
  };
  if (!code) return { notice, section: null, ofMessage: () => null, ofLane: () => null, endOf: () => null, clear: () => {}, focus: () => {} };

  const { sends, reads } = messages.code;
  const source = L.source(code.sources);
  const placesOf = (stack) => code.stacks[stack] ?? [];
  const placeText = (place) => `${source.name(place)}${place[2] === "<module>" ? "" : ` in ${place[2]}`}`;
  const variables = L.variables(code.variables, {
    placeLink: (stack) => (placesOf(stack)[0] ? el("button", { class: "link", onclick: () => {
      showStacks([...stacksOf(current), ["changed at", stack]], true);
      source.listing.scrollIntoView({ block: "nearest" });
    } }, source.name(placesOf(stack)[0])) : null),
    timeLink: (replica, time, stack) => el("button", { class: "link", onclick: () => {
      hooks.goToTime(time, replica);
      show([{ ...atTime(replica, time), stack, verb: "changed at" }]);
      focus();
    } }, L.seconds(time)),
  });

  // For each replica, the messages on this page that it read, in the order in which it read them.
  const readBy = Array.from({ length: model.replicas }, () => []);
  reads.forEach((read, n) => { if (read) readBy[messages.to[n]]?.push({ n, stack: read[0], order: read[1], time: read[2] }); });
  readBy.forEach((list) => list.sort((a, b) => a.order - b.order));
  const readText = (read) => `it read ${data.kinds[messages.kind[read.n]]} from ${model.name(messages.from[read.n])} at ${L.seconds(read.time, 1)}`;

  const atSend = (n) => {
    const [[stack, order, time, queued], replica] = [sends[n], messages.from[n]];
    return { replica, time, stack, queued, verb: "sent at", title: `${model.name(replica)} sends it`, point: { order },
      since: readBy[replica].findLast((it) => it.order < order), when: `at ${L.seconds(time, 1)}` };
  };
  const afterRead = (n) => {
    const replica = messages.to[n];
    const index = readBy[replica].findIndex((it) => it.n === n);
    const [since, next] = [readBy[replica][index], readBy[replica][index + 1]];
    const isWatched = next && next.time <= code.watched_until;
    const until = Math.min(code.watched_until ?? 0, model.end);
    return { replica, time: since.time, stack: since.stack, verb: "read at", title: `${model.name(replica)} reads it`, since,
      point: isWatched ? { order: next.order } : { time: until }, when: isWatched ? `before ${readText(next)}` : `at ${L.seconds(until, 1)}` };
  };
  // Returns how a replica ended, if it crashed, exited or hangs.
  const endOf = (replica) => {
    const { exceptions = [], exit, hang = null } = code.replicas[replica] ?? {};
    const last = exceptions.find((it) => it.last);
    const end = last ? { ...last, verb: `${last.text}, raised at` } : exit ? { ...exit, verb: "exits at" }
      : hang === null ? null : { time: code.replicas[replica].wait?.time ?? 0, stack: hang, verb: "hangs at" };
    const place = end && placesOf(end.stack)[0];
    return end && { ...end, view: () => (place ? [el("p", {}, `${end.verb} `, opener(placeText(place))), source.excerpt(place, 5)] : el("p", {}, end.text)) };
  };
  const atTime = (replica, time) => {
    const [end, wait] = [endOf(replica), code.replicas[replica]?.wait];
    const isRestarted = end && model.lives[replica].downs.some(([, up]) => end.time < up && up <= time);
    const since = readBy[replica].findLast((it) => it.time <= time);
    const sent = model.order.findLast((n) => messages.from[n] === replica && sends[n] && sends[n][2] <= time);
    const known = [since && { ...since, verb: `read a message at ${L.seconds(since.time)}, at` },
      sent !== undefined && { time: sends[sent][2], stack: sends[sent][0], verb: `sent a message at ${L.seconds(sends[sent][2])}, at` },
      wait && { ...wait, verb: `its last wait, at ${L.seconds(wait.time)}, is at` }].filter((it) => it && it.time <= time);
    const { stack, verb } = (end && end.time <= time && !isRestarted ? end : known.sort((a, b) => a.time - b.time).at(-1)) ?? {};
    return { replica, time, stack, verb, title: model.name(replica), point: { time }, since, when: `at ${L.seconds(time, 1)}` };
  };

  const tabs = el("span", { class: "group", role: "group", "aria-label": "replica" });
  const stacks = el("div", { id: "stacks" });
  const state = el("div", { id: "variables", tabindex: "0", role: "region", "aria-label": "variables" });
  const section = el("section", { id: "code", tabindex: "-1", "aria-label": "source and variables" },
    el("div", { class: "row" }, el("h2", {}, "Source and variables"), tabs, el("span", { class: "spring" }), source.picker),
    el("div", {}, stacks, source.listing), state);
  let current = null;
  const focus = () => {
    section.focus({ preventScroll: true });
    section.scrollIntoView({ block: "nearest" });
  };
  const opener = (text) => el("button", { class: "link", onclick: focus }, text);
  // Makes buttons of which one is pressed.
  const choices = (within, items) => items.map(([text, act]) => {
    const button = el("button", { class: "choice", "aria-pressed": "false", onclick: () => {
      within.querySelectorAll(".choice").forEach((other) => other.setAttribute("aria-pressed", String(other === button)));
      act();
    } }, text);
    return button;
  });

  const stacksOf = ({ verb, stack, queued }) => [["queued at", queued], [verb, stack]].filter(([, it]) => Number.isInteger(it));
  // Lists call stacks, and marks the innermost place of the first one, or of the last.
  const showStacks = (list, ofLast = false) => {
    const rows = list.map(([verb, stack]) => {
      const places = placesOf(stack);
      const buttons = choices(stacks, places.filter(Boolean).map((place) => [placeText(place), () => source.show(place)]));
      return el("p", {}, `${verb} `, buttons.length ? buttons.map((it, index) => [["", ", called from "][index] ?? " ← ", it]) : "an unknown line",
        places.at(-1) === null ? " ← …" : null);
    });
    stacks.replaceChildren(...rows);
    const first = rows.at(ofLast ? -1 : 0)?.querySelector("button");
    if (first) first.click();
    else source.show(null);
  };
  const gaps = () => code.gaps.map((text) => el("p", { class: "soft" }, text));
  const isWatched = ({ time }) => code.watched_until !== null && time <= code.watched_until;
  const whyUnwatched = ({ replica }) => {
    const until = code.watched_until;
    if (until !== null) {
      return [el("p", {}, "Variables were watched only up to ",
        el("button", { class: "link", onclick: () => { hooks.goToTime(until, replica); focus(); } }, L.seconds(until)), "."), gaps()];
    }
    const isGood = data.end.passed || data.end.results?.excused;
    return [el("p", {}, isGood ? "No variables: they are watched only in the replay of a failed run, and this run has not failed."
      : "No variables: this run has no watched replay."), gaps()];
  };
  const showMoment = (moment) => {
    current = moment;
    showStacks(stacksOf(moment));
    const { replica, point, since, when, time } = moment;
    const parts = [el("h3", {}, `Variables of ${model.name(replica)}${isWatched(moment) ? ` ${when}` : ""}`)];
    if (isWatched(moment)) {
      const { rows, isQuiet } = variables.at(replica, point, since);
      const start = since ? readText(since) : "it started";
      parts.push(rows.length ? [el("p", { class: "soft" }, isQuiet ? `None has changed since ${start}. ● marks the last changes before that.`
        : `● changed since ${start}`), variables.table(replica, rows)] : el("p", {}, "It has no variables at this time."));
    } else {
      parts.push(whyUnwatched(moment));
    }
    const caught = (code.replicas[replica]?.exceptions ?? []).filter((it) => !it.last && it.time <= time && placesOf(it.stack)[0]);
    if (caught.length) {
      parts.push(el("h3", {}, "Exceptions that it caught"), el("ul", { class: "items" }, caught.map((it) => el("li", {},
        `${it.text}, ${it.count > 1 ? `${it.count} times, last ` : ""}at ${L.seconds(it.time)}, `,
        el("button", { class: "link", onclick: () => showStacks([...stacksOf(moment), ["raised at", it.stack]], true) }, source.name(placesOf(it.stack)[0]))))));
    }
    state.replaceChildren(el("div", {}, parts));
    state.scrollTop = 0;
  };
  const clear = (...why) => {
    tabs.replaceChildren();
    showStacks([]);
    state.replaceChildren(el("div", {}, why.length ? why : [el("p", { class: "soft" }, "Choose a message or a place on a lane in the diagram."), gaps()]));
  };
  // Shows the first of some moments, with a button for each. Returns a short form of it for the details.
  const show = (moments) => {
    tabs.replaceChildren(...choices(tabs, moments.map((moment) => [moment.title, () => showMoment(moment)])));
    tabs.firstChild.click();
    const [moment] = moments;
    const [verb, stack] = stacksOf(moment)[0] ?? [];
    const [place] = placesOf(stack);
    const { rows = [], isQuiet } = isWatched(moment) ? variables.at(moment.replica, moment.point, moment.since) : {};
    const changed = isQuiet ? [] : rows.filter((row) => row.isChanged).slice(0, 4);
    return el("div", { id: "place" },
      place ? [el("p", {}, `${verb} `, opener(placeText(place))), source.excerpt(place, 2)] : null,
      el("ul", { class: "items recent" }, changed.map((row) => el("li", {}, `● ${variables.summary(row)}`))),
      el("p", {}, el("button", { id: "open-code", onclick: focus }, rows.length ? "Source and variables ↓" : "Source ↓")));
  };
  const ofMessage = (n) => {
    const moments = [sends[n] && atSend(n), reads[n] && afterRead(n)].filter(Boolean);
    if (moments.length) return show(moments);
    const why = () => (model.isReplica(messages.from[n]) ? [el("p", {}, "The line that sent this message is not known."), gaps()]
      : [el("p", {}, "A client sent this message, and no replica was seen to read it."), gaps()]);
    clear(why());
    return el("div", { id: "place", class: "soft" }, why());
  };

  return { notice, section, ofMessage, ofLane: (replica, time) => show([atTime(replica, time)]), endOf, clear, focus };
};
