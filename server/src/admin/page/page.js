// Asks the node every two seconds how all nodes do, and draws it. What comes from outside becomes text, never markup.
'use strict';

const EVERY_MS = 2000;
const KEPT_MS = 30 * 60 * 1000;
const NOW_STEPS = 2;
const STEP_S = 5;
const COLOURS = ['#2f6fb3', '#c2571a', '#3c8d57', '#8c5bb5', '#b58a00', '#b23a62', '#2b8c93', '#7a6a58'];

const by = (id) => document.getElementById(id);
// For each node: its steps, those of the last half hour.
const steps = new Map();
let latest = null;
let homes = [];

function element(name, text, className) {
  const made = document.createElement(name);
  if (text !== undefined) made.textContent = text;
  if (className) made.className = className;
  return made;
}

function svg(name, attributes) {
  const made = document.createElementNS('http://www.w3.org/2000/svg', name);
  for (const [key, value] of Object.entries(attributes)) made.setAttribute(key, value);
  return made;
}

const number = (value) => value.toLocaleString('en', { maximumFractionDigits: value < 10 ? 1 : 0 });
const percent = (part, whole) => (whole > 0 ? `${(100 * part / whole).toFixed(1)} %` : '–');

function time(us) {
  if (us === null) return '–';
  if (us < 1000) return `${us} µs`;
  return us < 1e6 ? `${number(us / 1000)} ms` : `${number(us / 1e6)} s`;
}

function bytes(count) {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];
  const power = count > 0 ? Math.min(units.length - 1, Math.floor(Math.log2(count) / 10)) : 0;
  return `${number(count / 1024 ** power)} ${units[power]}`;
}

const sum = (values) => values.reduce((total, value) => total + value, 0);

// What steps came to together.
function together(list) {
  const waits = [];
  for (const step of list) step.waits.forEach((count, at) => { waits[at] = (waits[at] || 0) + count; });
  const total = (name) => sum(list.map((step) => step[name]));
  return { waits, operations: sum(waits), hits: total('hits'), misses: total('misses'), evictions: total('evictions') };
}

// The same estimate as `stats latency`: times lie evenly within their bucket.
function percentile(waits, bounds, share) {
  const rank = Math.max(1, Math.ceil(sum(waits) * share));
  let before = 0;
  for (let at = 0; at < waits.length; at += 1) {
    if (waits[at] > 0 && before + waits[at] >= rank) {
      const low = at > 0 ? bounds[at - 1] : 0;
      const high = at < bounds.length ? bounds[at] : low;
      return Math.floor(low + (high - low) * (rank - before) / waits[at]);
    }
    before += waits[at];
  }
  return null;
}

function remember(live) {
  const known = new Set(live.cluster.members.map((member) => member.name));
  for (const name of steps.keys()) if (!known.has(name)) steps.delete(name);
  for (const node of live.nodes) {
    const kept = steps.get(node.name) || [];
    const last = kept.length ? kept[kept.length - 1].at_ms : 0;
    kept.push(...node.steps.filter((step) => step.at_ms > last));
    while (kept.length && kept[0].at_ms < node.at_ms - KEPT_MS) kept.shift();
    steps.set(node.name, kept);
  }
}

const recent = (name) => (steps.get(name) || []).slice(-NOW_STEPS);

function drawNow(live) {
  const lists = live.nodes.map((node) => recent(node.name));
  const now = together(lists.flat());
  const seconds = STEP_S * Math.max(1, ...lists.map((list) => list.length));
  const bounds = live.nodes[0].bounds_us;
  by('operations').textContent = number(now.operations / seconds);
  by('hit-rate').textContent = percent(now.hits, now.hits + now.misses);
  by('p50').textContent = time(percentile(now.waits, bounds, 0.5));
  by('p99').textContent = time(percentile(now.waits, bounds, 0.99));
  const total = (name) => sum(live.nodes.map((node) => node[name]));
  by('memory').textContent = percent(total('memory_bytes'), total('memory_limit_bytes'));
  by('evictions').textContent = number(now.evictions / seconds);
}

