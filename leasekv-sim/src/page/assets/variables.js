// A Python replica's variables at a moment, as a table with the last changes marked.
//
// A point in a replica's life is `{ order }`, just before the send or read with that number, or else `{ time }`.
// `hooks.placeLink(stack)` and `hooks.timeLink(replica, time, stack)` make the links to a change.
L.variables = (all, hooks) => {
  const { el, plural } = L;
  const DICT = "{}";
  // A list or dict whose text is longer than this gets a line for each item.
  const SHORT = 70;
  const [FIRST_ITEMS, FEW_ITEMS, MORE_ITEMS, MOST_CHANGES] = [3, 9, 200, 12];

  const isBy = (point, [order, time]) => (point.order === undefined ? time <= point.time : order <= point.order);
  // Returns how many of a variable's changes had happened by a point.
  const countAt = ({ changes }, point) => {
    let [low, high] = [0, changes.length];
    while (low < high) {
      const middle = (low + high) >> 1;
      if (isBy(point, changes[middle])) low = middle + 1;
      else high = middle;
    }
    return low;
  };
  const isKnown = (variable, point) => !(variable.is_cut && countAt(variable, point) === 0)
    && !(variable.until && isBy(point, variable.until));
  const isWhole = (edit) => edit === null || typeof edit === "string" || edit.kind !== undefined;
  // Returns the value after `count` changes: `null` if there is none, a text, or `{ kind, items }`. The items of a dict
  // are a Map. In a list, an item that is not on the page is `undefined`.
  const valueAfter = ({ changes }, count) => {
    let first = count - 1;
    while (first >= 0 && !isWhole(changes[first][3])) first -= 1;
    const whole = changes[first]?.[3] ?? null;
    if (whole === null || typeof whole === "string") return whole;
    const { kind, skipped } = whole;
    const items = kind === DICT ? new Map(whole.items) : Array.from({ length: skipped }).concat(whole.items);
    for (const [, , , edit] of changes.slice(first + 1, count)) {
      if (edit.set && kind === DICT) {
        edit.removed.forEach((key) => items.delete(key));
        edit.set.forEach(([key, value]) => items.set(key, value));
      } else if (edit.inserted && kind !== DICT) {
        const rest = items.splice(edit.at).slice(edit.removed);
        for (const item of [...edit.inserted, ...rest]) items.push(item);
      }
    }
    return { kind, items, isPartial: skipped > 0 };
  };

  const pairs = ({ items }) => [...items.entries()];
  // Returns a value as Python writes it, or `null` if it is a long list or dict.
  const oneLine = (value) => {
    if (typeof value === "string") return value;
    const { kind, items, isPartial } = value;
    if (isPartial || (items.size ?? items.length) > SHORT) return null;
    const text = (kind === DICT ? pairs(value).map((it) => it.join(": ")) : items).join(", ");
    if (text.length > SHORT) return null;
    if (kind === "list") return `[${text}]`;
    if (kind === "tuple") return `(${text}${items.length === 1 ? "," : ""})`;
    if (kind === "set" && !text) return "set()";
    return kind === DICT || kind === "set" ? `{${text}}` : `${kind}([${text}])`;
  };
  const heading = ({ kind, items, isPartial }) => (kind === DICT
    ? `dict, ${isPartial ? "at least " : ""}${plural(items.size, "item")}` : `${kind}, ${plural(items.length, "item")}`);
  const brief = (value) => (value === null ? "not set" : oneLine(value) ?? heading(value));

  // Compares two lists or dicts. Returns the keys of the items that are new, and the old items that are gone.
  const difference = (before, now) => {
    const old = before?.kind === now.kind ? before.items : now.kind === DICT ? new Map() : [];
    if (now.kind === DICT) {
      const isNew = ([key, text]) => old.get(key) !== text && (old.has(key) || !before?.isPartial);
      return { added: new Set(pairs(now).filter(isNew).map(([key]) => key)), gone: [...old].filter(([key, text]) => now.items.get(key) !== text) };
    }
    let [head, tail] = [0, 0];
    const most = Math.min(old.length, now.items.length);
    while (head < most && old[head] === now.items[head]) head += 1;
    while (head + tail < most && old.at(-1 - tail) === now.items.at(-1 - tail)) tail += 1;
    const isInPlace = (index) => old.length === now.items.length && old[index] === now.items[index];
    const middle = (items) => [...items.entries()].slice(head, items.length - tail).filter(([index]) => !isInPlace(index));
    return { added: new Set(middle(now.items).map(([index]) => index)), gone: middle(old) };
  };
  // Lists a few short items in full, and otherwise the changed ones or the last one. A button adds more.
  const itemList = (value, { added, gone }) => {
    const items = pairs(value).filter(([, text]) => text !== undefined);
    const [head, list] = [el("div", { tabindex: "-1" }), el("ul", { class: "items" })];
    const line = (name, sign, [key, text]) => el("li", {}, el(name, {}, el("span", { class: "soft" }, `${sign} ${key}: `), text ?? "…"));
    const draw = (count) => {
      const changed = items.filter(([key]) => added.has(key));
      const last = count > FIRST_ITEMS ? items.slice(-count) : changed.length || gone.length ? [] : items.slice(-1);
      const wanted = new Set([...changed.slice(0, count), ...last]);
      const shown = items.filter((item) => wanted.has(item));
      const hidden = Math.max(items.length - shown.length, gone.length - count);
      const more = () => {
        draw(count + MORE_ITEMS);
        head.focus();
      };
      const rest = (sign, number) => (number > 0 ? [el("li", { class: "soft" }, `${sign} and ${number} more`)] : []);
      head.replaceChildren(heading(value), value.isPartial ? "; the first are not on this page " : " ",
        hidden > 0 ? el("button", { class: "link", onclick: more }, hidden > MORE_ITEMS ? `${MORE_ITEMS} more` : "show all") : "");
      list.replaceChildren(...gone.slice(0, count).map((item) => line("del", "−", item)), ...rest("−", gone.length - count),
        ...shown.map((item) => (added.has(item[0]) ? line("ins", "+", item) : line("span", " ", item))),
        ...rest("+", changed.filter((item) => !wanted.has(item)).length));
    };
    const isSmall = Math.max(items.length, gone.length) <= FEW_ITEMS && items.every(([, text]) => text.length <= SHORT);
    draw(isSmall ? FEW_ITEMS : FIRST_ITEMS);
    return [head, list];
  };

  // Returns the variables that exist at `point`, or that went after `since`. `count` is the number of their changes,
  // and `earlier` that number at `since`. Those that changed come first, then the others, and constants last.
  // Within each group, values that fit into a line come first.
  const at = (replica, point, since) => {
    const rows = (all[replica]?.list ?? []).map((variable) => {
      if (!isKnown(variable, point)) return { variable, isMissing: true };
      const [count, earlier] = [countAt(variable, point), since ? countAt(variable, since) : 0];
      return { variable, count, earlier, last: variable.changes[count - 1], isChanged: count > earlier };
    }).filter((row) => row.isMissing || (row.last && (row.last[3] !== null || (row.isChanged && row.earlier > 0))));
    const known = rows.filter((row) => !row.isMissing);
    const isQuiet = !known.some((row) => row.isChanged);
    if (isQuiet) {
      const order = Math.max(...known.map((row) => row.last[0]));
      for (const row of known.filter((it) => it.last[0] === order)) {
        Object.assign(row, { earlier: countAt(row.variable, { order: order - 1 }), isChanged: true });
      }
    }
    const isConstant = ({ variable: { changes } }) => changes.every(([, , , edit]) => edit === null || edit === changes[0][3])
      || changes.length === 1;
    const rank = (row) => (row.isChanged ? 0 : row.isMissing ? 4 : isConstant(row) ? 6 : 2) + (row.variable.scope === "local" ? 1 : 0);
    const isLong = (value) => value !== null && oneLine(value) === null;
    const ranks = new Map(rows.map((row) => [row, rank(row) * 2 + Number(!row.isMissing && isLong(valueAfter(row.variable, row.count)))]));
    rows.sort((a, b) => ranks.get(a) - ranks.get(b));
    return { rows, isQuiet };
  };
  // Returns a changed variable's earlier value, or `undefined` if it is not on the page.
  const before = ({ variable, earlier }) => (variable.is_cut && earlier === 0 ? undefined : valueAfter(variable, earlier));

  // In virtual time, `time.time()` starts at this second. A value near it is also shown as a time of the run.
  const EPOCH = 1_767_225_600;
  const asTime = (value) => (typeof value === "string" && value - EPOCH >= 0 && value - EPOCH < 1e5
    ? el("span", { class: "soft" }, ` (${L.seconds((value - EPOCH) * 1e9)})`) : null);
  // Returns a row's value, and the items of a long one.
  const valueCell = (row) => {
    const now = valueAfter(row.variable, row.count);
    const old = row.isChanged ? before(row) : undefined;
    if (now !== null && oneLine(now) === null) return itemList(now, old === undefined ? { added: new Set(), gone: [] } : difference(old, now));
    const isNews = old !== undefined && old !== null && brief(old) !== brief(now);
    return [[el(row.isChanged ? "ins" : "span", {}, brief(now)), asTime(now), isNews ? el("div", { class: "soft" }, "was ", brief(old), asTime(old)) : null]];
  };
  const changeLinks = (replica, [, time, stack]) => [hooks.timeLink(replica, time, stack), " ",
    stack === null ? el("span", { class: "soft" }, "line unknown") : hooks.placeLink(stack)];
  const editText = (edit) => {
    if (isWhole(edit)) return brief(valueAfter({ changes: [[0, 0, 0, edit]] }, 1));
    const some = (texts) => `${texts.slice(0, 2).join(", ")}${texts.length > 2 ? ` and ${texts.length - 2} more` : ""}`;
    const parts = edit.set ? [edit.removed.length && `− ${some(edit.removed)}`, edit.set.length && `+ ${some(edit.set.map((it) => it.join(": ")))}`]
      : [edit.removed && `− ${plural(edit.removed, "item")} at ${edit.at}`, edit.inserted.length && `+ ${edit.at}: ${some(edit.inserted)}`];
    return parts.filter(Boolean).join("; ");
  };
  const tableRow = (replica, row) => {
    const { name, scope, changes } = row.variable;
    const scopeNote = scope === "local" ? el("small", { class: "soft" }, " local") : null;
    if (row.isMissing) {
      return el("tr", {}, el("th", { scope: "row" }, name, scopeNote),
        el("td", { class: "soft", colspan: "2" }, "changed too often; this page has it only around the failure"));
    }
    const history = el("tr", { class: "history", hidden: true });
    // Lists the last `count` changes, the latest first. A button adds more.
    const drawHistory = (count) => {
      const hidden = Math.max(row.count - count, 0);
      const more = el("button", { class: "link", onclick: () => {
        drawHistory(count + MORE_ITEMS);
        history.querySelectorAll("li")[count].querySelector("button").focus();
      } }, `and ${plural(hidden, "earlier change")}`);
      const rest = hidden ? more : row.variable.is_cut ? "earlier changes are not on this page" : null;
      history.replaceChildren(el("td", { colspan: "3" }, el("ul", { class: "items" },
        changes.slice(hidden, row.count).reverse().map((change) => el("li", {}, changeLinks(replica, change), ": ", el("b", {}, editText(change[3])))),
        rest && el("li", { class: "soft" }, rest))));
    };
    const toggle = el("button", { class: "link", "aria-expanded": "false", title: "Earlier changes", onclick: () => {
      history.hidden = !history.hidden;
      toggle.setAttribute("aria-expanded", String(!history.hidden));
      drawHistory(MOST_CHANGES);
    } }, name);
    const recent = changes.slice(row.isChanged ? Math.max(row.earlier, row.count - 3) : row.count - 1, row.count);
    const distinct = recent.filter((change, index) => change[2] !== recent[index + 1]?.[2]);
    const [value, items] = valueCell(row);
    return [el("tr", { class: row.isChanged ? "changed" : null, "data-name": name },
      el("th", { scope: "row" }, row.isChanged ? el("span", { role: "img", "aria-label": "changed" }, "● ") : null, toggle, scopeNote),
      el("td", {}, value), el("td", {}, distinct.map((change) => el("div", {}, changeLinks(replica, change))))),
    items && el("tr", { class: "contents" }, el("td", { colspan: "3" }, items)), history];
  };
  const table = (replica, rows) => [
    el("table", { class: "variables" }, el("thead", {}, el("tr", {}, ["variable", "value", "last changed"].map((text) => el("th", { scope: "col" }, text)))),
      el("tbody", {}, rows.map((row) => tableRow(replica, row)))),
    all[replica]?.left_out ? el("p", { class: "soft" }, `${plural(all[replica].left_out, "more variable")} did not fit on this page.`) : null];
  const summary = (row) => `${row.variable.name} = ${brief(valueAfter(row.variable, row.count))}`;

  return { at, table, summary };
};
