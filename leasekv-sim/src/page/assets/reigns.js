// Works out who led when. Several replicas can lead at once: a deposed leader goes on until it learns of its successor.
// `run` holds the parts of the model that this needs.
L.reigns = (data, run) => {
  const { end, number, lives, roles, toldAnything, firstAtLeast } = run;
  const { messages } = data;
  // A gap or an overlap that is shorter than this cannot be seen in the overview.
  const SHORT = end / 400;
  // The time at which a replica next dies, from `time` on.
  const death = (replica, time) => Math.min(lives[replica].downs.find(([from]) => from >= time)?.[0] ?? lives[replica].dead, end);

  // For each replica, the times and terms of all its messages that carry a term.
  const sent = lives.map(() => ({ times: [], terms: [] }));
  (messages.term ?? []).forEach((term, n) => {
    if (term < 0) return;
    sent[messages.from[n]]?.times.push(messages.sent[n]);
    sent[messages.from[n]]?.terms.push(term);
  });
  // Splits a period where the leader's messages begin a higher term. `told` is the term, or null if it is unknown.
  const byTerm = ({ leader, from, to }) => {
    const { times, terms } = sent[leader];
    const parts = [{ leader, from, to, told: null }];
    for (let at = firstAtLeast(times, from); at < times.length && times[at] < to; at += 1) {
      const last = parts.at(-1);
      last.told ??= terms[at];
      if (terms[at] <= last.told) continue;
      last.to = times[at];
      parts.push({ leader, from: times[at], to, told: terms[at] });
    }
    return parts;
  };

  const reported = () => roles.flatMap((own, leader) => own.filter((it) => it.role === "leader")
    .map(({ from, to, term }) => ({ leader, from, to: Math.min(to, death(leader, from)), told: term })));
  const fromMessages = () => {
    const claimed = (data.claims ?? []).map((it) => ({ ...it, leader: number.get(it.leader) }));
    // If no replica names itself, or where the trace has no more messages, use the leader that the others name.
    const since = data.claims && !data.end.left_out ? end : claimed.reduce((most, it) => Math.max(most, it.to), 0);
    const named = data.leaders.flatMap((change, index) => {
      const leader = number.get(change.leader);
      if (!lives[leader]) return [];
      const to = Math.min(data.leaders[index + 1]?.time_ns ?? end, death(leader, change.time_ns));
      return [{ leader, from: Math.max(change.time_ns, since), to }];
    });
    return [...claimed, ...named].flatMap(byTerm);
  };

  const reigns = [];
  const latest = new Map();
  const periods = (toldAnything ? reported() : fromMessages()).filter((it) => it.to > it.from);
  for (const period of periods.sort((a, b) => a.from - b.from)) {
    const last = latest.get(period.leader);
    const isSame = last !== undefined && last.told === period.told;
    if (isSame && period.from - last.to < SHORT) {
      last.to = period.to;
      continue;
    }
    // `term` selects the colour. A replica wins a term only once, so to lead it again is no new turn.
    const isTurn = !isSame || (period.told === null && reigns.at(-1) !== last);
    reigns.push({ ...period, term: period.told ?? period.leader, isTurn });
    latest.set(period.leader, reigns.at(-1));
  }
  // Reigns at the same time get different rows in the overview.
  const rows = [];
  for (const reign of reigns) {
    const free = rows.findIndex((until) => until < reign.from + SHORT || reign.to - reign.from < SHORT);
    reign.row = free < 0 ? rows.length : free;
    rows[reign.row] = Math.max(rows[reign.row] ?? 0, reign.to);
  }
  return reigns;
};
