// The recent log lines of all nodes as rows, the latest first.

import { badge, byId, element, note, table, update } from './dom.js';
import { timestamp } from './format.js';
import { LOCKED } from './keys.js';

const ROWS_MAX = 100;
/** The same line from several nodes within this time is one event. */
const SAME_EVENT_MS = 5000;
const NAMES_MAX = 3;
const TONES = { ERROR: 'bad', WARN: 'warn' };

/** A line is a time, a level, a message, and fields of the form name=value. */
function parse(line, node) {
  const [, time, level = 'INFO', text = line] = /^(\S+) +([A-Z]+) (.*)$/s.exec(line) ?? [];
  const fieldsAt = text.search(/ [\w.]+=/);
  const [message, fields] = fieldsAt < 0 ? [text, ''] : [text.slice(0, fieldsAt), text.slice(fieldsAt + 1)];
  return { at: Date.parse(time), level, text, message, fields, nodes: [node] };
}

function merged(events) {
  const latest = new Map();
  return events.filter((event) => {
    const same = latest.get(event.text);
    if (same && same.at - event.at < SAME_EVENT_MS && !same.nodes.includes(event.nodes[0])) {
      same.nodes.push(...event.nodes);
      return false;
    }
    latest.set(event.text, event);
    return true;
  });
}

export function drawEvents(live) {
  const all = live.nodes.flatMap((node) => (node.log ?? []).map((line) => parse(line, node.name)).reverse());
  const wanted = all.filter(({ level }) => level in TONES || !byId('only-warnings').checked);
  const rows = merged(wanted.sort((a, b) => b.at - a.at)).slice(0, ROWS_MAX);
  const columns = [
    ['Time', '', ({ at }) => element('time', '', timestamp(at))],
    ['Level', '', ({ level }) => badge(TONES[level] ?? 'plain', level.toLowerCase())],
    ['Logged by', '', ({ nodes }) => element('bdi', '', nodes.length > NAMES_MAX ? `${nodes.length} nodes` : nodes.sort().join(', '))],
    ['Message', 'prose', ({ message, fields }) => [message, ' ', element('span', 'fields', fields)]],
  ];
  update(byId('events'), rows.length ? table(columns, rows) : note(live.shows_keys ? 'No events.' : LOCKED));
}