const stateClass = (state) => ({ alive: 'good', failed: 'bad' })[state] || 'warn';

function drawState(live) {
  const { members, waiting } = live.cluster;
  const failed = members.filter((member) => member.state !== 'alive');
  document.title = `${live.cluster.cluster} – memring`;
  by('cluster').textContent = live.cluster.cluster;
  const node = live.cluster.node;
  const said = waiting || (failed.length
    ? `${failed.map((member) => `${member.name} is ${member.state}`).join(', ')}`
    : `All ${members.length} nodes are up`);
  by('state').textContent = `${said} · seen from ${node}`;
  by('state').className = waiting || failed.length ? 'bad' : '';
}

function place(angle, radius) {
  return [100 + radius * Math.sin(angle), 100 - radius * Math.cos(angle)].map((at) => at.toFixed(2)).join(' ');
}

function drawRing(live) {
  const { members } = live.cluster;
  const whole = sum(members.map((member) => member.weight)) || 1;
  const drawn = [];
  let from = 0;
  members.forEach((member, index) => {
    const to = from + 2 * Math.PI * member.weight / whole;
    const gap = members.length > 1 ? 0.02 : 0.0001;
    const names = [homes.includes(member.name) ? 'home' : '', member.state === 'alive' ? '' : 'away'];
    const arc = svg('path', {
      d: `M ${place(from + gap, 70)} A 70 70 0 ${to - from > Math.PI ? 1 : 0} 1 ${place(to - gap, 70)}`,
      stroke: COLOURS[index % COLOURS.length], class: names.join(' ').trim(),
    });
    const title = svg('title', {});
    const share = percent(member.weight, whole);
    title.textContent = `${member.name}: ${member.state}, ${share} of the keys, zone ${member.zone || 'none'}`;
    arc.append(title);
    drawn.push(arc);
    if (members.length <= 16) {
      const [x, y] = place((from + to) / 2, 86).split(' ').map(Number);
      const label = svg('text', { x, y: y + 3, 'text-anchor': x > 110 ? 'start' : x < 90 ? 'end' : 'middle' });
      label.textContent = member.name.length > 14 ? `…${member.name.slice(-13)}` : member.name;
      drawn.push(label);
    }
    from = to;
  });
  const centre = svg('text', { x: 100, y: 103, 'text-anchor': 'middle' });
  centre.textContent = `${live.cluster.replicas} copies`;
  by('ring').replaceChildren(...drawn, centre);
  by('ring').setAttribute('aria-label', `Ring of ${members.map((member) => `${member.name}, ${member.state}`).join('; ')}`);
}

function row(cells) {
  const made = document.createElement('tr');
  made.append(...cells);
  return made;
}

function empty(columns, text) {
  const cell = element('td', text);
  cell.colSpan = columns;
  return row([cell]);
}

function drawNodes(live) {
  const views = new Map(live.nodes.map((node) => [node.name, node]));
  const why = new Map(live.silent);
  by('nodes').replaceChildren(...live.cluster.members.map((member) => {
    const name = element('th');
    name.scope = 'row';
    name.append(element('bdi', member.name));
    const state = element('td', member.state, stateClass(member.state));
    const view = views.get(member.name);
    if (!view) {
      const rest = element('td', why.get(member.name) || '');
      rest.colSpan = 8;
      return row([name, state, element('td', member.zone), rest]);
    }
    const now = together(recent(member.name));
    const seconds = STEP_S * Math.max(1, recent(member.name).length);
    const memory = element('td');
    const meter = document.createElement('meter');
    meter.max = view.memory_limit_bytes;
    meter.value = view.memory_bytes;
    meter.setAttribute('aria-label', `memory of ${member.name}`);
    memory.append(meter, ` ${bytes(view.memory_bytes)}`);
    const count = (text) => element('td', text, 'number');
    const back = view.read_back_percent;
    const copies = back === null ? percent(member.synced, 1) : `reading back, ${back} %`;
    return row([
      name, state, element('td', member.zone), count(number(now.operations / seconds)),
      count(percent(now.hits, now.hits + now.misses)),
      count(time(percentile(now.waits, view.bounds_us, 0.99))), memory, count(number(view.items)),
      count(number(now.evictions / seconds)), count(number(view.hints)), element('td', copies, member.synced < 1 ? 'warn' : ''),
    ]);
  }));
}

