// Would more memory help? Draws the estimated hit rate at other sizes of the cache, as a curve and as a table.

import { byId, code, note, svg, table, update } from './dom.js';
import { bytes, percent } from './format.js';

/** The area of the curve within the picture's view box. */
const PLOT = { left: 70, right: 490, top: 22, bottom: 152 };
const TICKS = [0, 0.5, 1];
const FRACTIONS = { 0.25: '¼', 0.5: '½' };

const sizeLabel = (size) => (size === 1 ? 'now' : `${FRACTIONS[size] ?? size}\u00a0×`);

function curve({ sizes, hit_rates: rates, capacity_bytes: capacity }) {
  const x = (at) => PLOT.left + (PLOT.right - PLOT.left) * at / (sizes.length - 1);
  const y = (rate) => PLOT.bottom - (PLOT.bottom - PLOT.top) * rate;
  const grid = TICKS.flatMap((tick) => [
    svg('line', { x1: PLOT.left, x2: PLOT.right, y1: y(tick), y2: y(tick) }),
    svg('text', { class: 'tick', x: PLOT.left - 28, y: y(tick) + 4 }, percent(tick)),
  ]);
  const points = sizes.map((size, at) => svg('g', { class: size === 1 ? 'now' : '' },
    svg('circle', { cx: x(at), cy: y(rates[at]), r: size === 1 ? 5 : 3 }),
    svg('text', { x: x(at), y: y(rates[at]) - 10 }, percent(rates[at])),
    svg('text', { x: x(at), y: PLOT.bottom + 20 }, sizeLabel(size)),
    svg('text', { class: 'size', x: x(at), y: PLOT.bottom + 35 }, bytes(size * capacity))));
  const line = svg('polyline', { points: rates.map((rate, at) => `${x(at)},${y(rate)}`).join(' ') });
  const label = sizes.map((size, at) => `${percent(rates[at])} with ${bytes(size * capacity)}`).join(', ');
  return svg('svg', { viewBox: '0 0 520 192', role: 'img', 'aria-label': `Hit rate: ${label}` }, ...grid, line, ...points);
}

export function drawEstimate({ cluster: { estimate } }) {
  const namespaces = estimate?.namespaces ?? [];
  byId('estimate-namespaces').hidden = namespaces.length === 0;
  if (!estimate) {
    update(byId('estimate'), note('No estimate yet: too few reads were sampled.'));
    return;
  }
  const cold = estimate.with_one_cold_replica;
  update(byId('estimate'), curve(estimate), ...(cold === undefined ? [] : [note(`With --cold-replicas 1 and today’s size: ${percent(cold)}.`)]));
  const columns = [
    ['Namespace', 'key', ({ prefix }) => (prefix ? code(prefix) : 'Other keys')],
    ...estimate.sizes.map((size, at) => [sizeLabel(size), 'number', (row) => percent(row.hit_rates[at])]),
  ];
  update(byId('estimate-namespaces'), table(columns, namespaces));
}
