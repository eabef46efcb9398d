// Shows the evidence for a violation: the operations that are not linearizable, or the replicas' logs side by side.
L.violations = (model, hooks) => {
  const { data } = model;
  // The numbers of log entries shown before and after each index of interest.
  const BEFORE = 1;
  const BEHIND = 1;
  const short = (text, length = 12) => (text.length > length ? `${text.slice(0, length)}…` : text);
  const requestLink = (id, ids = [id]) => (model.requests.has(id)
    ? L.el("button", { class: "link request", onclick: () => hooks.followRequests(ids) }, `#${id}`) : `#${id}`);
  const describe = ({ op, value }) => `${op} ${op === "put" ? "" : "→ "}${L.inQuotes(value)}`;

  // Returns the rows for the details: the requests that a violation is about, and the values of a wrong answer.
  const facts = ({ violation, mids, answer, missed }) => {
    const { attempts, messages } = model;
    const value = (text) => L.el("span", { class: "value" }, text);
    if (violation.operations?.length) {
      const ids = violation.operations.map((it) => it.request);
      return [["key", value(violation.operations[0].key)],
        ...violation.operations.map((it) => [requestLink(it.request, ids), `${it.client}: `, value(describe(it))])];
    }
    const asked = mids.map((mid) => model.byMid.get(mid));
    const ids = [...asked.map((it) => attempts.request[it]), ...missed ? [missed.id] : []];
    const rows = asked.flatMap((it) => [
      ["request", `${attempts.put[it] ? "put" : "get"} `, requestLink(attempts.request[it], ids), ` of client ${model.name(attempts.client[it])}`],
      ["key", value(attempts.key[it])]]);
    if (answer === undefined) return rows;
    const returned = model.returned(answer);
    return [...rows, ["answered by", model.name(messages.from[answer])], returned && ["returned", value(returned)],
      missed && ["right value", value(L.inQuotes(attempts.value[missed.attempts[0]])), " of put ", requestLink(missed.id, ids)]];
  };

  // Operations as bars on a common axis, and as a table.
  const operations = (violation) => {
    const list = violation.operations;
    const [from, to] = [
      Math.min(...list.map((o) => o.invoked_ns)),
      Math.max(...list.map((o) => o.returned_ns ?? violation.time_ns), violation.time_ns),
    ];
    const span = Math.max(to - from, 1);
    // The axis ends before the cell does, so that the bar of a short operation at its end has room for the least width.
    const length = (time) => `calc((100% - var(--least-bar)) * ${(time / span).toFixed(5)})`;
    const rows = list.map((operation) => {
      const until = operation.returned_ns ?? to;
      const bar = L.el("span", {
        class: `bar ${operation.op}${operation.returned_ns === null ? " open" : ""}`,
      });
      bar.style.left = length(operation.invoked_ns - from);
      bar.style.width = `max(${length(until - operation.invoked_ns)}, var(--least-bar))`;
      return L.el("tr", {},
        L.el("th", { scope: "row" }, requestLink(operation.request)),
        L.el("td", {}, operation.client),
        L.el("td", { class: "value" }, describe(operation)),
        L.el("td", {}, L.duration(operation.invoked_ns - from)),
        L.el("td", {}, operation.returned_ns === null ? "never" : L.duration(operation.returned_ns - from)),
        L.el("td", { class: "bars", "aria-hidden": "true" }, bar));
    });
    return L.el("div", { class: "scroll" },
      L.el("p", { class: "soft" }, `Key ${short(list[0]?.key ?? "", 40)}. Times count from ${L.seconds(from, 1)}. `
        + "Each operation takes effect at one moment within its bar; no choice of moments explains these."),
      L.el("table", { class: "operations" },
        L.el("thead", {}, L.el("tr", {}, ...["request", "client", "operation", "begins", "returns", ""].map(
          (text) => L.el("th", { scope: "col" }, text)))),
        L.el("tbody", {}, rows)));
  };

  // Shows the replicas' logs side by side, around the first difference and the entry that the violation mentions.
  const logs = (violation, mids) => {
    if (!model.toldAnything) return null;
    const states = Array.from({ length: model.replicas }, (_, replica) => model.stateAt(replica, violation.time_ns));
    const longest = Math.max(...states.map((state) => state.log.length));
    const at = (state, index) => state.log[index - 1];
    const same = (index) => {
      const entries = states.map((state) => at(state, index)).filter(Boolean);
      return entries.every((entry) => JSON.stringify(entry) === JSON.stringify(entries[0]));
    };
    // With many replicas, not all columns fit on screen. So start with the replicas that the violation names.
    const columns = states.map((_, replica) => replica);
    const isNamed = (replica) => new RegExp(`\\b${model.name(replica)}\\b`).test(violation.text);
    if (columns.length > 7) columns.sort((a, b) => isNamed(b) - isNamed(a) || a - b);
    // Choose up to two log indexes to show: where the logs first differ, and the index that the violation's text names.
    // If the text names none, use the last entry whose message ID is in `mids`, the IDs that the text names.
    const places = new Set();
    for (let index = 1; index <= longest && !places.size; index += 1) {
      if (!same(index)) places.add(index);
    }
    const named = /(?:index|at|through|entry) (\d+)/.exec(violation.text);
    if (named && Number(named[1]) <= longest) places.add(Number(named[1]));
    else {
      const holding = states.map((state) => state.log.findLastIndex((entry) => mids.includes(entry[3])) + 1);
      if (Math.max(...holding) > 0) places.add(Math.max(...holding));
    }
    if (!places.size) places.add(Math.max(longest - BEHIND, 1));
    const shown = new Set();
    for (const place of places) {
      const begin = Math.min(place - BEFORE, longest - BEFORE - BEHIND);
      for (let index = Math.max(begin, 1); index <= Math.min(Math.max(begin, 1) + BEFORE + BEHIND, longest); index += 1) shown.add(index);
    }
    const rows = [];
    let before = 0;
    for (const index of [...shown].sort((a, b) => a - b)) {
      const differs = !same(index);
      if (before && index > before + 1) rows.push(L.el("tr", {}, L.el("th", { scope: "row" }, "⋮")));
      before = index;
      rows.push(L.el("tr", { class: differs ? "differs" : "" },
        L.el("th", { scope: "row" }, `${index}${differs ? " ≠" : ""}`),
        columns.map((replica) => {
          const state = states[replica];
          const entry = at(state, index);
          if (!entry) return L.el("td", { class: "none" }, "–");
          const [term, kind, who, mid] = entry;
          const attempt = model.byMid.get(mid);
          const committed = index <= state.commit;
          const text = kind === "put" ? `${who} ${short(mid, 5)}` : kind === "noop" ? "no-op" : `taken over by ${who}`;
          const inside = attempt === undefined ? text : L.el("button", {
            class: "link", title: `${mid}: follow this request`, onclick: () => hooks.followAttempts([attempt]),
          }, text);
          return L.el("td", { class: `${committed ? "committed" : ""}${mids.includes(mid) ? " named" : ""}` },
            L.el("b", {}, `t${term} `), inside, committed ? " ✓" : "");
        })));
    }
    return L.el("div", { class: "scroll" },
      L.el("p", { class: "soft" }, "The logs at that moment: t term, ✓ known as committed, ≠ entries differ"),
      L.el("table", { class: "logs" },
        L.el("thead", {}, L.el("tr", {}, L.el("th", { scope: "col" }, "index"),
          columns.map((replica) => L.el("th", { scope: "col" }, `${model.name(replica)} `,
            L.el("small", {}, model.lives[replica].dead <= violation.time_ns || model.lives[replica].downs.some(([from, to]) => from <= violation.time_ns && violation.time_ns < to) ? "dead" : `${states[replica].role} t${states[replica].term}`))))),
        L.el("tbody", {}, rows)));
  };

  const section = (event) => {
    const { violation, mids } = event;
    const kind = { invariant: "A guarantee of the protocol was broken", history: "What clients saw cannot be explained",
      incorrect: "A wrong answer or message" }[violation.kind] ?? "A violation";
    const replay = data.start.command;
    return L.el("section", { class: "violation", "aria-label": "violation" },
      L.el("div", {}, L.el("h2", {}, `✗ ${kind}${violation.kind === "incorrect" ? "" : `: ${violation.name}`}`),
      L.el("p", { class: "sentence" }, `${L.seconds(violation.time_ns, 1)}: ${violation.text}`),
      L.el("p", {},
        L.el("button", { onclick: () => hooks.goTo(event) }, "Show the moment"), " ",
        mids.length ? L.el("button", {
          onclick: () => hooks.followAttempts(mids.map((mid) => model.byMid.get(mid))),
        }, "Follow the request") : null, " ",
        L.el("code", { class: "soft" }, replay))),
      violation.operations?.length ? operations(violation) : null,
      violation.kind === "incorrect" ? null : logs(violation, mids));
  };

  // Shows the violations that the causes have stated: only the proof of a history, and a closed list of the others.
  // `named` has the requests that the first cause names.
  const appendix = (events, named) => {
    const MOST = 200;
    const moment = (event) => L.el("button", { class: "link", onclick: () => hooks.goTo(event) }, L.seconds(event.time, 1));
    const proofs = events.filter((event) => event.violation.operations?.length);
    const others = events.filter((event) => !proofs.includes(event));
    // The run describes only its first incorrect answers, and counts the rest.
    const count = Math.max(others.length, others.length && (data.end.results?.incorrect ?? 0));
    // The check for linearizability stops at one key, which need not be that of the first wrong value.
    const gets = named.filter((id) => !model.attempts.put[model.requests.get(id).attempts[0]]);
    const isAboutOthers = ({ about }) => gets.length > 0 && !about.some((it) => gets.includes(it.request));
    const subject = (event) => (event.subject ? `: ${event.subject}` : null);
    return L.el("section", { id: "proofs", "aria-label": "violations" },
      proofs.map((event) => L.el("figure", {},
        L.el("figcaption", {}, "The operations that are not linearizable, at ", moment(event), subject(event)),
        isAboutOthers(event) ? L.el("p", {}, "The first cause names another get: ", requestLink(gets[0]), ".") : null,
        operations(event.violation))),
      others.length ? L.el("details", {}, L.el("summary", {}, `Incorrect answers and messages: ${count}`),
        L.el("ul", {}, others.slice(0, MOST).map((event) => L.el("li", {}, moment(event), subject(event), `: ${event.violation.text}`)),
          L.more("li", count - Math.min(others.length, MOST)))) : null);
  };

  return { facts, section, appendix };
};