function drawNamespaces(live) {
  const sums = new Map();
  for (const node of live.nodes) {
    // A node of another release may not tell all of it.
    for (const { prefix, hits, misses, memory_bytes = 0, disk_bytes = 0, memory_min_bytes = 0, memory_max_bytes = null, evictions = 0, evicted_age_s = 0 } of node.namespaces) {
      const sum = sums.get(prefix) || { hits: 0, misses: 0, memory: 0, disk: 0, min: 0, max: 0, evictions: 0, age: 0 };
      sum.hits += hits;
      sum.misses += misses;
      sum.memory += memory_bytes;
      sum.disk += disk_bytes;
      sum.min += memory_min_bytes;
      sum.max += memory_max_bytes === null ? Infinity : memory_max_bytes;
      sum.evictions += evictions;
      sum.age = Math.max(sum.age, evicted_age_s);
      sums.set(prefix, sum);
    }
  }
  by('namespaces').replaceChildren(...[...sums].map(([prefix, { hits, misses, memory, disk, min, max, evictions, age }]) => row([
    element('td', prefix === null ? 'all others' : prefix, 'key'), element('td', number(hits + misses), 'number'),
    element('td', percent(hits, hits + misses), 'number'), element('td', bytes(memory), 'number'),
    element('td', disk ? bytes(disk) : '', 'number'),
    element('td', share(min, max), 'number'), element('td', number(evictions), 'number'),
    element('td', evictions ? time(age * 1e6) : '', 'number'),
  ])));
}

/** What a namespace is entitled to on all nodes together. */
function share(min, max) {
  const parts = [min > 0 ? `at least ${bytes(min)}` : '', max < Infinity ? `at most ${bytes(max)}` : ''];
  return parts.filter(Boolean).join(', ');
}

function drawSecrets(live) {
  by('unlock').hidden = live.shows_keys;
  by('profile').hidden = !live.links_profile;
  const hidden = 'hidden without the admin token';
  const hot = new Map();
  // A read of several copies is counted by each of their nodes.
  for (const { key, reads } of live.nodes.flatMap((node) => node.hot || [])) hot.set(key, Math.max(hot.get(key) || 0, reads));
  const hottest = [...hot].sort((a, b) => b[1] - a[1]).slice(0, 15);
  by('hot').replaceChildren(...hottest.map(([key, reads]) => row([
    element('td', key, 'key'), element('td', number(reads), 'number'),
  ])));
  if (!hottest.length) by('hot').append(empty(2, live.shows_keys ? 'none yet' : hidden));
  const slow = live.nodes.flatMap((node) => (node.slow || []).map((one) => ({ ...one, node: node.name })));
  slow.sort((a, b) => b.at_ms - a.at_ms);
  by('slow').replaceChildren(...slow.slice(0, 15).map((one) => row([
    element('td', new Date(one.at_ms).toLocaleTimeString()), element('td', time(one.us), 'number'),
    element('td', `${one.command}, ${one.outcome}`), element('td', one.node), element('td', one.key, 'key'),
  ])));
  if (!slow.length) by('slow').append(empty(5, live.shows_keys ? 'none: all take less than 10 ms' : hidden));
  // Each begins with its time.
  const named = (node) => (line) => `${line.slice(0, 24)} ${node.name} ${line.slice(24).trim()}`;
  const lines = live.nodes.flatMap((node) => (node.log || []).map(named(node)));
  by('log').replaceChildren(...lines.sort().reverse().slice(0, 100).map((line) => element('li', line)));
  if (!lines.length) by('log').append(element('li', live.shows_keys ? 'none' : hidden));
}

