// What the reader has chosen to see: the filter, the followed requests, and the selected message or moment.
//
// These depend on each other, so they are one state, and only the functions below change it. They keep two rules:
//
// - What was chosen last is visible. Following or a jump resets a filter that would hide some of its messages. A jump,
//   or the selection of a message of another request, ends following.
// - "Show only" is a way of following, so it shows the same messages and ends with it.
//
// After each change, `changed` must draw the state, so that no part of it is in effect without being shown.
L.selection = (model, changed) => {
  const { messages } = model;
  // `kinds` are the hidden types. If there are `replicas` or a `client`, only their messages pass.
  const NO_FILTER = { kinds: [], replicas: [], client: -1 };
  // `selected` is a message, `lane` is a replica at a time, and `marked` is the time of the diagram's cursor.
  const NOTHING = { selected: null, lane: null, marked: null };
  // `followed` has the `attempts`, their `steps` and `messages`, and whether `only` these are drawn.
  const state = { filter: NO_FILTER, followed: null, ...NOTHING };
  const change = (parts) => {
    Object.assign(state, parts);
    changed();
  };

  const passesFilter = (n) => {
    const { kinds, replicas, client } = state.filter;
    const ends = [messages.from[n], messages.to[n]];
    const carriesRequest = () => (messages.related[n] ?? []).some((it) => model.attempts.client[it] === client);
    return !kinds.includes(messages.kind[n])
      && (!replicas.length || ends.some((it) => replicas.includes(it)))
      && (client < 0 || ends.includes(client) || carriesRequest());
  };

  return {
    state,
    isDrawn: (n) => passesFilter(n) && (!state.followed?.only || state.followed.messages.has(n)),
    setFilter: (parts) => change({ filter: { ...state.filter, ...parts } }),
    resetFilter: () => change({ filter: NO_FILTER }),
    follow: (followed) => change({
      ...NOTHING, followed, filter: [...followed.messages].every(passesFilter) ? state.filter : NO_FILTER,
    }),
    selectMessage: (n) => change({
      ...NOTHING, selected: n, followed: state.followed?.messages.has(n) ? state.followed : null,
    }),
    selectLane: (replica, time) => change({ ...NOTHING, lane: { replica, time }, marked: time }),
    mark: (time) => change({ ...NOTHING, marked: time }),
    // `target` has the messages that the jump is about, if any, and `inView` has all messages around `time`. The filter
    // stays only if it shows the whole target, and does not leave the view empty.
    jump: (time, target, inView) => change({
      ...NOTHING, followed: null, marked: time,
      filter: target.every(passesFilter) && (!inView.length || inView.some(passesFilter)) ? state.filter : NO_FILTER,
    }),
    // Ends following and the selection.
    clear: () => change({ ...NOTHING, followed: null }),
  };
};
