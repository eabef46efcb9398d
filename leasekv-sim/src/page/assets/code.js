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
  if (!code) {
    const none = () => null;
    return { notice, section: null, ofMessage: none, effectsOf: none, ofLane: none, ofStep: none, endOf: none, lineLink: none, excerptLink: none, clear: none, focus: none };
  }

  const { sends, reads } = messages.code;
  const source = L.source(code.sources);
  // A stack is its number, or a list of places.
  const placesOf = (stack) => (Array.isArray(stack) ? stack : code.stacks[stack] ?? []);
  const placeText = (place) => `${source.name(place)}${(place[2] ?? "<module>") === "<module>" ? "" : ` in ${place[2]}`}`;
  // The locals of a program vanish while its last exception leaves their functions. They stay here, to explain it.
  code.replicas.forEach(({ exceptions, exit }, replica) => {
    const end = (exceptions.find((it) => it.last) ?? exit)?.time;
    const isUnwound = ([, time, , edit]) => edit === null && time >= end && time < end + 1e6;
    if (end !== undefined) code.variables[replica].list.forEach((it) => { it.changes = it.changes.filter((change) => !isUnwound(change)); });
  });
  const variables = L.variables(code.variables, {
    placeLink: (stack) => (placesOf(stack)[0] ? el("button", { class: "link", onclick: () => {
      showStacks([...stacksOf(current), ["changed at", stack]], true);
      source.listing.scrollIntoView({ block: "nearest" });
    } }, source.name(placesOf(stack)[0])) : null),
    timeLink: (replica, time, stack) => el("button", { class: "link", onclick: () => {
      hooks.goToTime(time, replica);
      show([{ ...atTime(replica, time), stack, verb: "changed at", queued: null, depth: 0 }]);
      focus();
    } }, L.seconds(time)),
  });

  // For each replica, the messages on this page that it read, in the order in which it read them.
  const readBy = Array.from({ length: model.replicas }, () => []);
  reads.forEach((read, n) => { if (read) readBy[messages.to[n]]?.push({ n, stack: read[0], order: read[1], time: read[2] }); });
  readBy.forEach((list) => list.sort((a, b) => a.order - b.order));
  const readText = (read) => `it read ${data.kinds[messages.kind[read.n]]} from ${model.name(messages.from[read.n])} at ${L.seconds(read.time, 1)}`;

  // Most programs send everything from one helper. Returns how many places of a stack are such helpers: those that
  // other callers use for other types of messages.
  const origin = ([stack, , , queued]) => queued ?? stack;
  const kindsOf = new Map();
  sends.forEach((send, n) => {
    if (send) kindsOf.set(origin(send), (kindsOf.get(origin(send)) ?? new Set()).add(messages.kind[n]));
  });
  const helpers = (stack) => {
    const [places, kinds] = [placesOf(stack).filter(Boolean).map(String), kindsOf.get(stack)];
    const shared = ([other, otherKinds]) => {
      if (otherKinds.size === kinds.size && [...kinds].every((it) => otherKinds.has(it))) return 0;
      return places.findIndex((place, depth) => place !== String(placesOf(other)[depth]));
    };
    return [...kindsOf].reduce((most, it) => Math.max(most, shared(it)), 0);
  };

  const atSend = (n) => {
    const [[stack, order, time, queued], replica] = [sends[n], messages.from[n]];
    return { replica, time, stack, queued, depth: helpers(origin(sends[n])), verb: "sent at", point: { order },
      title: `${model.name(replica)} sends ${data.kinds[messages.kind[n]]} to ${model.name(messages.to[n])}`,
      since: readBy[replica].findLast((it) => it.order < order), when: `at ${L.seconds(time, 1)}` };
  };
  const afterRead = (n) => {
    const replica = messages.to[n];
    const index = readBy[replica].findIndex((it) => it.n === n);
    const [since, next] = [readBy[replica][index], readBy[replica][index + 1]];
    const isWatched = next && next.time <= code.watched_until;
    const until = Math.min(code.watched_until ?? 0, model.end);
    return { replica, time: since.time, stack: since.stack, verb: "read at", isRead: true, since,
      title: `${model.name(replica)} reads ${data.kinds[messages.kind[n]]} from ${model.name(messages.from[n])}`,
      point: isWatched ? { order: next.order } : { time: until }, when: `after this read, at ${L.seconds(isWatched ? next.time : until, 1)}` };
  };
  const lastStep = (replica) => Math.max(code.replicas[replica].wait?.time ?? 0, readBy[replica].at(-1)?.time ?? 0,
    sends.findLast((send, n) => send && messages.from[n] === replica)?.[2] ?? 0);
  // Returns how a replica ended, if it crashed, exited or hangs.
  const endOf = (replica) => {
    const { exceptions = [], exit, hang = null } = code.replicas[replica] ?? {};
    const last = exceptions.find((it) => it.last);
    const end = last ? { ...last, verb: `${last.text}, raised at` } : exit ? { ...exit, verb: "exits at" }
      : hang === null ? null : { time: lastStep(replica), stack: hang, verb: "hangs at" };
    const place = end && placesOf(end.stack)[0];
    const open = () => {
      hooks.goToTime(end.time, replica);
      show([{ ...atTime(replica, end.time), stack: end.stack, verb: end.verb, queued: null, depth: 0 }]);
    };
    return end && { ...end, view: () => (place ? [el("p", {}, `${end.verb} `, opener(placeText(place), open)), source.excerpt(place, 5)] : el("p", {}, end.text)) };
  };
  const atTime = (replica, time) => {
    const [end, wait] = [endOf(replica), code.replicas[replica]?.wait];
    const isRestarted = end && model.lives[replica].downs.some(([, up]) => end.time < up && up <= time);
    const since = readBy[replica].findLast((it) => it.time <= time);
    const sent = model.order.findLast((n) => messages.from[n] === replica && sends[n] && sends[n][2] <= time);
    const known = [since && { ...since, verb: `last read a message at ${L.seconds(since.time)}, at` },
      sent !== undefined && { ...atSend(sent), verb: `last sent a message at ${L.seconds(sends[sent][2])}, at` },
      wait && { ...wait, verb: `its last wait, at ${L.seconds(wait.time)}, is at` }].filter((it) => it && it.time <= time);
    const hasEnded = end && end.time <= time && !isRestarted;
    const { stack, verb, queued, depth } = (hasEnded ? end : known.sort((a, b) => a.time - b.time).at(-1)) ?? {};
    // The replay stops short of a hang, so a replica that has ended keeps its last known variables.
    const until = code.watched_until;
    if (hasEnded && until !== null && until < time) {
      return { ...atTime(replica, until), stack, verb, queued, depth, when: `as last watched, at ${L.seconds(until, 1)}` };
    }
    return { replica, time, stack, verb, queued, depth, title: model.name(replica), point: { time }, since, when: `at ${L.seconds(time, 1)}` };
  };

  const tabs = el("span", { class: "group", role: "group", "aria-label": "replica" });
  const stacks = el("div", { id: "stacks" });
  const state = el("div", { id: "variables", tabindex: "0", role: "region", "aria-label": "variables" });
  const section = el("section", { id: "code", class: code.watched_until === null && "unwatched", tabindex: "-1", "aria-label": "source and variables" },
    el("div", { class: "row" }, el("h2", {}, "Source and variables"), tabs, el("span", { class: "spring" }), source.picker),
    el("div", {}, stacks, source.listing), state);
  let current = null;
  const focus = () => {
    section.focus({ preventScroll: true });
    section.scrollIntoView({ block: "nearest" });
  };
  const opener = (text, open) => el("button", { class: "link", onclick: () => {
    open();
    focus();
  } }, text);
  // Makes buttons of which one is pressed.
  const choices = (within, items) => items.map(([text, act]) => {
    const button = el("button", { class: "choice", "aria-pressed": "false", onclick: () => {
      within.querySelectorAll(".choice").forEach((other) => other.setAttribute("aria-pressed", String(other === button)));
      act();
    } }, text);
    return button;
  });

  const stacksOf = ({ verb, stack, queued, depth }) => [["queued at", queued, depth], [verb, stack, depth]].filter(([, it]) => Number.isInteger(it));
  // Lists call stacks, each as `[verb, stack, depth]`. Marks the place at that depth in the first one, or in the last.
  const showStacks = (list, ofLast = false) => {
    const rows = list.map(([verb, stack]) => {
      const places = placesOf(stack);
      const buttons = choices(stacks, places.filter(Boolean).map((place) => [placeText(place), () => source.show(place)]));
      return el("p", {}, `${verb} `, buttons.length ? buttons.map((it, index) => [["", ", called from "][index] ?? " ← ", it]) : "an unknown line",
        places.at(-1) === null ? " ← …" : null);
    });
    stacks.replaceChildren(...rows);
    const first = rows.at(ofLast ? -1 : 0)?.querySelectorAll("button")[list.at(ofLast ? -1 : 0)[2] ?? 0];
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
        el("button", { class: "link", onclick: () => showStacks([...stacksOf(moment), ["raised at", it.stack]], true) }, source.name(placesOf(it.stack)[0])))),
      L.more("li", code.replicas[replica].exceptions_left_out)));
    }
    state.replaceChildren(el("div", {}, parts));
    state.scrollTop = 0;
  };
  const clear = (...why) => {
    current = null;
    tabs.replaceChildren();
    showStacks([]);
    state.replaceChildren(el("div", {}, why.length ? why : [el("p", { class: "soft" }, "Choose a message or a place on a lane in the diagram."), gaps()]));
  };
  // Shows the first of some moments, with a button for each. Returns a short form of it for the details.
  const show = (moments) => {
    tabs.replaceChildren(...choices(tabs, moments.map((moment) => [moment.title, () => showMoment(moment)])));
    tabs.firstChild.click();
    const [moment] = moments;
    const [verb, stack, depth = 0] = stacksOf(moment)[0] ?? [];
    const place = placesOf(stack)[depth];
    const through = depth ? el("span", { class: "soft" }, `, through ${placesOf(stack)[depth - 1][2]}`) : null;
    return el("div", { id: "place" },
      place ? [el("p", {}, `${verb} `, opener(placeText(place), () => show(moments)), through), source.excerpt(place, 2)] : null,
      // The details list the changes after a read under a heading of their own.
      isWatched(moment) && !moment.isRead ? changeList(moment) : null,
      el("p", {}, el("button", { id: "open-code", onclick: focus }, isWatched(moment) ? "Source and variables ↓" : "Source ↓")));
  };
  // Lists the variables that changed up to a moment, since the replica's last read. `null` if there are none.
  const changeList = ({ replica, point, since }) => {
    const MOST = 5;
    const { rows, isQuiet } = variables.at(replica, point, since);
    const changed = isQuiet ? [] : rows.filter((row) => row.isChanged);
    return changed.length ? el("ul", { class: "items recent" }, changed.slice(0, MOST).map((row) => el("li", {}, `● ${variables.summary(row)}`)),
      L.more("li", changed.length - MOST)) : null;
  };
  // Returns what changed in the receiver of a message until its next read; `null` if that was not watched.
  const effectsOf = (n) => {
    const moment = reads[n] && afterRead(n);
    if (!moment || !isWatched(moment)) return null;
    const open = () => [...tabs.children].find((it) => it.textContent === moment.title)?.click();
    return el("div", { id: "effects" }, changeList(moment), el("p", {}, opener(`Variables of ${model.name(moment.replica)} after it read this`, open)));
  };
  // Shows the step of a replica that begins at `time`, given in whole microseconds: a message that it read, or else the
  // time itself. The line of `excerpt`, if any, is marked.
  const ofStep = (replica, time, excerpt) => {
    const read = readBy[replica]?.find((it) => it.time >= time && it.time < time + 1000);
    show([read ? afterRead(read.n) : atTime(replica, time)]);
    if (excerpt) mark(placeOf(excerpt));
  };
  const mark = (place) => showStacks([...(current ? stacksOf(current) : []), ["the cause names", [place]]], true);
  const placeOf = (excerpt) => [code.sources.findIndex((it) => it.name === excerpt.file), excerpt.line];
  // Links to a place. If `moment` has a replica's ID and a time, the variables are those of that moment. Otherwise there
  // are none, because those of an earlier selection would mislead.
  const placeLink = (text, place, moment) => opener(text, () => {
    const [replica, time] = [model.number.get(moment?.replica), moment?.time_ns];
    if (model.isReplica(replica) && Number.isFinite(time)) {
      hooks.goToTime(time, replica);
      show([atTime(replica, time)]);
    } else {
      clear();
    }
    mark(place);
  });
  const excerptLink = (text, excerpt) => placeLink(text, placeOf(excerpt), excerpt);
  // Reads `line 7` or `line 7 of raft.py` at the start of a text. Returns the length of those words, and a
  // link; or `null` if the page has no such line.
  const lineLink = (text, moment) => {
    const [words, number] = /^line (\d+)/.exec(text);
    const named = code.sources.map((it) => ` of ${it.name}`).map((it) => (text.startsWith(it, words.length) ? it.length : 0));
    const more = Math.max(...named);
    const isBare = code.sources.length === 1 && !/^ (of|column) /.test(text.slice(words.length));
    const place = [named.indexOf(more), Number(number)];
    if (!(more || isBare) || !(place[1] <= code.sources[place[0]].lines?.length)) return null;
    const length = words.length + more;
    return { length, link: placeLink(text.slice(0, length), place, moment) };
  };
  const ofMessage = (n) => {
    const moments = [sends[n] && atSend(n), reads[n] && afterRead(n)].filter(Boolean);
    if (moments.length) return show(moments);
    const why = () => (model.isReplica(messages.from[n]) ? [el("p", {}, "The line that sent this message is not known."), gaps()]
      : [el("p", {}, "A client sent this message, and no replica was seen to read it."), gaps()]);
    clear(why());
    return el("div", { id: "place", class: "soft" }, why());
  };

  return { notice, section, ofMessage, effectsOf, ofLane: (replica, time) => show([atTime(replica, time)]), ofStep, endOf, lineLink, excerptLink, clear, focus };
};
