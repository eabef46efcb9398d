// Indexes a run's data, so that other scripts can look up a replica's state at any time, or the messages of a request.
// Draws nothing.
const FATES = ["delivered", "lost", "cut", "dead", "not ready", "overflow", "under way"];
const FATE_TEXTS = [
  "arrived", "lost by the network", "cut by a partition", "its receiver was dead",
  "its receiver had not started yet", "its receiver's queue was full", "still in flight at the end",
];
const EFFECTS = ["completed", "retry", "duplicate", "wrong", "unexpected"];

L.model = (data) => {
  const { messages, attempts, states } = data;
  const replicas = data.start.replicas.length;
  const end = Math.max(data.end.time_ns, 1);
  const count = messages.sent.length;
  const number = new Map(data.parties.map((id, index) => [id, index]));
  const isReplica = (party) => party >= 0 && party < replicas;
  const name = (party) => (party < 0 ? "nobody" : data.parties[party]);
  // A request has no receiver if all replicas are dead.
  const fateText = (n) => (messages.to[n] < 0 && FATES[messages.fate[n]] === "not ready"
    ? "no replica was alive to receive it" : FATE_TEXTS[messages.fate[n]]);
  // Returns the lane of a replica or client. All clients share lane 0.
  const lane = (party) => (isReplica(party) ? party + 1 : 0);

  // The time at which each message's line ends in the diagram: at its arrival, or shortly after it was dropped.
  const finish = new Float64Array(count);
  const lasts = [];
  for (let n = 0; n < count; n += 1) {
    if (messages.end[n] >= 0 && messages.fate[n] === 0) lasts.push(messages.end[n] - messages.sent[n]);
  }
  lasts.sort((a, b) => a - b);
  const usual = Math.max(lasts[lasts.length >> 1] || 0, 40e3);
  for (let n = 0; n < count; n += 1) {
    const at = messages.end[n];
    finish[n] = at >= 0 ? at : Math.max(-at, messages.sent[n]) + usual / 2;
  }
  // `order` sorts the messages by send time, and `until` is the running maximum of their end times. Binary searches in
  // `until` and `sent` then find the first and last visible message.
  const order = Array.from({ length: count }, (_, n) => n);
  order.sort((a, b) => messages.sent[a] - messages.sent[b] || a - b);
  const sent = Float64Array.from(order, (n) => messages.sent[n]);
  const until = new Float64Array(count);
  order.forEach((n, place) => {
    until[place] = Math.max(place ? until[place - 1] : 0, finish[n]);
  });
  const firstAtLeast = (list, value) => {
    let [low, high] = [0, list.length];
    while (low < high) {
      const middle = (low + high) >> 1;
      if (list[middle] < value) low = middle + 1;
      else high = middle;
    }
    return low;
  };
  const visible = (from, to) => [firstAtLeast(until, from), firstAtLeast(sent, to + 1)];
  // Returns the messages that are under way at some time from `from` to `to`.
  const during = (from, to) => order.slice(...visible(from, to)).filter((n) => finish[n] >= from);

  // For each replica, the state changes that it reported, as indexes into `states`, oldest first.
  const byReplica = Array.from({ length: replicas }, () => []);
  states.time.forEach((time, index) => {
    if (isReplica(states.replica[index])) byReplica[states.replica[index]].push(index);
  });
  const toldAnything = states.time.length > 0;
  // A replica may report its role as "Leader" or "LEADER".
  states.change.forEach((change) => { if (change.role) change.role = change.role.toLowerCase(); });
  const nothing = () => ({
    role: "follower", term: 0, vote: "FFFF", leader: "FFFF", commit: 0, lease_until_ns: 0,
    waiting: 0, owed: 0, log: [],
  });
  const applyChange = (state, change) => {
    for (const [key, value] of Object.entries(change)) {
      if (key === "log") {
        state.log.length = Math.min(state.log.length, value.from - 1);
        // A replica does not report the entries that a snapshot covers. Fill the gap with placeholders.
        while (state.log.length < value.from - 1) state.log.push([value.covered ?? 0, "snapshot", "FFFF", ""]);
        for (const entry of value.entries) state.log.push(entry);
      } else {
        state[key] = value;
      }
    }
  };
  // A replica's full state is copied every `STRIDE` changes, so a lookup replays at most that many.
  const STRIDE = 256;
  const kept = byReplica.map((list) => {
    const state = nothing();
    const copies = [];
    list.forEach((index, place) => {
      if (place % STRIDE === 0) copies.push({ ...state, log: state.log.slice() });
      applyChange(state, states.change[index]);
    });
    return copies;
  });
  const times = byReplica.map((list) => Float64Array.from(list, (index) => states.time[index]));
  // Returns a replica's state at `time`. If `before` is set, changes at exactly that time are left out.
  const stateAt = (replica, time, before = false) => {
    const list = byReplica[replica];
    if (!list || !toldAnything) return null;
    const upTo = firstAtLeast(times[replica], before ? time : time + 1);
    const base = Math.min(Math.floor(upTo / STRIDE), kept[replica].length - 1);
    const copy = base >= 0 ? kept[replica][base] : nothing();
    const state = { ...copy, log: copy.log.slice() };
    for (let place = Math.max(base, 0) * STRIDE; place < upTo; place += 1) {
      applyChange(state, states.change[list[place]]);
    }
    return state;
  };

  // Returns the replicas that report a vote for `candidate` in `term`, each with the time of that vote, earliest first.
  // Returns null if no replica reports its votes.
  const toldVotes = states.change.some((change) => change.vote !== undefined);
  const voters = (candidate, term) => (!toldVotes ? null : byReplica.flatMap((list, replica) => {
    const now = nothing();
    const place = list.findIndex((index, at) => {
      now.term = states.change[index].term ?? now.term;
      now.vote = states.change[index].vote ?? now.vote;
      // A replica may report a new term and its new vote in two lines. Between them, the vote is still the old term's.
      return now.term === term && now.vote === name(candidate) && times[replica][at + 1] !== times[replica][at];
    });
    return place < 0 ? [] : [{ replica, time: times[replica][place] }];
  }).sort((a, b) => a.time - b.time));

  // Build the timelines that the lanes show: downtime, pauses, partitions, roles, leases and commits.
  const lives = Array.from({ length: replicas }, () => ({ dead: Infinity, downs: [], pauses: [] }));
  const splits = [];
  const cuts = [];
  let split = null;
  for (const fault of data.faults) {
    const replica = number.get(fault.replica);
    const open = replica === undefined ? null : lives[replica].pauses.at(-1);
    switch (fault.kind) {
      case "kill": case "died":
        lives[replica].dead = Math.min(lives[replica].dead, fault.time_ns);
        if (open && open[1] === end) open[1] = fault.time_ns;
        break;
      case "start":
        if (lives[replica].dead < Infinity) lives[replica].downs.push([lives[replica].dead, fault.time_ns]);
        lives[replica].dead = Infinity;
        break;
      case "pause":
        lives[replica].pauses.push([fault.time_ns, end]);
        break;
      case "resume":
        if (open) open[1] = fault.time_ns;
        break;
      case "split":
        if (split) split.to = fault.time_ns;
        split = { from: fault.time_ns, to: end, fault };
        splits.push(split);
        break;
      case "cut":
        cuts.push({ from: fault.time_ns, to: end, ends: fault.cut.map((id) => number.get(id)), fault });
        break;
      case "heal":
        if (split) split.to = fault.time_ns;
        split = null;
        cuts.forEach((cut) => { if (cut.to === end) cut.to = fault.time_ns; });
        break;
      default:
    }
  }
  const roles = [];
  const leases = [];
  const commits = [];
  byReplica.forEach((list, replica) => {
    const dead = Math.min(lives[replica].dead, end);
    let now = { from: 0, role: "follower", term: 0 };
    const own = [];
    const stripes = [];
    const ticks = [];
    for (const index of list) {
      const [time, change] = [states.time[index], states.change[index]];
      if (change.role !== undefined || change.term !== undefined) {
        if (time > now.from) own.push({ ...now, to: time });
        now = { from: time, role: change.role ?? now.role, term: change.term ?? now.term };
      }
      if (change.lease_until_ns !== undefined) {
        const last = stripes.at(-1);
        if (last && last[1] > time) last[1] = time;
        if (change.lease_until_ns > time) {
          const stop = Math.min(change.lease_until_ns, dead);
          if (last && last[1] === time) last[1] = stop;
          else stripes.push([time, stop]);
        }
      }
      if (change.commit) ticks.push(time);
    }
    own.push({ ...now, to: dead });
    roles.push(own.filter((stretch) => stretch.from < dead));
    leases.push(stripes);
    commits.push(ticks);
  });

  const reigns = L.reigns(data, { end, number, lives, roles, toldAnything, firstAtLeast });

  // The leaders of each term, earliest first. With a correct replica, there is only one.
  const leadersOf = new Map();
  for (const { term, leader } of reigns) {
    if (!leadersOf.has(term)) leadersOf.set(term, []);
    if (!leadersOf.get(term).includes(leader)) leadersOf.get(term).push(leader);
  }
  const leaderColour = (term, leader) => L.theme.term(term, leadersOf.get(term)?.indexOf(leader));

  // The clients' requests by ID, each with all its attempts.
  const requests = new Map();
  attempts.mid.forEach((_, attempt) => {
    const id = attempts.request[attempt];
    if (!requests.has(id)) requests.set(id, { id, attempts: [], made: Infinity, done: null, answer: null });
    const request = requests.get(id);
    request.attempts.push(attempt);
    request.made = Math.min(request.made, messages.sent[attempts.message[attempt]]);
  });
  const answers = new Map();
  for (let n = 0; n < count; n += 1) {
    const attempt = messages.attempt[n];
    if (attempt < 0 || n === attempts.message[attempt]) continue;
    if (!answers.has(attempt)) answers.set(attempt, []);
    answers.get(attempt).push(n);
    const request = requests.get(attempts.request[attempt]);
    if (messages.effect[n] === 0 || messages.effect[n] === 3) Object.assign(request, { done: messages.end[n], answer: n });
  }
  // Describes the value in the `ok` for a get. Undefined for any other answer, and for a datagram that was too long for
  // the page, which is a text. The trace leaves out a `value` that is no string.
  const returned = (n) => {
    const datagram = messages.data[n];
    if (data.kinds[messages.kind[n]] !== "ok" || attempts.put[messages.attempt[n]] || typeof datagram !== "object") return undefined;
    return typeof datagram?.value === "string" ? L.inQuotes(datagram.value) : L.legible(L.asText(datagram?.value) ?? "no string");
  };
  const relatedOf = new Map();
  for (const [n, list] of Object.entries(messages.related)) {
    for (const attempt of list) {
      if (!relatedOf.has(attempt)) relatedOf.set(attempt, []);
      relatedOf.get(attempt).push(Number(n));
    }
  }
  // Whether a replica restarted between two times. After a restart, it reports its old log entries again.
  const restarted = (replica, from, to) => lives[replica].downs.some(([, up]) => up > from && up <= to);
  // For each put attempt, where it was appended to a log: the time, the replica and the log index.
  const stored = new Map();
  const byMid = new Map(attempts.mid.map((mid, attempt) => [mid, attempt]));
  states.change.forEach((change, index) => {
    change.log?.entries.forEach(([, , , mid], offset) => {
      const attempt = mid ? byMid.get(mid) : undefined;
      if (attempt === undefined) return;
      if (!stored.has(attempt)) stored.set(attempt, []);
      const place = { time: states.time[index], replica: states.replica[index], index: change.log.from + offset };
      const isKnown = stored.get(attempt).some((it) => it.replica === place.replica && it.index === place.index
        && restarted(place.replica, it.time, place.time));
      if (!isKnown) stored.get(attempt).push(place);
    });
  });

  // Returns the `[replica, log index]` pairs that message `n` acknowledges. Acknowledgements do not name a client's
  // request, so they are linked to puts by log index. A direct reply has the index in `matched`. A reply for a whole
  // route has a receipt from each replica on it: `[replica, ..., {"matched": index}]`. A message with entries is an
  // append that is still on its route, so its receipts do not count yet.
  const acknowledged = (n) => {
    const { matched, receipts, entries } = messages.data[n] ?? {};
    if (typeof matched === "number") return [[messages.from[n], matched]];
    if (!Array.isArray(receipts) || entries !== undefined) return [];
    return receipts.flatMap((receipt) => {
      const [id, ...rest] = Array.isArray(receipt) ? receipt : [];
      const [party, said] = [number.get(id), rest.at(-1)];
      return isReplica(party ?? -1) && typeof said?.matched === "number" ? [[party, said.matched]] : [];
    });
  };
  const acksOf = Array.from({ length: replicas }, () => []);
  for (let n = 0; n < count; n += 1) {
    if (!isReplica(messages.from[n]) || !isReplica(messages.to[n])) continue;
    acknowledged(n).forEach(([party, index]) => acksOf[party].push([n, index]));
  }

  // Returns the timeline of one attempt: its messages and the related state changes.
  const stepsOfAttempt = (attempt) => {
    const steps = [];
    const request = attempts.message[attempt];
    const put = attempts.put[attempt] === 1;
    const step = (time, text, more = {}) => steps.push({ time, text, request: attempts.request[attempt], ...more });
    // The travel time is shown only in virtual time. With real processes, the simulator knows when it forwarded a
    // message, but not when the message was sent or received.
    const arrived = (n) => {
      if (messages.fate[n] !== 0) return `: ${fateText(n)}`;
      return data.start.options?.virtual ? `, arrives after ${L.duration(messages.end[n] - messages.sent[n])}` : "";
    };
    step(messages.sent[request],
      `${name(messages.from[request])} asks ${name(messages.to[request])}: ${put ? "put" : "get"}${arrived(request)}`,
      { kind: "request", message: request });
    for (const n of relatedOf.get(attempt) ?? []) {
      const copy = messages.copies[n] === undefined ? "" : ", a copy made by the network";
      step(messages.sent[n],
        `${data.kinds[messages.kind[n]]} from ${name(messages.from[n])} to ${name(messages.to[n])}${arrived(n)}${copy}`,
        { kind: "append", message: n });
    }
    for (const place of stored.get(attempt) ?? []) {
      step(place.time, `${name(place.replica)} has it in its log, index ${place.index}`,
        { kind: "stored", replica: place.replica });
      const acked = new Set();
      for (const [n, index] of acksOf[place.replica]) {
        const to = messages.to[n];
        if (acked.has(to) || messages.sent[n] < place.time - 1e3) continue;
        if (index >= place.index) {
          acked.add(to);
          // Leave out an acknowledgement sent more than 3 s after the put was stored: it is probably for later entries.
          if (messages.sent[n] > place.time + 3e9) continue;
          const all = acknowledged(n).map(([party]) => name(party));
          const on = all.length > 1 ? ` for ${all.join(" and ")}` : "";
          step(messages.sent[n], `${name(messages.from[n])} acknowledges to ${name(to)}${on}${arrived(n)}`,
            { kind: "ack", message: n });
        }
      }
      const list = byReplica[place.replica];
      const from = firstAtLeast(times[place.replica], place.time);
      for (let at = from; at < list.length; at += 1) {
        const change = states.change[list[at]];
        if (restarted(place.replica, place.time, states.time[list[at]])) break;
        const gone = change.log && change.log.from <= place.index && states.time[list[at]] > place.time;
        if (gone) {
          step(states.time[list[at]], `${name(place.replica)} removes it from its log`,
            { kind: "removed", replica: place.replica });
          break;
        }
        if (change.commit !== undefined && change.commit >= place.index) {
          step(states.time[list[at]], `${name(place.replica)} knows that it is committed`,
            { kind: "commit", replica: place.replica });
          break;
        }
      }
    }
    for (const n of answers.get(attempt) ?? []) {
      const missed = messages.effect[n] === 3 && missedPut(n, events.find((it) => it.answer === n)?.violation.text ?? "");
      const right = missed ? `: put #${missed.id} wrote ${L.inQuotes(attempts.value[missed.attempts[0]])}` : "";
      const effect = messages.effect[n] > 1 ? ` (${EFFECTS[messages.effect[n]]}${right})` : "";
      const value = returned(n) ? ` → ${returned(n)}` : "";
      step(messages.sent[n],
        `${name(messages.from[n])} answers ${name(messages.to[n])}: ${data.kinds[messages.kind[n]]}${value}${effect}${arrived(n)}`,
        { kind: "answer", message: n });
    }
    return steps;
  };
  const follow = (list) => {
    const steps = list.flatMap(stepsOfAttempt);
    steps.sort((a, b) => a.time - b.time);
    const seen = new Set();
    const unique = steps.filter((step) => {
      const key = step.message === undefined ? `${step.time} ${step.text}` : `m${step.message}`;
      return !seen.has(key) && seen.add(key);
    });
    return { steps: unique, messages: new Set(unique.flatMap((step) => step.message ?? [])) };
  };
  // Returns the attempts that match a search text: a request number, a MID, a key, or a prefix of a MID or key.
  const find = (text) => {
    const wanted = text.trim();
    if (!wanted) return [];
    const numbered = /^#?(\d{1,9})$/.exec(wanted);
    if (numbered && requests.has(Number(numbered[1]))) return requests.get(Number(numbered[1])).attempts;
    const matching = (test) => {
      const hits = new Set();
      attempts.mid.forEach((mid, attempt) => {
        if (test(mid)) requests.get(attempts.request[attempt]).attempts.forEach((a) => hits.add(a));
        if (test(attempts.key[attempt])) hits.add(attempt);
      });
      return [...hits];
    };
    const exact = matching((value) => value === wanted);
    return exact.length || wanted.length < 3 ? exact : matching((value) => value.startsWith(wanted));
  };

  // For each message, the state changes that it caused at its receiver. If the replicas do not report causes,
  // `effectsOf` guesses: it takes the receiver's next change, provided that it follows soon.
  const causedBy = new Map();
  states.causes.forEach((causes, index) => {
    causes?.forEach((n) => {
      if (!causedBy.has(n)) causedBy.set(n, []);
      causedBy.get(n).push(index);
    });
  });
  const effectsOf = (n) => {
    const replica = messages.to[n];
    if (messages.fate[n] !== 0 || !isReplica(replica)) return { known: true, states: [] };
    if (causedBy.has(n)) return { known: true, states: causedBy.get(n) };
    const list = byReplica[replica];
    const place = firstAtLeast(times[replica], messages.end[n] - 20e3);
    const next = list[place];
    const sure = states.causes.some((causes) => causes);
    if (sure || next === undefined || states.time[next] > messages.end[n] + 2e6) {
      return { known: sure, states: [] };
    }
    return { known: false, states: [next] };
  };

  // A band summarises messages that the page does not list one by one. They all have the same sender, receiver, type
  // and fate, so these are taken from the first message.
  const bands = (data.bands ?? []).map((band) => ({
    ...band, from: messages.from[band.first], to: messages.to[band.first], kind: messages.kind[band.first],
    fate: messages.fate[band.first], begin: messages.sent[band.first], stop: finish[band.last],
  }));

  // What replicas printed, by replica.
  const output = data.output ?? { time: [], replica: [], stderr: [], text: [], gaps: [] };
  const printed = Array.from({ length: replicas }, () => []);
  output.time.forEach((time, line) => printed[output.replica[line]]?.push({ time, line, error: output.stderr[line] === 1, text: output.text[line] }));
  // For each replica, the periods in which it printed lines that the page does not have.
  const unprinted = printed.map((_, replica) => (output.gaps[replica] ?? [])
    .map(([from, to, lines]) => ({ from, to, text: data.end.output_left_out
      ? `printed lines are left out; the trace has ${lines} of them` : `${L.plural(lines, "printed line is", "printed lines are")} only in the trace` })));
  // The periods whose messages a kept trace has left out.
  const messageGaps = [data.start.options?.message_gaps].flat().filter((gap) => Array.isArray(gap) && gap.length === 2 && gap.every(Number.isFinite));
  const linesWith = (text) => {
    const wanted = text.trim().toLowerCase();
    if (wanted.length < 2) return [];
    return output.text.flatMap((said, line) => (said.toLowerCase().includes(wanted) ? [line] : []));
  };

  // The standstills: times in which several puts wait and none is acknowledged. One begins when its first put is made.
  // Those that begin with the kill of a leader are left out, because the page shows them as outages.
  const standstills = [];
  const [MIN_STANDSTILL, MIN_WAITING, BEFORE_KILL] = [2e9, 3, 5e8];
  const puts = [...requests.values()].filter((request) => attempts.put[request.attempts[0]]);
  const made = Float64Array.from(puts, (put) => put.made).sort();
  // Nothing is known of a gap, so no standstill reaches across its borders.
  const acks = Float64Array.from([...puts.filter((put) => put.done !== null).map((put) => put.done), ...messageGaps.flat()]).sort();
  [...acks, data.end.left_out ? sent.at(-1) ?? 0 : end].forEach((to, index) => {
    const before = acks[index - 1] ?? 0;
    const first = firstAtLeast(made, before);
    const from = made[first];
    if (firstAtLeast(made, to) - first < MIN_WAITING || to - from < MIN_STANDSTILL) return;
    const kills = data.faults.filter((it) => it.kind === "kill" && it.leader && it.time_ns >= before && it.time_ns < to);
    if (kills.every((it) => it.time_ns > from + BEFORE_KILL)) standstills.push({ from, to, kills, open: index === acks.length });
  });

  // The events that the user can jump to: faults, elections and violations.
  const events = [];
  for (const fault of data.faults) {
    const after = [...requests.values()].filter((r) => r.made < fault.time_ns + 2e8
      && (r.done ?? end) > fault.time_ns);
    const latest = after.reduce((most, r) => Math.max(most, r.done ?? 0), fault.time_ns + 2e7);
    const settled = Math.min(latest, fault.time_ns + 2e9);
    const text = fault.text.charAt(0).toUpperCase() + fault.text.slice(1);
    events.push({ kind: "fault", time: fault.time_ns, from: fault.time_ns, to: settled, text, fault });
  }
  const took = [];
  if (toldAnything) {
    roles.forEach((stretches, replica) => stretches.forEach((stretch) => {
      if (stretch.role === "leader") took.push({ time: stretch.from, replica, term: stretch.term });
    }));
  } else {
    reigns.filter((it) => it.isTurn).forEach((it) => took.push({ time: it.from, replica: it.leader, term: it.told }));
  }
  for (const { time, replica, term } of took) {
    let from = time - 1e7;
    roles.forEach((stretches) => stretches.forEach((stretch) => {
      const campaign = stretch.role === "candidate" || stretch.role === "pre-candidate";
      if (campaign && stretch.from < time && stretch.from > time - 1.5e9) from = Math.min(from, stretch.from);
    }));
    const text = term === null ? `${name(replica)} is believed to lead` : `${name(replica)} leads term ${term}`;
    events.push({ kind: "election", time, from, to: time + (time - from) * 0.3, text, replica, term });
  }
  // Returns the messages that have decided an election: those that the winner sent to replicas, or got from them, since
  // it became a candidate. Their types cannot tell, because each project has its own. If the replicas report no roles,
  // the election's whole period counts.
  const messagesOfElection = ({ replica, from, time }) => {
    const before = roles[replica].filter((it) => it.from < time);
    const campaign = before.slice(before.findLastIndex((it) => !it.role.endsWith("candidate")) + 1);
    const since = Math.max(campaign[0]?.from ?? from, from);
    const cameInTime = (n) => messages.fate[n] === 0 && messages.sent[n] < time && messages.end[n] <= time;
    return during(since, time).filter(cameInTime).filter((n) => {
      const ends = [messages.from[n], messages.to[n]];
      return ends.includes(replica) && ends.every(isReplica);
    });
  };

  // The wrong answers that belong to no violation yet.
  const wrongs = new Set(order.filter((n) => messages.effect[n] === 3 && messages.attempt[n] >= 0));
  // Returns the put whose value the wrong answer `n` should have had: the last one to that key for which the client had
  // an `ok`. That rule does not hold if clients share keys or lose messages. If the page lacks messages, it may lack that
  // put, so the violation's `text` must confirm the value.
  const missedPut = (n, text) => {
    const get = messages.attempt[n];
    if (data.start.config?.shared_keys || data.start.config?.client_drops) return undefined;
    const isEarlier = ({ attempts: [put], done }) => attempts.key[put] === attempts.key[get]
      && attempts.client[put] === attempts.client[get] && done !== null && done <= messages.end[n];
    const last = puts.filter(isEarlier).sort((a, b) => a.done - b.done).at(-1);
    if (!last || (count === (data.total ?? count) && !data.end.left_out)) return last;
    const value = attempts.value[last.attempts[0]];
    return value !== messages.data[n]?.value && text.includes(value.slice(0, 16)) ? last : undefined;
  };
  data.violations.forEach((violation, index) => {
    const operations = violation.operations ?? [];
    const mids = [...new Set(violation.text.match(/[0-9A-Za-z]+/g) ?? [])].filter((mid) => byMid.has(mid));
    // The page needs a message ID (MID) to show the offending request. The text about a wrong value names none, so take
    // it from a wrong answer that arrived within 1 ms of the violation, and whose key appears in the text.
    const answer = violation.kind !== "incorrect" ? undefined : [...wrongs].find((n) => Math.abs(messages.end[n] - violation.time_ns) < 1e6
      && violation.text.includes(attempts.key[messages.attempt[n]]));
    if (wrongs.delete(answer)) mids.splice(0, mids.length, attempts.mid[messages.attempt[answer]]);
    const missed = answer === undefined ? undefined : missedPut(answer, violation.text);
    let [from, to] = [violation.time_ns - 3e6, violation.time_ns + 1e6];
    for (const operation of operations) {
      from = Math.min(from, operation.invoked_ns);
      to = Math.max(to, operation.returned_ns ?? violation.time_ns);
    }
    for (const mid of mids) from = Math.min(from, messages.sent[attempts.message[byMid.get(mid)]]);
    // `about` has the requests that name the violation. Of a history, these are its gets.
    const asked = violation.kind === "incorrect" ? mids.map((mid) => byMid.get(mid)) : [];
    const about = [...operations.filter((it) => it.op === "get"),
      ...asked.map((it) => ({ op: attempts.put[it] ? "put" : "get", request: attempts.request[it], key: attempts.key[it] }))];
    const subject = about.length ? `${about.map((it) => `${it.op} #${it.request}`).join(", ")}, key ${L.legible(about[0].key)}` : "";
    // The subject comes first, because a button cuts a long text.
    const text = [subject, answer === undefined ? violation.name : "wrong value"].filter(Boolean).join(": ");
    events.push({
      kind: "violation", time: violation.time_ns, from, to, text, violation, index, mids, answer, missed, about, subject,
    });
  });
  events.sort((a, b) => a.time - b.time);

  return {
    data, messages, attempts, states, replicas, end, count, number, isReplica, name, fateText, returned, lane, finish, usual,
    order, visible, during, stateAt, voters, messagesOfElection, toldAnything, lives, splits, cuts, roles, leases, commits, reigns, leaderColour,
    bands, output, printed, unprinted, messageGaps, linesWith, total: data.total ?? count, numberOf: (n) => messages.number?.[n] ?? n,
    requests, standstills, answers, follow, find, effectsOf, events, byMid, firstAtLeast, times, byReplica,
    lanes: replicas + 1,
    laneName: (index) => (index === 0 ? "clients" : data.parties[index - 1]),
  };
};
