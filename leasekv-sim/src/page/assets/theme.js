// Colours, dashes and shapes. Nothing relies on colour alone: message types also differ in dash pattern and end marker,
// roles differ in height, and failures get a cross. The palette is Okabe-Ito, darkened where it would be pale on white.
const L = {};

L.theme = (() => {
  // Per type: colour on white, colour on black, dash, shape of the marker at the receiver.
  const KINDS = {
    append: ["#0072b2", "#56b4e9", [], "triangle"],
    append_response: ["#2a8fbd", "#9ad4f5", [6, 3], "dot"],
    snapshot: ["#5b3f9e", "#b49cf0", [], "square"],
    snapshot_response: ["#5b3f9e", "#b49cf0", [6, 3], "ring"],
    pre_vote: ["#a04f7c", "#cc79a7", [2, 3], "square"],
    pre_vote_response: ["#a04f7c", "#e3a9c9", [2, 5], "ring"],
    vote: ["#b84a00", "#f0833a", [8, 3], "square"],
    vote_response: ["#b84a00", "#f7b083", [8, 3, 2, 3], "ring"],
    get: ["#00805b", "#28c79a", [4, 2], "triangle"],
    put: ["#5b6b00", "#e0d54a", [], "triangle"],
    ok: ["#00805b", "#28c79a", [], "dot"],
    redirect: ["#b07800", "#f0b429", [5, 3, 1, 3], "diamond"],
    fail: ["#b84a00", "#f0833a", [3, 3], "square"],
  };
  const OTHER_COLOURS = [
    ["#0072b2", "#56b4e9"], ["#b84a00", "#f0833a"], ["#a04f7c", "#cc79a7"],
    ["#555555", "#bbbbbb"], ["#2f4b9c", "#93a8ff"], ["#7a4a1e", "#d3a67a"],
  ];
  const OTHER_DASHES = [[], [6, 3], [2, 3], [8, 3, 2, 3], [1, 4]];
  const OTHER_SHAPES = ["triangle", "dot", "square", "ring", "diamond"];
  const TERMS = [
    ["#3d6ca3", "#6d9fdb"], ["#c2505f", "#f08a97"], ["#227a34", "#5cbf70"],
    ["#8a7a10", "#d9c84f"], ["#23809b", "#6fd0ea"], ["#8d2d6b", "#d277b4"],
  ];
  // For the second and further leaders of one term. No term has these colours.
  const RIVALS = [["#c25400", "#ff9a4d"], ["#5b3f9e", "#b49cf0"], ["#444444", "#cccccc"], ["#6b4423", "#c9a27e"]];
  const CHROME = {
    light: {
      back: "#ffffff", ink: "#1b1f24", soft: "#596069", line: "#d5d9de", lane: "#e6e9ed",
      shade: "rgba(190,110,0,0.13)", hatch: "rgba(150,85,0,0.45)", bad: "#b3261e", good: "#0b6b43",
      lease: "#b07800", focus: "#0b57d0", dead: "#9aa1a9",
    },
    dark: {
      back: "#14171b", ink: "#e8eaed", soft: "#a3abb5", line: "#373d45", lane: "#262b31",
      shade: "rgba(255,176,60,0.13)", hatch: "rgba(255,190,90,0.42)", bad: "#ff8a80", good: "#5fd19b",
      lease: "#f0b429", focus: "#8ab4f8", dead: "#6b737d",
    },
  };
  const KEY = "leasekv-theme";
  let chosen = null;
  try { chosen = localStorage.getItem(KEY); } catch { /* a page opened from disk may have no storage */ }
  const system = matchMedia("(prefers-color-scheme: dark)");
  const listeners = [];
  const dark = () => (chosen ? chosen === "dark" : system.matches);
  const apply = () => {
    document.documentElement.dataset.theme = dark() ? "dark" : "light";
    listeners.forEach((listener) => listener());
  };
  system.addEventListener("change", apply);
  apply();
  const known = new Map();
  // A message type that is not in `KINDS` gets the next unused style when it first appears. Styles repeat only after
  // all have been used.
  let met = 0;
  const ours = new Set(Object.values(KINDS).map(String));
  const next = () => {
    const at = met;
    met += 1;
    const colours = OTHER_COLOURS[at % OTHER_COLOURS.length];
    const turn = Math.floor(at / OTHER_COLOURS.length);
    const look = [...colours, OTHER_DASHES[(at + turn) % OTHER_DASHES.length], OTHER_SHAPES[(at + 2 * turn) % OTHER_SHAPES.length]];
    // Skip the styles in `KINDS`, because a third-party replica may use those types alongside its own.
    return ours.has(String(look)) ? next() : look;
  };
  const style = (name) => {
    // Use `hasOwn`, because a message type may be named like a built-in property, such as "constructor".
    if (!known.has(name)) known.set(name, Object.hasOwn(KINDS, name) ? KINDS[name] : next());
    const [light, black, dash, shape] = known.get(name);
    return { colour: dark() ? black : light, dash, shape };
  };
  return {
    dark, style,
    chrome: () => CHROME[dark() ? "dark" : "light"],
    // `rival` is the number of other replicas that led the term earlier.
    term: (term, rival = 0) => (rival > 0 ? RIVALS[(rival - 1) % RIVALS.length] : TERMS[((term % 6) + 6) % 6])[dark() ? 1 : 0],
    toggle: () => {
      chosen = dark() ? "light" : "dark";
      try { localStorage.setItem(KEY, chosen); } catch { /* without storage, the choice lasts until a reload */ }
      apply();
    },
    onChange: (listener) => listeners.push(listener),
  };
})();

