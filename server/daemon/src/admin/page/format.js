// Numbers and times as text. A missing value is a dash.

const orDash = (format) => (value) => (Number.isFinite(value) ? format(value) : '–');
const upTo = (digits) => new Intl.NumberFormat('en', { maximumFractionDigits: digits }).format;
const [whole, tenths] = [upTo(0), upTo(1)];
const rounded = (value) => (value < 10 ? tenths(value) : whole(value));
const timeOfDay = new Intl.DateTimeFormat('en', { timeStyle: 'medium', hourCycle: 'h23' });
const dayOfYear = new Intl.DateTimeFormat('en', { month: 'short', day: 'numeric' });

export const count = orDash(rounded);
export const compact = orDash(new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 }).format);
export const percent = orDash((ratio) => `${tenths(100 * ratio)}\u00a0%`);

export const latency = orDash((us) => {
  if (us < 1000) return `${whole(us)}\u00a0µs`;
  return us < 1e6 ? `${rounded(us / 1000)}\u00a0ms` : `${rounded(us / 1e6)}\u00a0s`;
});

export const bytes = orDash((value) => {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];
  const power = value >= 1 ? Math.min(units.length - 1, Math.floor(Math.log2(value) / 10)) : 0;
  const scaled = value / 1024 ** power;
  return `${scaled < 100 && power > 0 ? tenths(scaled) : whole(scaled)}\u00a0${units[power]}`;
});

/** The two largest units, as in "3m 20s". */
export const duration = orDash((value) => {
  const seconds = Math.max(0, Math.round(value));
  const parts = [[seconds / 86400, 'd'], [seconds / 3600 % 24, 'h'], [seconds / 60 % 60, 'm'], [seconds % 60, 's']];
  const first = parts.findIndex(([amount]) => amount >= 1);
  if (first < 0) return '0s';
  return parts.slice(first, first + 2).filter(([amount]) => amount >= 1).map(([amount, unit]) => Math.floor(amount) + unit).join('\u00a0');
});

export const clock = orDash((ms) => timeOfDay.format(ms));

/** The time, with the date unless it is today's. */
export const timestamp = orDash((ms) => {
  const isToday = new Date(ms).toDateString() === new Date().toDateString();
  return isToday ? clock(ms) : `${dayOfYear.format(ms)} ${clock(ms)}`;
});

/** The end of a long name, which is where the names of pods differ. */
export const shortName = (name) => (name.length > 12 ? `…${name.slice(-11).replace(/^[^-]{0,3}-/, '')}` : name);

export const plural = (amount, noun) => `${count(amount)} ${noun}${amount === 1 ? '' : 's'}`;
