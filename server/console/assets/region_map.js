// The map of regions: a lane for each store, and a column for each region in the order of the keys.
// It is drawn on a canvas. When regions are narrower than a few pixels, a column stands for several of them.

import { onSnapshot, state } from "./api.js";
import { COLORS, badge, button, context2d, fill, fit, format, h, storeColor, storeName, tooltip } from "./dom.js";
import { demoButton, isLost, stateBadge } from "./stores.js";

/** The height of the row of table names, in pixels. */
const HEADER = 26;
/** The narrowest column, in pixels. */
const COLUMN_MIN = 4;
/** For so long a new leader or a new replica is highlighted. */
const HIGHLIGHT_MS = 6000;
/** The time between two frames while highlights fade. */
const FRAME_MS = 250;

export class RegionMap {
  /** The range of region indexes that is shown, or null for all regions. */
  zoom = null;
  /** The id of the region that is outlined. */
  selected = null;
  /** Recent changes by region id: { at, from, stores }. `from` is the previous leader, `stores` have new replicas. */
  changes = new Map();
  previous = new Map();
  regions = [];
  stores = [];

  /** `onselect` is called with the id of a region that the user clicks. */
  constructor(signal, onselect) {
    this.onselect = onselect;
    this.canvas = h("canvas", { role: "img", ariaLabel: "Replicas and leaders of all regions, by store" });
    this.lanes = h(".lanes", { style: { paddingTop: `${HEADER}px` } });
    this.status = h("span.muted");
    this.reset = button("Show all", () => this.zoomTo(null));
    this.element = h(".region-map", this.lanes, this.canvas);
    const key = (style, text) => h("span.key", h(`span.swatch.${style}`), text);
    this.tools = [
      this.status,
      this.reset,
      key("leader", "leader"),
      key("follower", "follower"),
      key("lost", "unreachable"),
    ];
    this.listen();
    onSnapshot(signal, (snapshot) => this.update(snapshot));
    addEventListener("demo", () => state.snapshot && this.update(state.snapshot), { signal });
    signal.addEventListener("abort", () => clearTimeout(this.timer));
  }

  update({ regions, stores, pd_store }) {
    if (regions !== this.regions) this.noteChanges(regions);
    Object.assign(this, { regions, stores, laneHeight: stores.length > 6 ? 44 : 62 });
    fill(
      this.lanes,
      stores.map((store) => {
        const title = h(
          ".lane-title",
          storeName(store.id),
          store.id === pd_store && !isLost(store) && badge("PD", "accent"),
          stateBadge(store, true),
        );
        const counts = h(".muted", format.counted(store.leaders, "leader"), " · ", format.counted(store.replicas, "replica"));
        const node = state.demo?.find((node) => node.address === store.address);
        return h(
          ".lane",
          { id: `lane-${store.id}`, style: { height: `${this.laneHeight}px` } },
          h("", title, counts),
          node && demoButton(node, true),
        );
      }),
    );
    this.draw();
  }

  noteChanges(regions) {
    const at = performance.now();
    for (const region of this.previous.size > 0 ? regions : []) {
      const old = this.previous.get(region.id);
      const stores = region.voters.filter((store) => !old?.voters.includes(store));
      const from = old?.leader && region.leader && old.leader !== region.leader ? old.leader : 0;
      if (from || stores.length > 0) this.changes.set(region.id, { at, from, stores });
    }
    // A new PD knows no leaders at first, so the last known leader is kept.
    const remember = ({ id, leader, voters }) => [id, { voters, leader: leader || this.previous.get(id)?.leader }];
    this.previous = new Map(regions.map(remember));
  }

  zoomTo(range) {
    this.zoom = range;
    this.draw();
  }

  /** Outlines a region, and zooms in until it has a column of its own. */
  select(id) {
    this.selected = id;
    const index = this.regions.findIndex((region) => region.id === id);
    const { first, end, perColumn } = this.layout();
    const radius = Math.floor(this.canvas.clientWidth / COLUMN_MIN / 8);
    if (index >= 0 && (perColumn > 1 || index < first || index >= end))
      this.zoom = [Math.max(0, index - radius), index + radius];
    this.draw();
  }

  layout() {
    if (this.zoom?.[0] >= this.regions.length) this.zoom = null;
    const [first, end] = [this.zoom?.[0] ?? 0, Math.min(this.zoom?.[1] ?? Infinity, this.regions.length)];
    const width = Math.max(1, this.canvas.clientWidth);
    const perColumn = Math.max(1, Math.ceil(((end - first) * COLUMN_MIN) / width));
    return { first, end, perColumn, columnWidth: width / Math.max(1, Math.ceil((end - first) / perColumn)) };
  }

  /** The range of region indexes in the column at `x`. */
  rangeAt(x) {
    const { first, end, perColumn, columnWidth } = this.layout();
    const start = Math.min(first + Math.floor(Math.max(0, x) / columnWidth) * perColumn, end - 1);
    return [start, Math.min(start + perColumn, end)];
  }

