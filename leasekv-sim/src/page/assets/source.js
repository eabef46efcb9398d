// A Python program's source files: a file with one line marked, and excerpts. A place is `[file, line, function]`.
L.source = (files) => {
  const { el } = L;
  // The number of lines that are drawn on each side of the marked one. Buttons add more.
  const AROUND = 600;
  const MISSING = "This file is not on the page: it is too large, or could not be read.";

  const lines = (file, from, to, marked) => files[file].lines.slice(from - 1, to).map((text, offset) => el(
    "div", { class: from + offset === marked ? "line marked" : "line", "data-line": from + offset, "aria-current": from + offset === marked && "true" },
    el("span", {}, text)));
  // Lets the rest of a wrapped line begin a little to the right of its first word.
  const hang = (rows) => rows.forEach(({ firstChild: it }) => {
    const indent = /^\s*/.exec(it.textContent)[0].replaceAll("\t", "    ").length;
    it.style.setProperty("--hang", `${Math.min(indent, 24) + 2}ch`);
  });
  const name = ([file, line]) => (files.length > 1 ? `${files[file]?.name}:${line}` : `line ${line}`);
  // Returns the lines around a place, without their common indentation.
  const excerpt = ([file, line], around) => {
    if (!files[file]?.lines) return el("p", { class: "soft" }, MISSING);
    const shown = lines(file, Math.max(line - around, 1), line + around, line);
    const texts = shown.map((it) => it.firstChild);
    const indent = Math.min(...texts.map((it) => it.textContent.search(/\S/)).filter((it) => it >= 0));
    texts.forEach((it) => { it.textContent = it.textContent.slice(indent); });
    hang(shown);
    return el("div", { class: "listing excerpt" }, shown);
  };

  const listing = el("div", { id: "source", class: "listing", tabindex: "0", role: "region", "aria-label": "source" });
  const picker = el("select", { id: "file", "aria-label": "file", onchange: () => {
    const file = Number(picker.value);
    draw(file, file === wanted?.[0] ? wanted[1] : 0);
  } }, files.map((file, index) => el("option", { value: String(index) }, file.name)));
  let wanted = null;
  let drawn = {};
  const draw = (file, line, around = AROUND) => {
    const count = files[file]?.lines?.length;
    picker.value = String(file);
    if (count === undefined) {
      drawn = {};
      listing.replaceChildren(el("p", { class: "soft" }, MISSING));
      return;
    }
    if (drawn.file !== file || line < drawn.from || line > drawn.to || around > AROUND) {
      const [from, to] = [Math.max(line - around, 1), Math.min(line + around, count)];
      const more = (text) => el("button", { class: "link", onclick: () => {
        draw(file, line, around * 4);
        listing.focus();
      } }, text);
      drawn = { file, from, to, rows: lines(file, from, to) };
      hang(drawn.rows);
      listing.replaceChildren(el("div", {}, from > 1 ? more("earlier lines") : null, drawn.rows, to < count ? more("later lines") : null));
    }
    const old = listing.querySelector(".marked");
    old?.classList.remove("marked");
    old?.removeAttribute("aria-current");
    const row = drawn.rows[line - drawn.from];
    row?.classList.add("marked");
    row?.setAttribute("aria-current", "true");
    listing.scrollTop = row ? row.offsetTop - listing.clientHeight / 2 : 0;
  };
  // Marks a place. Without one, nothing is marked.
  const show = (place) => {
    wanted = place;
    draw(place?.[0] ?? drawn.file ?? 0, place?.[1] ?? 0);
  };
  return { listing, picker, show, excerpt, name };
};
