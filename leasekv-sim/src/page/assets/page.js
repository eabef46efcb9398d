// The entry point of a run's page. Builds everything around the diagram: filters, details and keyboard shortcuts.
(() => {
  const data = L.readData();
  const model = L.model(data);
  const { messages, attempts, end } = model;
  const { el, plural } = L;
  const config = data.start.config ?? {};
  const live = el("p", { class: "sr", "aria-live": "polite", id: "live" });
  const say = (text) => { live.textContent = text; };
  const selection = L.selection(model, drawSelection);
  const { state } = selection;

  const canvas = el("canvas", {
    id: "diagram", tabindex: "0", role: "application", "aria-describedby": "keys",
    "aria-label": `Space-time diagram with ${model.lanes} lanes and ${model.count} messages`,
  });
  const overviewCanvas = el("canvas", { id: "overview", role: "img",
    "aria-label": "Who led, faults and waiting requests over the whole run; the tables below have the numbers" });
  const latencyCanvas = el("canvas", { id: "latency", role: "img", "aria-label": "Latency of every answer over time" });
  const rateCanvas = el("canvas", { id: "rate", role: "img", "aria-label": "Messages a second by type" });
  const panel = el("aside", { id: "panel", "aria-label": "details", tabindex: "-1" });
  const tip = el("div", { id: "tip", role: "tooltip", hidden: true });
  const where = el("span", { id: "where", class: "soft" });
  const shownCount = el("span", { id: "shown", class: "soft" });

  // Scrolls the page to the diagram, because the link that has changed it may be far away.
  const reveal = () => canvas.parentElement.scrollIntoView({ block: "nearest" });
  // Completes a jump to `time`, after the diagram has moved there. `target` has the messages that it must show.
  const arrive = (time, target = []) => {
    const { from, to } = diagram.view;
    const bands = model.bands.filter((band) => band.stop >= from && band.begin <= to);
    selection.jump(time, target, [...model.during(from, to), ...bands.map((band) => band.first)]);
  };
  // Returns the requests that a violation is about.
  const requestsOf = ({ mids = [], violation }) => [
    ...mids.map((mid) => attempts.request[model.byMid.get(mid)]), ...(violation?.operations ?? []).map((it) => it.request)];
  const attemptsOf = (ids) => [...new Set(ids)].flatMap((id) => model.requests.get(id)?.attempts ?? []);
  const followRequests = (ids) => followAttempts(attemptsOf(ids));
  const goTo = (event) => {
    diagram.fit(event.from, event.to);
    arrive(event.time, event.kind === "election" ? model.messagesOfElection(event)
      : attemptsOf(requestsOf(event)).flatMap((it) => [attempts.message[it], ...model.answers.get(it) ?? []]));
    say(`${event.text} at ${L.seconds(event.time)}`);
    if (event.kind === "election") showLane(event.replica, event.time);
    else if (event.fault?.replica) showLane(model.number.get(event.fault.replica), event.time, true);
    else if (event.violation) showViolation(event);
    else showOverview(event);
    reveal();
  };
  const diagram = L.diagram(model, selection, canvas, {
    moved: () => {
      const { from, to } = diagram.view;
      where.textContent = `${L.seconds(from, to - from)} – ${L.seconds(to, to - from)} (${L.duration(to - from)})`;
      plots?.redraw();
    },
    painted: (shown) => { shownCount.textContent = `${shown} of ${plural(model.total, "message")} in view`; },
    hovered: (n, event, time, lane) => hover(n, event, time, lane),
    messageClicked: (n) => showMessage(n),
    laneClicked: (replica, time) => showLane(replica, time),
    bandClicked: (band) => showBand(band),
  });
  const plots = L.plots(model, {
    view: () => diagram.view,
    setView: (from, to) => diagram.setView(from, to),
    follow: (attempt) => followAttempts(model.requests.get(attempts.request[attempt]).attempts),
  });

  const goToTime = (time, replica, target) => {
    if (time < diagram.view.from || time > diagram.view.to || diagram.view.to - diagram.view.from > 2e9) diagram.fit(time - 5e7, time + 5e7);
    arrive(time, target);
    if (replica >= 0) showLane(replica, time);
    else showOverview();
  };
  const code = L.code(model, { goToTime });
  const words = L.causes(model, {
    goToTime: (time, replica, target) => {
      goToTime(time, replica, target);
      reveal();
    },
    followRequests,
    messageLink: (n, text) => messageLink(n, text),
    lineLink: code.lineLink,
    excerptLink: code.excerptLink,
    openStop: code.section && (() => {
      goToTime(words.stop.time, words.stop.replica);
      code.ofStep(words.stop.replica, words.stop.time, words.stop.excerpt);
      code.focus();
    }),
  });
  const { story, verdict, metrics, whoLed } = L.story(model, plots, words, {
    goTo,
    followAttempts,
    showAround: (time) => {
      showAround(time);
      showOverview();
      reveal();
    },
  });

  // Replaces the contents of the details panel. If the focus was in it, it goes to the button that has taken the place
  // of the focused one, or else to the way back, so that the keyboard keeps working.
  const fill = (title, ...content) => {
    const focused = panel.contains(document.activeElement) ? document.activeElement : null;
    const isStep = state.followed && (state.selected !== null || state.lane);
    const back = isStep ? el("button", { id: "back", class: "link", onclick: backToFollowed }, `◂ ${state.followed.title}`) : null;
    panel.replaceChildren(el("h2", {}, title), ...[back && el("p", {}, back), content].flat(Infinity).filter((part) => part));
    panel.scrollTop = 0;
    if (!focused) return;
    const same = [...panel.querySelectorAll("button")].find((it) => it.textContent === focused.textContent);
    (same ?? back ?? panel).focus({ preventScroll: true });
  };
  const rows = (pairs) => el("table", { class: "facts" }, el("tbody", {}, pairs.filter(Boolean).map(([key, ...value]) => el(
    "tr", {}, el("th", { scope: "row" }, key), el("td", {}, value)))));
  const json = (value) => el("pre", { class: "json" }, L.legible(typeof value === "string" ? value : L.pretty(value)));
  const entryText = ([term, kind, who, mid]) => `t${term} ${kind}${who === "FFFF" ? "" : ` ${who}`}${mid ? ` ${mid}` : ""}`;
  const changeText = (replica, index) => {
    const change = model.states.change[index];
    const before = model.stateAt(replica, model.states.time[index], true);
    const items = Object.entries(change).map(([key, value]) => {
      if (key === "log") {
        const cut = before.log.length - value.from + 1;
        return `log: ${cut > 0 ? `${plural(cut, "entry", "entries")} from ${value.from} on ${cut === 1 ? "goes" : "go"}; ` : ""}${value.entries.length
          ? value.entries.map((entry, offset) => `[${value.from + offset}] ${entryText(entry)}`).join(", ") : "none come"}`;
      }
      if (key === "lease_until_ns") {
        return value ? `lease until ${L.seconds(value, 1)}` : "no lease";
      }
      return `${key}: ${before[key]} → ${value}`;
    });
    return el("ul", { class: "changes" }, items.map((text) => el("li", {}, text)));
  };
  const messageLink = (n, text) => el("button", { class: "link", onclick: () => showMessage(n, true) }, text);
  const requestOf = (attempt) => model.requests.get(attempts.request[attempt]);
  const summary = (n) => `${data.kinds[messages.kind[n]]} ${model.name(messages.from[n])} → ${model.name(messages.to[n])}`;

  function showMessage(n, bring = false) {
    selection.selectMessage(n);
    if (bring) bringIntoView(n);
    const effects = model.effectsOf(n);
    const attempt = messages.attempt[n];
    const related = attempt >= 0 ? [attempt] : messages.related[n] ?? [];
    const copy = messages.copies[n];
    const sentThen = [];
    if (messages.fate[n] === 0 && model.isReplica(messages.to[n])) {
      const [first, last] = model.visible(messages.end[n], messages.end[n]);
      for (let place = first; place < last; place += 1) {
        const other = model.order[place];
        if (messages.from[other] === messages.to[n] && messages.sent[other] === messages.end[n]) sentThen.push(other);
      }
    }
    const took = messages.fate[n] === 0 ? L.duration(messages.end[n] - messages.sent[n]) : null;
    fill(summary(n), code.ofMessage(n),
      rows([
        ["sent", L.seconds(messages.sent[n], 1)],
        ["fate", messages.fate[n] === 0 ? `arrived ${L.seconds(messages.end[n], 1)}, after ${took}` : model.fateText(n)],
        messages.effect[n] >= 0 && ["client", EFFECTS[messages.effect[n]]],
        copy !== undefined && ["copy of", copy < model.count ? messageLink(copy, `message ${copy}`) : `message ${copy}`],
        ["number", String(model.numberOf(n))],
      ]),
      related.length ? el("p", {}, related.slice(0, 8).flatMap((a) => [el("button", {
        onclick: () => followAttempts(requestOf(a).attempts),
      }, `Follow #${attempts.request[a]}`), " "]), related.length > 8 ? `and ${related.length - 8} more` : null) : null,
      model.isReplica(messages.to[n]) && messages.fate[n] === 0 ? [
        el("h3", {}, `What it changed at ${model.name(messages.to[n])}`),
        effects.states.length ? [
          effects.known ? null : el("p", { class: "soft" }, "Probably: the replica's next change after it."),
          ...effects.states.map((index) => changeText(messages.to[n], index)),
        ] : code.effectsOf(n) ?? el("p", { class: "soft" }, effects.known ? "Nothing that can be seen from outside."
          : "Unknown: this replica does not report its state, or nothing changed."),
        sentThen.length ? el("p", {}, "It then sent: ", sentThen.slice(0, 12).flatMap((other) => [messageLink(other, summary(other)), "; "]),
          L.more("span", sentThen.length - 12)) : null,
      ] : null,
      el("h3", {}, "Datagram"), json(messages.data[n]));
    say(`Message ${n}: ${summary(n)}, ${model.fateText(n)}`);
  }
  function showBand(band) {
    selection.mark(null);
    fill(words.bandTitle(band), code.section && [el("h3", {}, "The first of them"), code.ofMessage(band.first)], rows(words.bandFacts(band)));
    say(words.bandTitle(band));
  }
  const bringIntoView = (n) => {
    const { from, to } = diagram.view;
    const [a, b] = [messages.sent[n], model.finish[n]];
    const span = Math.min(to - from, Math.max((b - a) * 200, 2e6));
    if (a < from || b > to || to - from > span * 4) diagram.setView((a + b - span) / 2, (a + b + span) / 2);
  };

  const howToGetStates = () => (model.toldAnything || data.start.options?.virtual !== false ? null
    : ["No replica has reported its state. The bench sets LEASEKV_STATE only if it plays a run for a report or a trace: ",
      el("code", {}, `${data.start.command} --report report.html`)]);

  // While no message or replica is selected, the source shows the failure, if the run has one.
  const crashTime = () => (words.crash.isHang ? code.endOf(words.crash.replica)?.time : null) ?? words.crash.time;
  function showFailingLine() {
    if (words.crash) code.ofLane(words.crash.replica, crashTime());
    else if (words.stop) code.ofStep(words.stop.replica, words.stop.time, words.stop.excerpt);
    else code.clear();
  }

  function showViolation(event) {
    showFailingLine();
    fill(event.text, rows([["at", L.seconds(event.time, 1)], ...violations.facts(event)]), el("p", { class: "why soft" }, L.legible(event.violation.text)));
  }

  // The rows that say who has voted for a leader or a candidate in its term: until `time`, and afterwards.
  const voterRows = (replica, { role, term }, time) => {
    const voters = ["leader", "candidate"].includes(role) && model.voters(replica, term);
    if (!voters) return [];
    const links = (list) => list.map((vote, at) => [at ? ", " : null, el("button", { class: "link", title: `voted at ${L.seconds(vote.time, 1)}`, onclick: () => {
      showLane(vote.replica, vote.time);
      keepInView(vote.time);
    } }, model.name(vote.replica))]);
    const [until, later] = [voters.filter((vote) => vote.time <= time), voters.filter((vote) => vote.time > time)];
    return [["voters", until.length ? links(until) : "none reported"], later.length && ["later voters", links(later)]];
  };

  function showLane(replica, at, before = false) {
    // Clamp the time, because states are known only between the start and the end of the run.
    const time = Math.min(Math.max(at, 0), end);
    selection.selectLane(replica, time);
    const told = model.stateAt(replica, time, before);
    const life = model.lives[replica];
    const paused = life.pauses.some(([from, to]) => from <= time && time < to);
    const isDown = life.downs.some(([from, to]) => from < time && time < to);
    const alive = isDown || time > life.dead || (time === life.dead && !before) ? "dead" : paused ? "paused" : "alive";
    const id = model.name(replica);
    if (!told) {
      fill(`${id} at ${L.seconds(time, 1)}`, rows([["state", alive]]),
        code.ofLane(replica, time) ?? el("p", { class: "soft" }, howToGetStates() ?? "This replica does not report its state; only what the bench sees is known."),
        words.printedAt(replica, time));
      say(`${id} is ${alive}`);
      return;
    }
    const tail = told.log.slice(-12);
    const lease = told.lease_until_ns > time ? `${L.duration(told.lease_until_ns - time)} left` : "none";
    const uncommitted = Math.max(told.log.length - told.commit, 0);
    fill(`${id} ${before ? "just before" : "at"} ${L.seconds(time, 1)}`,
      rows([
        ["state", alive], ["role", told.role], ["term", String(told.term)],
        ["vote", told.vote === "FFFF" ? "none" : told.vote],
        ...voterRows(replica, told, time),
        ["leader", told.leader === "FFFF" ? "unknown" : told.leader],
        ...model.states.thinned ? [["log", "is in the trace only"]] : [
          ["log", `${plural(told.log.length, "entry", "entries")}, ${uncommitted} not known as committed`],
          ["commit", String(told.commit)], ["lease", lease],
          ["queue", `${plural(told.waiting, "request waits", "requests wait")} outside of the log, `
            + `${plural(told.owed, "put")} that it added to the log ${told.owed === 1 ? "is" : "are"} not applied yet`]],
      ]),
      code.ofLane(replica, time),
      model.states.thinned ? null : el("h3", {}, "Log tail"),
      el("table", { class: "logs" }, el("tbody", {}, tail.map((entry, offset) => {
        const index = told.log.length - tail.length + offset + 1;
        const attempt = model.byMid.get(entry[3]);
        const text = entryText(entry);
        return el("tr", {}, el("th", { scope: "row" }, String(index)),
          el("td", { class: index <= told.commit ? "committed" : "" },
            attempt === undefined ? text : el("button", { class: "link", onclick: () => followAttempts(requestOf(attempt).attempts) }, text),
            index <= told.commit ? " ✓" : ""));
      }))),
      el("p", {}, el("button", { onclick: () => step(replica, time, -1) }, "◂ change before"), " ",
        el("button", { onclick: () => step(replica, time, 1) }, "change after ▸")),
      words.printedAt(replica, time));
    say(`${id}: ${alive}, ${told.role}, term ${told.term}, commit ${told.commit}`);
  }
  const keepInView = (time) => {
    const { from, to } = diagram.view;
    if (time < from || time > to) diagram.setView(time - (to - from) / 2, time + (to - from) / 2);
  };
  const step = (replica, time, by) => {
    const list = model.times[replica];
    const place = by > 0 ? model.firstAtLeast(list, time + 1) : model.firstAtLeast(list, time) - 1;
    if (list[place] !== undefined) {
      showLane(replica, list[place]);
      keepInView(list[place]);
    }
  };

  // Follows the requests of some attempts. `query` is the text in the search box that stands for them. With `bring`,
  // the page moves to them.
  function followAttempts(list, { bring = true, only = false, query } = {}) {
    if (!list.length) return;
    const { steps, messages: set } = model.follow(list);
    const requests = [...new Set(list.map(requestOf))].sort((a, b) => a.made - b.made);
    // If a request never completed, extend its timeline to the end of the run, to show that nothing more happened.
    if (requests.some((it) => it.done === null)) steps.push({ time: end, text: "not completed when the run ended", kind: "removed" });
    const isSingle = requests.length === 1;
    const title = isSingle ? `Request #${requests[0].id}` : `${requests.length} requests`;
    selection.follow({ attempts: list, requests, steps, messages: set, only, title, query: query ?? (isSingle ? `#${requests[0].id}` : "") });
    search.value = state.followed.query;
    found.textContent = "";
    showFollowed();
    if (!bring) return;
    // Zoom to the time from each request until its client got the answer, but for at most 10 s each. Leave out later
    // steps, because followers may learn of the commit much later, with the next append.
    const until = (request) => Math.min(Math.max(request.done ?? end, request.made + 1e4), request.made + 10e9);
    diagram.fit(requests[0].made, requests.reduce((last, it) => Math.max(last, until(it)), 0));
    reveal();
  }
  // Shows the followed requests and their steps in the details.
  function showFollowed() {
    const { attempts: list, requests, steps, title } = state.followed;
    const [MOST_REQUESTS, MOST_STEPS] = [100, 400];
    const isSingle = requests.length === 1;
    const operation = (attempt) => (attempts.put[attempt] ? "put" : "get");
    const took = (request) => (request.done === null ? "not completed" : L.duration(request.done - request.made));
    const returned = ({ answer }) => (answer === null ? undefined : model.returned(answer));
    const facts = ([first]) => rows([
      ["client", model.name(attempts.client[first])],
      ["operation", operation(first)],
      ["key", attempts.key[first]],
      attempts.put[first] && ["value", attempts.value[first]],
      returned(requests[0]) && ["returned", returned(requests[0])],
      ["attempts", `${list.length}: `, list.slice(0, 6).map((a) => `${attempts.mid[a]} `), list.length > 6 ? "…" : null],
      ["took", took(requests[0])],
    ]);
    const requestItem = (request) => {
      const [first] = request.attempts;
      return el("li", {}, el("button", { class: "link", onclick: () => followAttempts(request.attempts, { only: state.followed.only }) }, `#${request.id}`),
        ` ${operation(first)} by ${model.name(attempts.client[first])} at ${L.seconds(request.made)}: ${took(request)}`,
        el("div", { class: "value soft" }, attempts.key[first], attempts.put[first] ? ` = ${attempts.value[first]}` : null,
          returned(request) && ` → ${returned(request)}`));
    };
    const stepItem = (s, at) => {
      const text = isSingle || s.request === undefined ? s.text : `#${s.request} ${s.text}`;
      return el("li", { class: s.kind }, el("span", { class: "delta" }, `+${L.duration(s.time - (steps[at - 1] ?? s).time)}`),
        s.message === undefined && s.replica === undefined ? el("span", {}, text) : el("button", { class: "link", onclick: () => showStep(s) }, text));
    };
    const more = (all, most, thing) => (all.length > most ? el("p", {}, `and ${plural(all.length - most, `more ${thing}`)}`) : null);
    showFailingLine();
    fill(title, isSingle ? facts(list) : el("ul", { class: "requests" }, requests.slice(0, MOST_REQUESTS).map(requestItem)),
      more(requests, MOST_REQUESTS, "request"),
      el("ol", { class: "steps" }, steps.slice(0, MOST_STEPS).map(stepItem)), more(steps, MOST_STEPS, "step"));
    say(`${title}: ${plural(steps.length, "step")}`);
  }
  const showStep = (s) => {
    if (s.message === undefined) showLane(s.replica, s.time);
    else showMessage(s.message);
    keepInView(s.time);
  };
  // Returns from a message or a replica to the followed requests. If it was one of their steps, that gets the focus.
  function backToFollowed() {
    const { selected, lane, followed } = state;
    const at = followed.steps.findIndex((s) => (lane ? s.replica === lane.replica && s.time === lane.time : s.message === selected));
    selection.mark(null);
    showFollowed();
    (panel.querySelectorAll(".steps li")[at]?.querySelector("button") ?? panel).focus();
  }
  function unfollow() {
    selection.clear();
    showOverview();
  }

  function showOverview(event) {
    showFailingLine();
    fill(event ? event.text : "Details",
      event ? rows([["at", L.seconds(event.time, 1)], ["shown", `${L.seconds(event.from, 1)} – ${L.seconds(event.to, 1)}`]]) : null,
      el("p", { class: "soft" }, "Choose a message or a place on a lane in the diagram, or follow a request."),
      el("h3", {}, "Signs"),
      el("ul", { class: "signs" },
        ...[...(model.toldAnything ? [["thick band", "leads a term; thin: follows; hatched: stands for election"],
          ["striped line above", "the leader's lease"], ["green ticks below", "entries become known as committed"],
        ] : [["thick band", "leads, by the messages"]]),
          ...(model.output.time.length ? [["grey or red ticks below", "lines printed to stdout or stderr; click on the lane to read them"]] : []),
          ...(model.unprinted.flat().length ? [["thin line below", "printed lines that are not on this page"]] : []),
          ["hatched lane", "cut off from the majority"], ["red cross", "a message that never arrived, or a kill"],
        ].map(([sign, meaning]) => el("li", {}, el("b", {}, sign), ` ${meaning}`))),
      el("h3", {}, "The run"),
      rows([
        ["config", config.name ?? ""], config.purpose && ["purpose", config.purpose],
        ["replicas", data.start.options?.program ?? ""],
        ["requests", String(model.requests.size)], ["messages", `${model.total} of replicas and clients`],
        howToGetStates() && ["states", howToGetStates()],
        ["again", el("code", {}, data.start.command)],
      ]));
  }

  function hover(n, event, time, lane) {
    tip.hidden = n === null || !event;
    if (n !== null && event) {
      const text = typeof messages.data[n] === "string" ? messages.data[n] : L.asText(messages.data[n]);
      const changed = model.effectsOf(n).states.flatMap((index) => Object.keys(model.states.change[index]));
      const took = messages.fate[n] === 0 ? L.duration(messages.end[n] - messages.sent[n]) : model.fateText(n);
      tip.replaceChildren(el("b", {}, summary(n)), ` · ${L.seconds(messages.sent[n], 1)} · ${took}`,
        changed.length ? ` · changes ${[...new Set(changed)].map((key) => key.replace("_until_ns", "")).join(", ")} of ${model.name(messages.to[n])}` : "",
        el("br"), el("code", {}, text.length > 420 ? `${text.slice(0, 420)}…` : text));
      const box = canvas.getBoundingClientRect();
      const room = box.width - 440;
      tip.style.left = `${Math.max(Math.min(event.offsetX + 16, room), 4)}px`;
      tip.style.top = `${event.offsetY + 18}px`;
    }
    if (event && lane !== undefined) canvas.title = "";
  }

  // Draws a sample line for a message type's filter. These samples also serve as the legend.
  const swatch = (kind, shape) => {
    const image = el("canvas", { width: 34, height: 14, "aria-hidden": "true", class: "swatch" });
    const paint = () => {
      const context = L.sharp(image, 34, 14);
      const style = L.theme.style(kind);
      context.strokeStyle = style.colour;
      context.fillStyle = style.shape === "ring" ? L.theme.chrome().back : style.colour;
      context.lineWidth = 1.8;
      context.setLineDash(style.dash);
      context.beginPath();
      context.moveTo(0, 7);
      context.lineTo(24, 7);
      context.stroke();
      context.setLineDash([]);
      context.beginPath();
      L.shape(context, shape ?? style.shape, 28, 7, 3.5);
      if (!shape) context.fill();
      if (shape || style.shape === "ring") context.stroke();
    };
    L.theme.onChange(paint);
    paint();
    return image;
  };
  const counts = data.kinds.map(() => 0);
  messages.kind.forEach((kind) => { counts[kind] += 1; });
  model.bands.forEach((band) => { counts[band.kind] += band.count - 2; });
  const toggled = (list, item) => (list.includes(item) ? list.filter((it) => it !== item) : [...list, item].sort((a, b) => a - b));
  const kindBoxes = data.kinds.map((kind, index) => el("input", {
    type: "checkbox", "data-kind": kind, onchange: () => selection.setFilter({ kinds: toggled(state.filter.kinds, index) }),
  }));
  const kindFilter = data.kinds.map((kind, index) => el(
    "label", { class: "chip" }, kindBoxes[index], swatch(kind), `${kind} `, el("small", {}, String(counts[index]))));
  const replicaBoxes = Array.from({ length: model.replicas }, (_, replica) => el("input", {
    type: "checkbox", "data-replica": model.name(replica), onchange: () => selection.setFilter({ replicas: toggled(state.filter.replicas, replica) }),
  }));
  const replicaFilter = replicaBoxes.map((box, replica) => el("label", { class: "chip" }, box, model.name(replica)));
  const clientFilter = el("select", { id: "client", onchange: () => selection.setFilter({ client: Number(clientFilter.value) }) },
    el("option", { value: "-1" }, "all clients"),
    data.parties.slice(model.replicas).map((id, index) => el("option", { value: String(model.replicas + index) }, id)));
  const search = el("input", { id: "search", type: "search", placeholder: "MID, key, #request or output", size: "18", autocomplete: "off" });
  const found = el("span", { class: "soft", id: "found", role: "status" });
  // Follows what the search box names. If it is empty, that is what is being followed. A text that names no request
  // leaves the diagram as it is.
  const followSearch = (only) => {
    const query = search.value.trim();
    const list = query ? model.find(query) : state.followed?.attempts ?? [];
    const lines = list.length ? [] : model.linesWith(query);
    followAttempts(list, { only, query: query || undefined });
    found.textContent = list.length ? plural(list.length, "attempt") : lines.length ? `${plural(lines.length, "line")} of output`
      : query ? "no match" : "enter a request";
    if (lines.length) fill(`“${query}” in what replicas printed`, words.lineList(lines));
  };
  const followButton = el("button", { type: "submit", id: "follow" }, "Follow");
  const onlyButton = el("button", { type: "button", id: "only", onclick: () => followSearch(true) }, "Show only");
  const followForm = el("form", { class: "follow", onsubmit: (event) => {
    event.preventDefault();
    followSearch(false);
  } }, el("label", { for: "search" }, "Request "), search, " ", followButton, " ", onlyButton, " ", found);
  const reset = el("button", { id: "reset", onclick: () => {
    selection.resetFilter();
    if (state.followed) unfollow();
    clearSearch();
  } }, "Reset");
  const clearSearch = () => {
    search.value = "";
    found.textContent = "";
  };

  // The line above the diagram, which says why messages are faint or missing, and has the buttons that end it.
  const showing = el("div", { id: "showing", class: "row" });
  const endButton = (id, text, act) => el("button", { id, onclick: () => {
    act();
    canvas.focus({ preventScroll: true });
  } }, text);
  function drawSelection() {
    const { filter: { kinds, replicas, client }, followed } = state;
    diagram.refresh();
    kindBoxes.forEach((box, kind) => { box.checked = !kinds.includes(kind); });
    replicaBoxes.forEach((box, replica) => { box.checked = replicas.includes(replica); });
    clientFilter.value = String(client);
    followButton.setAttribute("aria-pressed", String(followed?.only === false));
    onlyButton.setAttribute("aria-pressed", String(followed?.only === true));
    // The search box names the followed requests, so it is emptied when following ends.
    if (!followed && showing.querySelector("#unfollow")) clearSearch();
    const filters = [kinds.length && `without ${kinds.map((it) => data.kinds[it]).join(", ")}`,
      replicas.length && `only from or to ${replicas.map(model.name).join(", ")}`, client >= 0 && `only of client ${model.name(client)}`].filter(Boolean);
    const parts = [
      followed && el("span", { class: "active" }, el("button", { class: "link", onclick: backToFollowed }, followed.title),
        `: all other messages are ${followed.only ? "hidden" : "faint"}. `, endButton("unfollow", "Stop following", unfollow)),
      filters.length && el("span", { class: "active" }, `Filter: ${filters.join("; ")}. `, endButton("unfilter", "Remove filter", selection.resetFilter)),
    ].filter(Boolean);
    showing.replaceChildren(...(parts.length ? parts : [el("span", { class: "soft" }, "No filter, and no request is followed.")]));
  }

  const eventButton = (event) => {
    const mark = { fault: "⚡", election: "♛", violation: "✗" }[event.kind];
    return el("button", { class: `event ${event.kind}`, title: `${event.text} (${L.seconds(event.time, 1)})`, onclick: () => goTo(event) },
      el("span", { "aria-hidden": "true" }, `${mark} `), el("small", {}, L.seconds(event.time, 3e10)), ` ${event.text}`);
  };

  // Builds a collapsible table with the numbers behind a plot.
  const numbers = (head, body) => el("details", {}, el("summary", {}, "Numbers"), el("div", { class: "scroll" },
    el("table", { class: "numbers" }, el("thead", {}, el("tr", {}, head.map((text) => el("th", { scope: "col" }, text)))),
      el("tbody", {}, body.map((row) => el("tr", {}, row.map((cell) => el("td", {}, cell))))))));
  const latencyTable = () => {
    const by = plots.OUTCOMES.map(([kind]) => {
      const values = plots.points.filter((point) => point.kind === kind).map((point) => point.latency).sort((a, b) => a - b);
      const at = (share) => (values.length ? L.duration(values[Math.max(Math.ceil(share * values.length) - 1, 0)]) : "–");
      return [kind, String(values.length), at(0.5), at(0.99), at(1)];
    });
    return numbers(["answer", "count", "p50", "p99", "max"], [...by, ["none", String(plots.unanswered.length), "", "", ""]]);
  };
  const rateTable = () => numbers(["from", ...plots.stacked.map((kind) => data.kinds[kind])],
    Array.from({ length: plots.bins }, (_, bin) => [L.seconds(bin * plots.step, plots.step * 10),
      ...plots.stacked.map((kind) => String(Math.round(plots.rates[kind][bin])))]));
  const legend = (items) => el("p", { class: "legend soft" }, items.flatMap(([kind, shape]) => [
    el("span", { class: "key" }, swatch(kind, shape), ` ${kind}`), " "]));
  const outagePlot = () => {
    const most = Math.max(...plots.outages.map((outage) => outage.lasted), 1);
    return el("table", { class: "outages" }, el("thead", {}, el("tr", {}, ["leader", "killed", "outage", ""].map((text) => el("th", { scope: "col" }, text)))),
      el("tbody", {}, plots.outages.map(({ kill, lasted, open }) => {
        const bar = el("span", { class: "outage" });
        bar.style.width = `${Math.max((lasted / most) * 100, 1)}%`;
        const event = model.events.find((e) => e.fault === kill);
        return el("tr", {}, el("th", { scope: "row" }, kill.replica),
          el("td", {}, el("button", { class: "link", onclick: () => goTo(event) }, L.seconds(kill.time_ns, 3e10))),
          el("td", {}, `${L.duration(lasted)}${open ? ", to the end" : ""}`), el("td", { class: "bars" }, bar));
      })));
  };

  const crashSection = ({ replica, isHang }) => el("section", { id: "crash", "aria-label": isHang ? "hang" : "crash" },
    el("div", {}, el("h2", {}, `What ${model.name(replica)} printed last`), words.lastWords()),
    code.endOf(replica) && el("div", {}, el("h2", {}, `Where it ${isHang ? "hangs" : "ended"}`), code.endOf(replica).view()));

  const [tone, word] = verdict();
  const violations = L.violations(model, { goTo, followAttempts, followRequests });
  const violationEvents = model.events.filter((event) => event.kind === "violation");
  const told = violationEvents.filter((event) => words.tells(event.violation));
  const untold = violationEvents.filter((event) => !words.tells(event.violation));
  // A wrong answer that also breaks linearizability gets one button.
  const distinct = violationEvents.filter((event) => event.violation.kind !== "history"
    || !violationEvents.some((other) => other.violation.kind === "incorrect" && other.time === event.time));
  // The maximum number of buttons for violations, and for all other events. A run can have far more events: if replicas
  // disagree about who leads, every answer to a client can look like a change of leader.
  const MOST_EVENTS = 200;
  const others = model.events.filter((event) => event.kind !== "violation");
  const listed = [...distinct.slice(0, MOST_EVENTS), ...others.slice(0, MOST_EVENTS)];
  // The run records only its first incorrect answers, and counts the rest.
  const unrecorded = Math.max((data.end.results?.incorrect ?? 0) - violationEvents.filter((it) => it.violation.kind === "incorrect").length, 0);
  const zoomButtons = [["−", "Zoom out", () => diagram.zoom(2)], ["+", "Zoom in", () => diagram.zoom(0.5)],
    ["All", "Show the whole run", () => diagram.setView(0, end)]].map(([text, label, act]) => el(
    "button", { "aria-label": label, title: label, onclick: act }, text));
  document.body.append(
    el("header", {},
      data.index ? el("a", { id: "index", href: encodeURIComponent(data.index) }, "◂ All tests") : null,
      el("span", { id: "verdict", class: `badge ${tone}` }, word),
      el("h1", {}, config.name ?? "run"),
      el("span", { class: "soft" }, `seed ${data.start.seed} · ${data.start.options?.virtual ? "virtual time" : "real processes"} · `
        + `${plural(model.replicas, "replica")} · ${plural(model.requests.size, "request")} · ${plural(model.total, "message")} of replicas and clients · ${L.seconds(end, 3e10)}`),
      el("button", { id: "theme", "aria-label": "Light or dark", onclick: () => L.theme.toggle() }, "Light / dark")),
    el("main", {},
      code.notice(),
      el("section", { class: "summary", "aria-label": "verdict" },
        el("div", {}, el("dl", { class: "metrics" }, metrics()), el("p", { id: "led", class: "soft" }, whoLed())),
        el("div", {}, el("ul", { id: "story" }, story()), el("div", { class: "costs" }, words.costs()))),
      words.crash && crashSection(words.crash),
      untold.slice(0, 1).map(violations.section),
      el("section", { "aria-label": "overview" }, overviewCanvas),
      el("nav", { class: "events", "aria-label": "faults, elections and violations" }, listed.map(eventButton),
        L.more("span", distinct.length + others.length + unrecorded - listed.length)),
      el("section", { class: "main" },
        el("div", { class: "stage" },
          el("div", { class: "row tools" }, zoomButtons, where, el("span", { class: "spring" }), followForm),
          showing,
          el("div", { class: "canvas" }, canvas, tip),
          el("div", { class: "filters", role: "group", "aria-label": "filters" },
            el("div", { class: "row kinds", role: "group", "aria-label": "types of messages" }, kindFilter),
            el("div", { class: "row" }, el("span", { class: "group", role: "group", "aria-label": "replicas" }, replicaFilter),
              clientFilter, reset, el("span", { class: "spring" }), shownCount)),
          el("p", { id: "keys", class: "soft keys" }, "Wheel or + − zoom, drag or ← → pan, Home shows all, N P messages, F follow its request, L replicas’ states, ",
            code.section && "S to the source and back, ", "Esc ends following and the selection.")),
        panel),
      code.section,
      untold.slice(1).map(violations.section),
      told.length ? violations.appendix(told, words.named) : null,
      el("section", { class: "plots", "aria-label": "plots" },
        el("figure", {}, el("figcaption", {}, "Latency of each answer, by the time of its request; ▲ never answered"),
          latencyCanvas, legend([["ok"], ["redirect", "diamond"], ["fail", "cross"]]), latencyTable()),
        el("figure", {}, el("figcaption", {}, "Messages between replicas a second, by type"), rateCanvas,
          legend(plots.stacked.map((kind) => [data.kinds[kind]])), rateTable()),
        plots.outages.length ? el("figure", {}, el("figcaption", {}, "Outages: from the kill of a leader to the next acknowledged put"), outagePlot()) : null),
      live));
  plots.overview(overviewCanvas);
  plots.latency(latencyCanvas);
  plots.rate(rateCanvas);
  drawSelection();
  showOverview();

  // Following may have begun anywhere on the page, so Esc ends it wherever the focus is. The source has its own use for Esc.
  document.addEventListener("keydown", (event) => { if (event.key === "Escape" && !event.defaultPrevented) unfollow(); });
  canvas.addEventListener("keydown", (event) => {
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    const keys = {
      "+": () => diagram.zoom(0.5), "=": () => diagram.zoom(0.5), "-": () => diagram.zoom(2),
      ArrowLeft: () => diagram.pan(-0.15), ArrowRight: () => diagram.pan(0.15),
      ArrowUp: () => diagram.zoom(0.7), ArrowDown: () => diagram.zoom(1.4),
      Home: () => diagram.setView(0, end), End: () => diagram.setView(0, end),
      n: () => next(1), p: () => next(-1), N: () => next(1), P: () => next(-1),
      l: () => nextLane(1), L: () => nextLane(-1), f: followSelected, F: followSelected,
      s: code.focus, S: code.focus,
    };
    if (keys[event.key]) {
      event.preventDefault();
      keys[event.key]();
    }
  });
  code.section?.addEventListener("keydown", (event) => {
    if (event.ctrlKey || event.metaKey || event.altKey || (event.target.tagName === "SELECT" && event.key !== "Escape")) return;
    const stay = (act) => () => {
      act();
      code.focus();
    };
    const back = () => canvas.focus();
    const act = { n: stay(() => next(1)), p: stay(() => next(-1)), l: stay(() => nextLane(1)), s: back, escape: back }[event.key.toLowerCase()];
    if (act) event.preventDefault();
    act?.();
  });
  // Shows the state of the next or previous replica, like a click on its lane. Keeps the selected time if it is in
  // view, and otherwise uses the middle of the view.
  const nextLane = (by) => {
    const { from, to } = diagram.view;
    const { replica, time } = state.lane ?? { replica: by > 0 ? -1 : model.replicas };
    const seen = time !== undefined && time >= from && time <= to;
    showLane((replica + by + model.replicas) % model.replicas, seen ? time : (from + to) / 2);
  };
  const followSelected = () => {
    if (state.selected === null) return;
    const own = messages.attempt[state.selected];
    const related = own >= 0 ? [own] : messages.related[state.selected] ?? [];
    // An append may carry several requests. One that is followed stays so.
    const attempt = related.find((it) => state.followed?.attempts.includes(it)) ?? related[0];
    if (attempt !== undefined) followAttempts(requestOf(attempt).attempts, { only: state.followed?.only });
  };
  const next = (by) => {
    const n = diagram.neighbour(by);
    if (n !== null) showMessage(n, true);
  };

  // Shows up to a second on each side of `time`, and less if the arrows would be too many to tell apart.
  function showAround(time) {
    const MOST_ARROWS = 150;
    const arrows = (half) => {
      const [from, to] = model.visible(time - half, time + half);
      return to - from;
    };
    let half = 1e9;
    while (half > 1e6 && arrows(half) > MOST_ARROWS) half /= 2;
    diagram.setView(Math.max(time - half, 0), Math.min(time + half, end));
    arrive(time);
  }
  // A failed run opens at the time of its `When:` line. A broken invariant takes priority there, too.
  const first = violationEvents[0];
  const when = first?.violation.kind === "invariant" ? undefined : words.when;
  const involved = when === undefined ? [] : attemptsOf(words.causes[0].evidence.map((it) => it.request));
  // The main cause may be something else than a wrong value, such as an early `ok`, and name the get that suffered from it.
  const wrongRead = violationEvents.map((event) => ({ event, ids: words.namedWith(requestsOf(event)) })).find((it) => it.ids.length > 1);
  // If the failure has no time of its own, or is only a later part of a standstill, open where the standstill began.
  const isLate = ({ from, to }) => ["no_recovery", "unanswered"].includes(words.causes[0].kind) && from < when && when <= to;
  const [standstill] = model.standstills.filter((it) => when === undefined || isLate(it))
    .sort((a, b) => b.to - b.from - (a.to - a.from));
  const hasFailed = data.end.complete && !data.end.passed && !data.end.results?.excused;
  if (words.crash && !first) {
    showAround(words.clamp(words.crash.time));
    showLane(words.crash.replica, crashTime());
  } else if (first && when === undefined && wrongRead?.event !== first) {
    diagram.fit(first.from, first.to);
    if (first.mids.length) followAttempts(attemptsOf(first.mids.map((mid) => attempts.request[model.byMid.get(mid)])), { bring: false });
    selection.mark(first.time);
  } else if (first && involved.length && words.isStory) {
    // A wrong value begins with a put. Show it together with the get; all other messages fade.
    diagram.fit(Math.min(words.began, first.from), Math.max(when, first.to));
    followAttempts(involved, { bring: false });
    selection.mark(when);
  } else if (wrongRead) {
    followAttempts(attemptsOf(wrongRead.ids), { bring: false });
    diagram.fit(state.followed.requests[0].made, wrongRead.event.to);
    selection.mark(wrongRead.event.time);
  } else if (standstill && hasFailed) {
    showAround(standstill.from);
  } else if (when !== undefined) {
    showAround(words.clamp(when));
  } else if (hasFailed && model.count) {
    // The run failed "by the end", so show its last messages.
    showAround(words.clamp(messages.sent[model.order.at(-1)]));
  } else {
    diagram.setView(0, end);
  }
  const lastWords = document.getElementById("last-words");
  if (lastWords) lastWords.scrollTop = lastWords.scrollHeight;
  // Exposes the internals to tests and to the browser's console.
  window.leasekv = { data, model, diagram, plots, state, showMessage, showBand, showLane, followAttempts, goTo, unfollow, style: L.theme.style };
})();