  draw() {
    clearTimeout(this.timer);
    const context = context2d(this.canvas, HEADER + this.stores.length * this.laneHeight);
    const { first, end, perColumn, columnWidth } = this.layout();
    const now = performance.now();
    for (const [id, change] of this.changes) if (now - change.at > HIGHLIGHT_MS) this.changes.delete(id);
    this.reset.hidden = !this.zoom;
    const shown = `${format.count(end - first)} of ${format.count(this.regions.length)} regions`;
    this.status.textContent = this.zoom ? shown : perColumn > 1 ? `${perColumn} regions a column; drag to zoom` : "";
    const lost = this.stores.map(isLost);
    for (let index = first, x = 0; index < end; index += perColumn, x += columnWidth) {
      const group = this.regions.slice(index, Math.min(index + perColumn, end));
      this.stores.forEach((store, lane) =>
        this.drawCell(context, group, store.id, lost[lane], this.cell(x, columnWidth, lane)),
      );
      this.drawMarks(context, group, x, columnWidth, now);
    }
    this.drawLabels(context);
    if (this.drag) {
      context.fillStyle = `${COLORS.text}33`;
      context.fillRect(this.drag[0], 0, this.drag[1] - this.drag[0], this.canvas.clientHeight);
    }
    if (this.changes.size > 0) this.timer = setTimeout(() => this.draw(), FRAME_MS);
  }

  /** The rectangle [x, y, width, height] of a column in a lane. */
  cell(x, width, lane) {
    const gap = width > 12 ? 3 : 1;
    return [x + gap / 2, HEADER + lane * this.laneHeight + 7, width - gap, this.laneHeight - 14];
  }

  /** The faint part of a cell is the share of the regions with a replica on the store; the bright part is the share that it leads. */
  drawCell(context, group, store, isLost, [x, y, width, height]) {
    const replicas = group.filter((region) => region.voters.includes(store) || region.learners.includes(store)).length;
    const leaders = group.filter((region) => region.leader === store).length;
    const color = isLost ? COLORS.bad : storeColor(store);
    for (const [count, style] of [
      [group.length, "#ffffff06"],
      [replicas, `${color}2e`],
      [leaders, color],
    ]) {
      const filled = (height * count) / group.length;
      context.fillStyle = style;
      context.beginPath();
      context.roundRect(x, y + height - filled, width, filled, width > 9 ? 3 : 0);
      context.fill();
    }
  }

  /** Outlines the selected region and new replicas, and draws a line from a region's previous leader to its new one. */
  drawMarks(context, group, x, width, now) {
    const laneOf = (id) => this.stores.findIndex((store) => store.id === id);
    const middle = (id) => HEADER + (laneOf(id) + 0.5) * this.laneHeight;
    context.lineWidth = 1.5;
    context.strokeStyle = context.fillStyle = COLORS.accent;
    if (group.some((region) => region.id === this.selected))
      context.strokeRect(x, HEADER + 3, width, this.stores.length * this.laneHeight - 6);
    const region = group.find((region) => this.changes.has(region.id));
    if (!region) return;
    const { at, from, stores } = this.changes.get(region.id);
    context.strokeStyle = context.fillStyle = "#ffffff";
    context.globalAlpha = Math.min(1, 2 * (1 - (now - at) / HIGHLIGHT_MS));
    for (const store of stores.filter((store) => laneOf(store) >= 0))
      context.strokeRect(...this.cell(x, width, laneOf(store)));
    if (laneOf(from) >= 0 && laneOf(region.leader) >= 0) {
      const [center, start, tip] = [x + width / 2, middle(from), middle(region.leader)];
      const back = tip + Math.sign(start - tip) * 7;
      context.stroke(new Path2D(`M${center} ${start}V${back}`));
      context.fill(new Path2D(`M${center} ${tip}L${center - 4} ${back}H${center + 4}Z`));
    }
    context.globalAlpha = 1;
  }

  drawLabels(context) {
    const { first, end, perColumn, columnWidth } = this.layout();
    const scale = columnWidth / perColumn;
    for (let start = first, next = first; start < end; start = next) {
      const { label } = this.regions[start];
      while (next < end && this.regions[next].label === label) next++;
      const [x, width] = [(start - first) * scale, (next - start) * scale];
      if (width < 8) continue;
      context.fillStyle = "#39445c";
      context.fillRect(x + 1.5, HEADER - 3, width - 3, 2);
      context.fillStyle = COLORS.muted;
      context.fillText(fit(context, label, width - 5), x + 2, HEADER - 13);
    }
  }

  describe([first, end]) {
    const group = this.regions.slice(first, end);
    if (group.length === 0) return null;
    const sum = (field) => group.reduce((total, region) => total + region[field], 0);
    const { id, label, leader } = group[0];
    const title =
      group.length > 1 ? `${group.length} regions` : `Region ${id}, ${leader ? `led by store ${leader}` : "no leader"}`;
    return [
      title,
      group.every((region) => region.label === label) ? label : `${label} to ${group.at(-1).label}`,
      `${format.bytes(sum("bytes"))} · ${format.count(sum("reads"))} reads/s · ${format.count(sum("writes"))} writes/s`,
    ];
  }

  listen() {
    const { canvas } = this;
    canvas.onpointerdown = (event) => {
      canvas.setPointerCapture(event.pointerId);
      this.drag = [event.offsetX, event.offsetX];
    };
    canvas.onpointermove = (event) => {
      tooltip(event, !this.drag && this.describe(this.rangeAt(event.offsetX)));
      if (!this.drag) return;
      this.drag[1] = event.offsetX;
      this.draw();
    };
    canvas.onpointerleave = () => tooltip();
    canvas.onpointerup = () => {
      if (!this.drag) return;
      const [left, right] = this.drag.sort((a, b) => a - b);
      this.drag = null;
      if (right - left > COLUMN_MIN) return this.zoomTo([this.rangeAt(left)[0], this.rangeAt(right)[1]]);
      const region = this.regions[this.rangeAt(left)[0]];
      if (region) this.onselect(region.id);
    };
  }
}
