// The time series, drawn by uPlot, with failures and restarts marked.

import { byId, element, update } from './dom.js';
import { bytes, clock, compact, count, duration, latency, percent, shortName } from './format.js';
import { STEP_MS, marksOf } from './history.js';

const HEIGHT = 156;
const MARKS_LISTED_MAX = 12;
/** The nodes of a new cluster start within about this time, which is not worth a mark. */
const FOUNDING_MS = 3 * STEP_MS;

const fromZero = (_plot, _min, max) => [0, max > 0 ? 1.12 * max : 1];
const decade = (value, round) => 10 ** round(Math.log10(value));

/** A line is [field of a point, label, colour, options for uPlot]. */
const CHARTS = [
  { id: 'operations', title: 'Operations', format: count, tick: compact, lines: [['operations', 'per second', '--blue']] },
  {
    id: 'hit-rate', title: 'Hit rate', format: percent, lines: [['hitRate', 'of reads', '--teal']],
    scale: { range: [0, 1] }, axis: { incrs: [0.25, 0.5] },
  },
  {
    id: 'latency', title: 'Latency', format: latency, lines: [['p50', 'p50', '--blue', { fill: null }], ['p99', 'p99', '--violet', { fill: null }]],
    // On a linear scale, one timeout would flatten everything else.
    scale: { distr: 3, range: (_plot, min, max) => (max ? [decade(min, Math.floor), decade(1.01 * max, Math.ceil)] : [100, 10000]) },
    axis: { splits: (_plot, _axis, min, max) => [1, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8].filter((us) => us >= min && us <= max), filter: (_plot, splits) => splits },
  },
  {
    id: 'memory', title: 'Memory', format: bytes, lines: [['memory', 'in items', '--blue'], ['limit', 'limit', '--grey', { fill: null, dash: [4, 4], width: 1 }]],
    axis: { incrs: Array.from({ length: 50 }, (_, power) => 2 ** power) },
  },
  { id: 'evictions', title: 'Evictions', format: count, tick: compact, lines: [['evictions', 'per second', '--violet']] },
];

/** The gravest first. */
const MARKS = {
  failed: { colour: '--red', word: 'down' },
  restarting: { colour: '--amber', word: 'restarting' },
  started: { colour: '--muted', word: 'started' },
};

const style = getComputedStyle(document.documentElement);
const colour = (name) => style.getPropertyValue(name).trim();
const font = (size) => `${size}px ${style.fontFamily}`;

/** Shades outages, and draws a labelled line where each mark begins. */
function drawMarks(plot, marks) {
  const { ctx: context, bbox: { left, top, width, height } } = plot;
  const ratio = uPlot.pxRatio;
  const x = (ms) => Math.round(plot.valToPos(Math.min(Math.max(ms, plot.scales.x.min), plot.scales.x.max), 'x', true));
  const labelled = [];
  context.save();
  Object.assign(context, { font: font(10.5 * ratio), textAlign: 'left', textBaseline: 'bottom', lineWidth: ratio });
  // Where labels would overlap, the graver mark wins, and then the later one.
  const rank = (mark) => Object.keys(MARKS).indexOf(mark.kind);
  for (const mark of [...marks].reverse().sort((a, b) => rank(a) - rank(b))) {
    const from = x(mark.from);
    context.fillStyle = context.strokeStyle = colour(MARKS[mark.kind].colour);
    context.globalAlpha = 0.12;
    context.fillRect(from, top, x(mark.to) - from, height);
    context.globalAlpha = 1;
    context.setLineDash(mark.kind === 'started' ? [3 * ratio, 3 * ratio] : []);
    context.beginPath();
    context.moveTo(from + 0.5, top);
    context.lineTo(from + 0.5, top + height);
    context.stroke();
    const label = `${shortName(mark.node)} ${MARKS[mark.kind].word}`;
    const size = context.measureText(label).width;
    // The label of an outage ends where the outage does at the latest, to leave room for that of the start.
    const wanted = mark.kind === 'started' ? from + 4 * ratio : Math.min(from, x(mark.to) - 4 * ratio - size);
    const begin = Math.max(left, Math.min(wanted, left + width - size));
    if (labelled.some(([other, end]) => begin < end + 4 * ratio && other < begin + size + 4 * ratio)) continue;
    labelled.push([begin, begin + size]);
    context.fillText(label, begin, top - 3 * ratio);
  }
  context.restore();
}

class Chart {
  #spec;
  #plot;
  #values = element('dl', 'values');
  #time = element('span', 'note');
  #canvas = element('div', 'plot');
  #view = { points: [], marks: [], nodes: 0, from: 0, to: 1 };