// Parses the page's data. JavaScript rounds integers above 2^53, such as a seed or a clock's reading in a message. Each
// of them becomes an object that computes like the rounded number, but is written with its exact digits.
L.readData = () => {
  const text = document.getElementById("data").textContent;
  // Equal integers share their object, so that `===` compares them.
  const known = new Map();
  const exact = (_, value, { source }) => {
    if (typeof value !== "number" || Number.isSafeInteger(value) || !/^-?\d+$/.test(source)) return value;
    if (!known.has(source)) known.set(source, { valueOf: () => value, toString: () => source, toJSON: () => JSON.rawJSON(source) });
    return known.get(source);
  };
  try {
    // A reviver is slow, so it is used only if there may be such an integer.
    return JSON.parse(text, /[^\d."]\d{16}/.test(text) ? exact : undefined);
  } catch {
    // A replica's message may be nested too deeply for a reviver.
    return JSON.parse(text);
  }
};

// Creates a DOM element, for example `L.el("button", { class: "x", onclick: f }, "text", child)`.
L.el = (name, attributes = {}, ...children) => {
  const element = document.createElement(name);
  for (const [key, value] of Object.entries(attributes)) {
    if (value === null || value === undefined || value === false) continue;
    if (key.startsWith("on")) element.addEventListener(key.slice(2), value);
    else element.setAttribute(key, value === true ? "" : value);
  }
  element.append(...children.flat(Infinity).filter((child) => child !== null && child !== undefined));
  return element;
};

// Writes characters that are invisible or reorder a line as Python's escapes.
L.legible = (text) => String(text).replace(/(?![\t\n]|\p{Join_Control})[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, (character) => {
  const digits = character.codePointAt(0).toString(16);
  const [letter, length] = digits.length <= 2 ? ["x", 2] : digits.length <= 4 ? ["u", 4] : ["U", 8];
  return `\\${letter}${digits.padStart(length, "0")}`;
});

// Sets what a text quotes in backticks as code. `plain` may add links to the other parts.
L.quoted = (text, plain = (part) => part) => L.legible(text).split(/(`[^`]*`)/)
  .map((part, index) => (index % 2 ? L.el("code", {}, part.slice(1, -1)) : plain(part)));

L.inQuotes = (value) => `“${L.legible(value)}”`;

L.plural = (count, one, many = `${one}s`) => `${count} ${count === 1 ? one : many}`;

// Returns an element that says how many items a list leaves out, or `null` if it leaves out none.
L.more = (name, count) => (count > 0 ? L.el(name, { class: "soft" }, `and ${count} more`) : null);

// Formats nanoseconds as seconds. The shorter the displayed `span`, the more decimals.
L.seconds = (time, span = 1e9) => {
  const digits = span >= 2e10 ? 1 : span >= 2e8 ? 3 : span >= 2e6 ? 5 : 6;
  return `${(time / 1e9).toFixed(digits)} s`;
};
L.duration = (time) => {
  const size = Math.abs(time);
  if (size >= 1e9) return `${(time / 1e9).toFixed(3)} s`;
  if (size >= 1e6) return `${(time / 1e6).toFixed(size >= 1e8 ? 0 : size >= 1e7 ? 1 : 2)} ms`;
  return `${(time / 1e3).toFixed(size >= 1e5 ? 0 : 1)} µs`;
};

// Clears a canvas and matches it to the screen's pixel density. Returns a context that draws in CSS pixels.
L.sharp = (canvas, width, height) => {
  const ratio = window.devicePixelRatio || 1;
  const [w, h] = [Math.round(width * ratio), Math.round(height * ratio)];
  if (canvas.width !== w || canvas.height !== h) {
    canvas.width = w;
    canvas.height = h;
  }
  const context = canvas.getContext("2d");
  context.setTransform(ratio, 0, 0, ratio, 0, 0);
  context.clearRect(0, 0, width, height);
  return context;
};

// Fills a rectangle with diagonal lines, so that it can be recognised without colour.
L.hatch = (context, x, y, width, height, colour, gap = 7, falling = false) => {
  if (width <= 0) return;
  context.save();
  context.beginPath();
  context.rect(x, y, width, height);
  context.clip();
  context.beginPath();
  const start = Math.floor((x - height) / gap) * gap;
  for (let at = start; at < x + width + height; at += gap) {
    context.moveTo(at, falling ? y : y + height);
    context.lineTo(at + height, falling ? y + height : y);
  }
  context.strokeStyle = colour;
  context.lineWidth = 1;
  context.setLineDash([]);
  context.stroke();
  context.restore();
};

// Adds a marker centred on (x, y) to the current path.
L.shape = (context, shape, x, y, size) => {
  switch (shape) {
    case "dot": case "ring":
      context.moveTo(x + size, y);
      context.arc(x, y, size, 0, 7);
      break;
    case "square":
      context.rect(x - size, y - size, 2 * size, 2 * size);
      break;
    case "diamond":
      context.moveTo(x, y - size - 1);
      context.lineTo(x + size + 1, y);
      context.lineTo(x, y + size + 1);
      context.lineTo(x - size - 1, y);
      context.closePath();
      break;
    case "cross":
      context.moveTo(x - size, y - size);
      context.lineTo(x + size, y + size);
      context.moveTo(x + size, y - size);
      context.lineTo(x - size, y + size);
      break;
    default:
      context.moveTo(x, y - size);
      context.lineTo(x + size, y + size);
      context.lineTo(x - size, y + size);
      context.closePath();
  }
};

// Returns a round interval between axis ticks (such as 1, 2, 5 or 10) that keeps them at least `apart` pixels apart.
L.step = (span, width, apart) => {
  const least = (span * apart) / Math.max(width, 1);
  const power = 10 ** Math.floor(Math.log10(least));
  return [1, 2, 5, 10].map((factor) => factor * power).find((step) => step >= least);
};

// Formats a value as JSON. A third-party replica's message may be nested so deeply that `JSON.stringify` throws.
L.asText = (value, indent) => {
  try {
    return JSON.stringify(value, null, indent);
  } catch {
    return "… (nested too deeply to be shown; it is in the trace)";
  }
};
L.pretty = (value) => {
  const text = L.asText(value, 1);
  // Collapse each short array onto one line.
  return text.replace(/\[\s*([^[\]{}]{0,60}?)\s*\]/g, (_, inside) => `[${inside.replace(/\s*\n\s*/g, " ")}]`);
};
