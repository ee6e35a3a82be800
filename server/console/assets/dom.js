// Builds elements and formats values. Strings always become text nodes, so a name from the cluster cannot become markup.

/** The colours of stores, by id. `STORE_COLORS` in chart.rs has the same list. */
const STORE_COLORS = ["#4cc2ff", "#b18cff", "#3ddc97", "#ffc857", "#ff8fb8", "#5eead4", "#c3e86b", "#8fa8ff"];
/** How long a message stays on the screen. */
const TOAST_MS = 6000;

export const COLORS = {
  text: "#e6ebf5",
  muted: "#8b97ad",
  line: "#242c3d",
  panel: "#141a26",
  bad: "#ff5d6c",
  accent: "#ff8a3d",
};
export const FONT = "11px Inter, system-ui, sans-serif";

export const storeColor = (id) => STORE_COLORS[(id - 1) % STORE_COLORS.length];

/** Creates an element from "tag.class.class", an optional object of properties, and children. */
export function h(selector, ...children) {
  const [tag, ...classes] = selector.split(".");
  const element = document.createElement(tag || "div");
  element.classList.add(...classes);
  if (children[0]?.constructor === Object) {
    const { style, ...properties } = children.shift();
    Object.assign(element, properties);
    Object.assign(element.style, style);
  }
  element.append(...present(children));
  return element;
}

const present = (children) => children.flat(Infinity).filter((child) => child != null && child !== false);

// A click is lost when its element is replaced between the press and the release of the button.
let pressed = null;
addEventListener("pointerdown", (event) => (pressed = event.target), true);
for (const type of ["pointerup", "pointercancel"]) addEventListener(type, () => (pressed = null), true);

/** What tells a control from the others in its list: its text, and what it is for. */
function identity(control) {
  const row = control.closest("tr, .wait")?.querySelector("td, b");
  return [control.textContent, control.closest("[id]")?.id, row?.textContent].join();
}

/** Returns the control in `element` that has this identity, unless several have it. */
function controlOf(element, wanted) {
  const controls = [...element.querySelectorAll("a, button")].filter((control) => identity(control) === wanted);
  return controls.length === 1 ? controls[0] : null;
}

/**
 * Replaces the children of an element, unless they are unchanged or the user is pressing or selecting in them.
 * The keyboard's focus stays on its control.
 */
export function fill(element, ...children) {
  const selection = getSelection();
  const isSelected = !selection.isCollapsed && element.contains(selection.anchorNode);
  element.toggleAttribute("data-held", isSelected);
  if (element.contains(pressed) || isSelected) return;

  const replacement = element.cloneNode(false);
  replacement.append(...present(children));
  if (replacement.isEqualNode(element)) return;
  const focused = element.contains(document.activeElement) && identity(document.activeElement);
  const keepsFocus = focused && controlOf(element, focused);
  element.replaceChildren(...replacement.childNodes);
  if (keepsFocus) controlOf(element, focused)?.focus({ preventScroll: true });
}

export const card = (title, tools, ...body) => h("section.card", h("header", h("h2", title), h(".tools", tools)), body);
export const empty = (text) => h("p.empty", text);
export const badge = (text, tone = "plain") => h(`span.badge.${tone}`, text);
export const dot = (color) => h("span.dot", { style: { background: color } });
export const storeName = (id) => h("span.store-name", dot(storeColor(id)), `Store ${id}`);
export const button = (label, onclick, tone = "plain") => h(`button.${tone}`, { type: "button", onclick }, label);

/** A bar that is filled to `share`, from 0 to 1. */
export function bar(share, color = COLORS.accent) {
  const width = `${Math.min(100, Math.max(0, share * 100 || 0)).toFixed(1)}%`;
  return h(".bar", h("", { style: { width, background: color } }));
}

/** A table. Each column is [heading, function of a row, optional class]. */
export function table(columns, rows, emptyText) {
  if (rows.length === 0) return empty(emptyText);
  const cell = (tag, style, content) => h(style ? `${tag}.${style}` : tag, content);
  return h(
    "table",
    h(
      "thead",
      h(
        "tr",
        columns.map(([heading, , style]) => cell("th", style, heading)),
      ),
    ),
    h(
      "tbody",
      rows.map((row) =>
        h(
          "tr",
          columns.map(([, content, style]) => cell("td", style, content(row))),
        ),
      ),
    ),
  );
}

/** A row of buttons of which one is chosen. `options` maps labels to values. */
export function choice(options, chosen, onchange) {
  const buttons = Object.entries(options).map(([label, value]) => {
    const option = button(label, () => {
      for (const other of buttons) other.ariaPressed = other === option;
      onchange(value);
    });
    option.ariaPressed = value === chosen;
    return option;
  });
  return h(".choice", buttons);
}

export function toast(text, tone = "good") {
  const message = h(`.toast.${tone}`, text);
  document.getElementById("toasts").append(message);
  setTimeout(() => message.remove(), TOAST_MS);
}

/** Opens a modal dialog, which removes itself when it is closed. */
export function dialog(title, ...body) {
  const element = h(
    "dialog",
    { onclose: () => element.remove() },
    card(
      title,
      button("Close", () => element.close()),
      body,
    ),
  );
  document.body.append(element);
  element.showModal();
  return element;
}

/** Shows lines of text beside the pointer, or hides them when there are none. */
export function tooltip(event, lines) {
  document.querySelector(".tooltip")?.remove();
  if (!lines) return;
  const element = h(
    ".tooltip",
    lines.map((line) => h("", line)),
  );
  document.body.append(element);
  element.style.left = `${Math.min(event.clientX + 14, innerWidth - element.offsetWidth - 20)}px`;
  element.style.top = `${Math.min(event.clientY + 14, innerHeight - element.offsetHeight - 8)}px`;
}

/** Clears a canvas, sizes it for the screen's resolution, and returns a context that counts in CSS pixels. */
export function context2d(canvas, height) {
  canvas.style.height = `${height}px`;
  canvas.width = canvas.clientWidth * devicePixelRatio;
  canvas.height = height * devicePixelRatio;
  const context = canvas.getContext("2d");
  context.scale(devicePixelRatio, devicePixelRatio);
  context.font = FONT;
  context.textBaseline = "middle";
  return context;
}

/** Shortens a text until it fits into `width` pixels of a canvas. Returns "" when hardly anything fits. */
export function fit(context, text, width) {
  if (context.measureText(text).width <= width) return text;
  let length = Math.min(text.length, Math.floor(width / 4));
  while (length > 3 && context.measureText(`${text.slice(0, length)}…`).width > width) length--;
  return length > 3 ? `${text.slice(0, length)}…` : "";
}

const digits = (value) => value.toLocaleString("en", { maximumFractionDigits: value >= 100 ? 0 : value >= 10 ? 1 : 2 });

/** Formatters by the names of `Unit` in chart.rs. */
export const format = {
  count: digits,
  counted: (value, noun) => `${digits(value)} ${noun}${value === 1 ? "" : "s"}`,
  percent: (value) => `${Math.round(value)} %`,
  bytes(value) {
    const power = Math.min(4, Math.floor(Math.log2(Math.max(1, value)) / 10));
    return `${digits(value / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
  },
  seconds(value) {
    if (value < 1) return `${digits(Math.max(0, value) * 1000)} ms`;
    return value < 120
      ? `${digits(value)} s`
      : value < 7200
        ? `${digits(value / 60)} min`
        : `${digits(value / 3600)} h`;
  },
  time: (ms) => new Date(ms).toLocaleTimeString("en-GB"),
};