function drawWaits(live) {
  const canvas = by('waits');
  const scale = window.devicePixelRatio || 1;
  const [width, height] = [canvas.clientWidth, canvas.clientHeight];
  [canvas.width, canvas.height] = [width * scale, height * scale];
  const context = canvas.getContext('2d');
  context.scale(scale, scale);
  const style = getComputedStyle(document.documentElement);
  const bounds = live.nodes[0].bounds_us;
  const left = 52;
  const [columns, rows] = [KEPT_MS / 1000 / STEP_S, bounds.length + 1];
  const [cell, line] = [(width - left) / columns, height / rows];
  const newest = Math.max(...live.nodes.map((node) => node.at_ms));
  const cells = new Map();
  for (const step of [...steps.values()].flat()) {
    const column = columns - 1 - Math.floor((newest - step.at_ms) / 1000 / STEP_S);
    step.waits.forEach((count, at) => {
      if (count > 0 && column >= 0) cells.set(column * rows + at, (cells.get(column * rows + at) || 0) + count);
    });
  }
  const most = Math.max(1, ...cells.values());
  context.fillStyle = style.getPropertyValue('--accent');
  for (const [at, count] of cells) {
    context.globalAlpha = 0.12 + 0.88 * Math.log1p(count) / Math.log1p(most);
    context.fillRect(left + Math.floor(at / rows) * cell, height - (at % rows + 1) * line, Math.max(cell, 1) + 0.3, line - 1);
  }
  context.globalAlpha = 1;
  context.fillStyle = style.getPropertyValue('--faint');
  context.font = '11px system-ui, sans-serif';
  context.textAlign = 'right';
  bounds.forEach((bound, at) => { if (at % 3 === 0) context.fillText(time(bound), left - 6, height - at * line - line / 4); });
  const all = together([...steps.values()].flat());
  const [half, most99] = [0.5, 0.99].map((share) => time(percentile(all.waits, bounds, share)));
  const said = `half of ${number(all.operations)} operations took at most ${half}, 99 of 100 at most ${most99}`;
  by('waits-legend').textContent = all.operations ? `Darker: more operations. In all, ${said}.` : 'No operations yet.';
  canvas.setAttribute('aria-label', all.operations ? `Latency over time: ${said}` : 'Latency over time: no operations yet');
}

function draw() {
  drawState(latest);
  drawRing(latest);
  drawNodes(latest);
  drawNow(latest);
  drawNamespaces(latest);
  drawSecrets(latest);
  drawWaits(latest);
}

function ask(path) {
  const token = sessionStorage.getItem('token');
  return fetch(path, { headers: token ? { Authorization: `Bearer ${token}` } : {}, cache: 'no-store' });
}

async function look() {
  const newest = [...steps.values()].map((kept) => (kept.length ? kept[kept.length - 1].at_ms : 0));
  const since = newest.length ? Math.min(...newest) : 0;
  try {
    const answer = await ask(`api/live?since=${since}`);
    if (!answer.ok) throw new Error(await answer.text());
    latest = await answer.json();
    remember(latest);
    draw();
  } catch (error) {
    by('state').textContent = `This node does not answer: ${error.message}`;
    by('state').className = 'bad';
  }
  setTimeout(look, EVERY_MS);
}

by('find').addEventListener('submit', async (event) => {
  event.preventDefault();
  const key = by('key').value;
  try {
    const answer = await ask(`api/homes?key=${encodeURIComponent(key)}`);
    const told = answer.ok ? await answer.json() : null;
    homes = told ? told.homes : [];
    by('homes').textContent = told ? `Partition ${told.partition}: ${homes.join(', ')}` : await answer.text();
  } catch (error) {
    by('homes').textContent = error.message;
  }
  if (latest) drawRing(latest);
});

by('unlock').addEventListener('submit', (event) => {
  event.preventDefault();
  sessionStorage.setItem('token', by('token').value);
});

window.addEventListener('resize', () => { if (latest) drawWaits(latest); });
look();