  constructor(spec) {
    this.#spec = spec;
    const card = element('figure', 'card', element('figcaption', '', element('h3', '', spec.title), this.#time), this.#values, this.#canvas);
    card.id = spec.id;
    this.#canvas.setAttribute('role', 'img');
    byId('ring-card').before(card);
    this.#plot = new uPlot(this.#options(), [[], ...spec.lines.map(() => [])], this.#canvas);
    new ResizeObserver(() => this.#plot.setSize({ width: this.#canvas.clientWidth, height: HEIGHT })).observe(this.#canvas);
  }

  draw(view) {
    const { title, lines, format } = this.#spec;
    this.#view = view;
    const columns = lines.map(([field]) => view.points.map((point) => point[field] ?? null));
    this.#plot.setData([view.points.map((point) => point.at), ...columns]);
    const ranges = columns.map((values, at) => {
      const known = values.filter((value) => value !== null);
      return known.length ? `${format(Math.min(...known))} to ${format(Math.max(...known))} ${lines[at][1]}` : 'no data';
    });
    this.#canvas.setAttribute('aria-label', `${title} from ${clock(view.from)} to ${clock(view.to)}: ${ranges.join(', ')}`);
    this.#canvas.classList.toggle('empty', columns[0].every((value) => value === null));
    this.#showValues();
  }

  /** The values under the pointer, or else the latest ones. */
  #showValues() {
    const { lines, format } = this.#spec;
    const hovered = this.#view.points[this.#plot?.cursor.idx];
    const point = hovered ?? this.#view.points.at(-1) ?? {};
    const coverage = point.nodes < this.#view.nodes ? `${point.nodes} of ${this.#view.nodes} nodes` : '';
    update(this.#time, [hovered ? `at ${clock(hovered.at)}` : '', coverage].filter(Boolean).join(', '));
    update(this.#values, ...lines.map(([field, label, name]) => {
      const term = element('dt', lines.length > 1 ? 'keyed' : '', label);
      term.style.setProperty('--key', `var(${name})`);
      return element('div', '', term, element('dd', '', format(point[field])));
    }));
  }

  #options() {
    const { lines, format, tick = format, scale, axis } = this.#spec;
    const common = { stroke: () => colour('--muted'), font: font(11), grid: { stroke: () => colour('--grid'), width: 1 }, ticks: { show: false } };
    const times = (_plot, splits, _axis, _space, interval) => splits.map((ms) => clock(ms).slice(0, interval < 60000 ? 8 : 5));
    const line = ([, , name, options]) => ({
      stroke: () => colour(name), fill: () => `${colour(name)}1f`, width: 1.75, points: { show: false }, ...options,
    });
    return {
      width: this.#canvas.clientWidth,
      height: HEIGHT,
      ms: 1,
      padding: [18, 14, 0, 0],
      legend: { show: false },
      cursor: { y: false, drag: { x: false, y: false }, sync: { key: 'charts' }, points: { size: 7 } },
      scales: { x: { range: () => [this.#view.from, this.#view.to] }, y: { range: fromZero, ...scale } },
      axes: [
        { ...common, size: 24, space: 70, incrs: [5, 10, 15, 30, 60, 120, 300, 600, 900].map((seconds) => 1000 * seconds), values: times },
        { ...common, size: 54, space: 24, values: (plot, splits) => splits.map((value) => (plot.data[0].length ? tick(value) : null)), ...axis },
      ],
      series: [{}, ...lines.map(line)],
      hooks: { draw: [(plot) => drawMarks(plot, this.#view.marks)], setCursor: [() => this.#showValues()] },
    };
  }
}

function describe({ kind, node, from, to }, now) {
  const time = Number.isFinite(from) ? [element('time', '', clock(from))] : [];
  const length = kind !== 'started' && Number.isFinite(from) ? ` for ${duration((Math.min(to, now) - from) / 1000)}` : '';
  const verb = { failed: to > now ? 'has been down' : 'was down', restarting: to > now ? 'has been restarting' : 'was restarting', started: 'started' }[kind];
  return element('li', kind, ...time, ' ', element('bdi', '', node), ` ${verb}${length}`);
}

/** A node's steps are lost with its process, so the sums can lack a part of the past. */
function missingText(names, history, from) {
  const missing = names.filter((name) => history.knownSince(name) > from + FOUNDING_MS);
  const parts = missing.slice(0, 3).map((name) => (Number.isFinite(history.knownSince(name)) ? `${name} before ${clock(history.knownSince(name))}` : name));
  if (missing.length > parts.length) parts.push(`${missing.length - parts.length} more`);
  return parts.length ? `A node keeps its history only while it runs. Not in the curves: ${parts.join(', ')}.` : '';
}

function listScopes(names) {
  const select = byId('scope');
  if ([...select.options].slice(1).map((option) => option.value).join() === names.join()) return;
  const chosen = select.value;
  select.replaceChildren(select.options[0], ...names.map((name) => new Option(name, name, false, name === chosen)));
}

const charts = CHARTS.map((spec) => new Chart(spec));

export function drawCharts(live, history) {
  const names = live.cluster.members.map((member) => member.name);
  listScopes(names);
  const scope = byId('scope').value;
  const points = history.series(scope, 60000 * byId('range').value);
  const to = live.nodes[0].at_ms;
  const from = points[0]?.at ?? to - 60000;
  const marks = marksOf(live).filter(({ kind, to: end }) => (kind === 'started' ? points.length && end > from + FOUNDING_MS : end > from));
  for (const chart of charts) chart.draw({ points, marks, nodes: scope ? 1 : names.length, from, to });
  update(byId('span'), points.length ? `${clock(from)} to ${clock(to)}` : '');
  update(byId('marks'), ...marks.slice(-MARKS_LISTED_MAX).map((mark) => describe(mark, to)));
  update(byId('missing'), points.length && !scope ? missingText(names, history, from) : '');
}
