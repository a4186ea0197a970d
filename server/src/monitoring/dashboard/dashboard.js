// The dashboard: it reads /data/history every two seconds and /data/details every five.
// Keys and commands come from clients, so all text is set as text, never as HTML.
'use strict';

const HISTORY_MS = 2000;
const DETAILS_MS = 5000;
const SLOTS = 16384;

const $ = (selector) => document.querySelector(selector);

/** Creates an element. Children are elements or texts; null is left out. */
function element(tag, attributes = {}, ...children) {
  const made = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) made.setAttribute(name, value);
  made.append(...children.filter((child) => child != null));
  return made;
}

function svg(tag, attributes) {
  const made = document.createElementNS('http://www.w3.org/2000/svg', tag);
  for (const [name, value] of Object.entries(attributes)) made.setAttribute(name, value);
  return made;
}

// --- numbers

const compact = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 });
const rough = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 2 });
const plain = new Intl.NumberFormat('en', { maximumFractionDigits: 0 });
const clock = new Intl.DateTimeFormat([], { hour: '2-digit', minute: '2-digit', second: '2-digit', hour12: false });

const count = (value) => (value < 10000 ? plain.format(value) : compact.format(value));
const percent = (value) => (value == null ? '–' : `${value >= 99.95 ? '100' : value.toFixed(1)} %`);

/** Figures that a busy node takes from samples. */
const estimate = (value) => `≈ ${rough.format(value)}`;
const estimatedPercent = (value) => (value == null ? '–' : `≈ ${value.toFixed(value > 99 && value < 100 ? 1 : 0)} %`);

function bytes(value) {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];
  let unit = 0;
  while (value >= 1024 && unit < units.length - 1) {
    value /= 1024;
    unit += 1;
  }
  return `${unit > 0 && value < 100 ? value.toFixed(1) : Math.round(value)} ${units[unit]}`;
}

function micros(value) {
  if (value < 1000) return `${value < 10 ? value.toFixed(1) : Math.round(value)} µs`;
  return value < 1e6 ? `${(value / 1000).toFixed(1)} ms` : `${(value / 1e6).toFixed(1)} s`;
}

/** Load times are measured in whole milliseconds. */
const millis = (value) => (value < 1 ? '< 1 ms' : value < 1000 ? `${Math.round(value)} ms` : micros(value * 1000));

/** Rare events must not be rounded to none. */
const rate = (value) => (value > 0 && value < 10 ? value.toFixed(1) : count(value));

function duration(seconds) {
  const days = Math.floor(seconds / 86400);
  const hours = Math.floor(seconds / 3600) % 24;
  const minutes = Math.floor(seconds / 60) % 60;
  if (days > 0) return `${days} d ${hours} h`;
  if (hours > 0) return `${hours} h ${minutes} min`;
  return minutes > 0 ? `${minutes} min ${Math.floor(seconds) % 60} s` : `${Math.floor(seconds)} s`;
}

// --- plots

const PLOTS = {
  requests: { title: 'Requests', format: count, series: [{ label: 'per second', of: (s) => s.requests }] },
  errors: {
    title: 'Errors per second',
    format: rate,
    series: [{ label: '', labelOf: (s) => s.error_kinds.join(', '), of: (s) => s.errors }],
  },
  hits: { title: 'Hit ratio', format: percent, max: 100, series: [{ label: 'of reads', of: hitRatio }] },
  latency: {
    title: 'Latency of commands',
    format: micros,
    series: [{ label: 'median', of: (s) => s.p50 }, { label: '99 %', of: (s) => s.p99 }],
  },
  loads: {
    title: 'Database loads per second',
    format: rate,
    series: [{ label: 'after a miss', of: (s) => s.loads }, { label: 'repeated', of: (s) => s.duplicate_loads }],
  },
  // A node shows one of the next two.
  origins: {
    title: 'Origin reads per second',
    format: rate,
    series: [{ label: 'spared', format: estimate, of: (s) => s.spared }, { label: 'loaded', of: (s) => s.loaded }],
  },
  network: {
    title: 'Network per second',
    format: bytes,
    series: [{ label: 'sent', of: (s) => s.output }, { label: 'received', of: (s) => s.input }],
  },
  memory: { title: 'Memory', format: bytes, series: [{ label: '', of: (s) => s.memory }] },
  removed: {
    title: 'Keys removed per second',
    format: rate,
    series: [{ label: 'expired', of: (s) => s.expired }, { label: 'evicted for room', of: (s) => s.evicted }],
  },
  clients: { title: 'Clients', format: count, series: [{ label: 'connected', of: (s) => s.clients }] },
};

function hitRatio(sample) {
  const reads = sample.hits + sample.misses;
  return reads > 0 ? (sample.hits / reads) * 100 : null;
}

/** All samples so far, oldest first. */
let samples = [];
/** The sample that the cursor is on; null follows the latest one. */
let cursor = null;
let span = 300;

function addPlots() {
  for (const [name, plot] of Object.entries(PLOTS)) {
    plot.values = plot.series.map((series, at) => {
      const number = element('span', {}, '–');
      const key = plot.series.length > 1 ? element('i', { class: at > 0 ? 'key second' : 'key' }) : null;
      series.note = element('small', {}, ` ${series.label}`);
      return { number, shown: element('span', { class: 'value' }, key, number, series.note) };
    });
    const drawing = svg('svg', { viewBox: '0 0 1000 100', preserveAspectRatio: 'none', 'aria-hidden': 'true' });
    plot.fill = svg('path', { class: 'fill' });
    plot.paths = plot.series.map((_, at) => svg('path', { class: at > 0 ? 'second' : 'first' }));
    drawing.append(plot.fill, ...plot.paths);
    plot.top = element('div', { class: 'top' });
    plot.cursor = element('div', { class: 'cursor', hidden: '' });
    plot.area = element('div', { class: 'area' }, plot.top, drawing, plot.cursor);
    plot.start = element('span');
    plot.end = element('span');
    const values = element('div', { class: 'values' }, ...plot.values.map((value) => value.shown));
    const times = element('div', { class: 'times' }, plot.start, plot.end);
    plot.time = element('span');
    const caption = element('figcaption', {}, plot.title, plot.time);
    $('#plots').append(element('figure', { id: `plot-${name}`, class: 'plot' }, caption, values, plot.area, times));
    plot.area.addEventListener('pointermove', (event) => {
      const { left, width } = plot.area.getBoundingClientRect();
      moveCursorTo((event.clientX - left) / width);
    });
    plot.area.addEventListener('pointerleave', () => setCursor(null));
  }
}

function shownSamples() {
  const latest = samples.at(-1);
  return latest ? samples.filter((sample) => sample.time >= latest.time - span * 1000) : [];
}

/** The next number above a value that is easy to read. */
function niceMax(value, format) {
  if (value <= 0) return 1;
  const base = format === bytes ? 1024 ** Math.floor(Math.log(value) / Math.log(1024)) : 1;
  const power = 10 ** Math.floor(Math.log10(value / base));
  return [1, 1.5, 2, 3, 4, 5, 8, 10].map((step) => step * power * base).find((max) => max >= value) ?? value;
}

function drawPlots() {
  const shown = shownSamples();
  if (shown.length === 0) return;
  const latest = shown.at(-1);
  const from = latest.time - span * 1000;
  const at = shown.find((sample) => sample.number === cursor) ?? latest;
  const x = (sample) => ((sample.time - from) / (span * 1000)) * 1000;
  for (const plot of Object.values(PLOTS)) {
    const highest = Math.max(...plot.series.flatMap((series) => shown.map((sample) => series.of(sample) ?? 0)));
    const max = plot.max ?? niceMax(highest, plot.format);
    const y = (value) => 100 - (value / max) * 100;
    plot.series.forEach((series, index) => {
      const value = series.of(at);
      plot.values[index].number.textContent = value == null ? '–' : (series.format ?? plot.format)(value);
      if (series.labelOf) series.note.textContent = ` ${series.labelOf(at)}`;
      const line = path(shown, x, (sample) => series.of(sample), y);
      plot.paths[index].setAttribute('d', line.map(({ d }) => d).join(''));
      if (index === 0) {
        plot.fill.setAttribute('d', line.map(({ d, first, last }) => `${d}L${last} 100L${first} 100Z`).join(''));
      }
    });
    plot.top.textContent = plot.format(max);
    plot.start.textContent = clock.format(from);
    plot.end.textContent = clock.format(latest.time);
    plot.time.textContent = at === latest ? '' : `at ${clock.format(at.time)}`;
    plot.cursor.hidden = at === latest;
    plot.cursor.style.left = `${x(at) / 10}%`;
  }
}

/** The lines through the values that are known, each with the places where it begins and ends. */
function path(shown, x, value, y) {
  const lines = [];
  let isOpen = false;
  for (const sample of shown) {
    const known = value(sample);
    if (known == null) {
      isOpen = false;
      continue;
    }
    const place = x(sample).toFixed(1);
    if (!isOpen) lines.push({ d: '', first: place, last: place });
    const line = lines.at(-1);
    line.d += `${isOpen ? 'L' : 'M'}${place} ${y(known).toFixed(1)}`;
    line.last = place;
    isOpen = true;
  }
  return lines;
}

function setCursor(number) {
  cursor = number;
  drawPlots();
}

function moveCursorTo(part) {
  const shown = shownSamples();
  if (shown.length === 0) return;
  const time = shown.at(-1).time - span * 1000 * (1 - part);
  const distance = (sample) => Math.abs(sample.time - time);
  setCursor(shown.reduce((best, sample) => (distance(sample) < distance(best) ? sample : best)).number);
}

function onKey(event) {
  const shown = shownSamples();
  const step = { ArrowLeft: -1, ArrowRight: 1, PageUp: -15, PageDown: 15 }[event.key];
  if (event.key === 'Escape') return setCursor(null);
  if (!step || shown.length === 0) return;
  event.preventDefault();
  const found = shown.findIndex((sample) => sample.number === cursor);
  const next = (found < 0 ? shown.length - 1 : found) + step;
  setCursor(next >= shown.length - 1 ? null : shown[Math.max(next, 0)].number);
}

// --- tables

/** Replaces a section's table. Columns have a title, the content of a cell, and the class of both. */
function fillTable(section, columns, rows, empty) {
  const box = $(section);
  const cell = (tag, column, content) => {
    // On a phone, some tables have no head, and each cell shows its title.
    const attributes = { class: column.class ?? '', 'data-title': column.title };
    return element(tag, attributes, ...[content].flat());
  };
  const heads = columns.map((column) => cell('th', column, column.title));
  const lines = rows.map((row) => element('tr', {}, ...columns.map((column) => cell('td', column, column.of(row)))));
  const table = element('table', {}, element('thead', {}, element('tr', {}, ...heads)), element('tbody', {}, ...lines));
  const content = rows.length > 0 ? element('div', { class: 'table' }, table) : element('p', { class: 'empty' }, empty);
  const scrolled = box.querySelector('.table')?.scrollLeft ?? 0;
  const focused = box.querySelector('.table :focus')?.ariaLabel;
  box.querySelector('.table, .empty')?.remove();
  box.append(content);
  [...content.querySelectorAll('button')].find((button) => button.ariaLabel === focused)?.focus({ preventScroll: true });
  content.scrollLeft = scrolled;
}

const number = (title, of, isWide) => ({ title, of, class: isWide ? 'number wide' : 'number' });

function share(part, whole) {
  return element('meter', { min: 0, max: Math.max(whole, 1), value: part, 'aria-hidden': 'true' });
}

/** A text without its middle if it is long. The tooltip has all of it. */
function cut(text, lengthMax = 60) {
  const letters = [...text];
  if (letters.length <= lengthMax) return text;
  const kept = [...letters.slice(0, lengthMax - 16), '…', ...letters.slice(-15)];
  return element('span', { title: text }, kept.join(''));
}

const KEYS_HIDDEN = 'This needs permission for CACHE.TOP with all keys in all databases.';

function showPrefixes({ prefixes, node, survey_age_ms: age, shows_keys: showsKeys }) {
  $('#prefixes small').textContent = age == null ? '' : `keys counted ${duration(age / 1000)} ago · ≈\u00a0marks estimates from samples`;
  fillTable('#prefixes', [
    { title: 'Prefix', of: (row) => cut(row.prefix) || '(others)', class: 'name' },
    { title: 'Share of memory', of: (row) => share(row.bytes, node.memory), class: 'wide' },
    number('Memory', (row) => bytes(row.bytes)),
    number('Keys', (row) => count(row.entries)),
    number('Hits', (row) => estimate(row.hits), true),
    number('Misses', (row) => estimate(row.misses), true),
    number('Hit ratio', (row) => estimatedPercent(row.hit_percent)),
    number('Evicted', (row) => estimate(row.evicted), true),
    number('Expired', (row) => estimate(row.expired), true),
  ], prefixes, !showsKeys ? KEYS_HIDDEN : age == null ? 'The keys are being counted.' : 'There are no keys.');
}

function showKeys({ hot_keys: hot, big_keys: big, shows_keys: showsKeys }) {
  const name = { title: 'Key', of: (row) => [cut(row.key), row.db ? element('small', {}, `database ${row.db}`) : null].filter(Boolean), class: 'name' };
  const kind = { title: 'Type', of: (row) => (row.type === 'none' ? '–' : row.type), class: 'wide' };
  const size = number('Size', (row) => (row.type === 'none' ? 'not cached' : bytes(row.bytes)));
  const requests = number('Requests/s', (row) => estimate(row.requests));
  fillTable('#hot', [name, kind, size, requests], hot, showsKeys ? 'No key was requested in the last seconds.' : KEYS_HIDDEN);
  fillTable('#big', [name, kind, size, requests], big, showsKeys ? 'There are no big keys.' : KEYS_HIDDEN);
}

const bad = (text) => element('span', { class: 'bad' }, `▲ ${text}`);

function loadTime({ mean_ms: mean, p50_ms: median, p99_ms: slowest }) {
  if (slowest > 0) return [millis(median), element('small', {}, `99 %: ${millis(slowest)}`)];
  return mean == null ? '–' : [millis(mean), element('small', {}, 'mean')];
}

function loadErrors({ errors, error_kinds: kinds }) {
  if (errors == null) return '–';
  return [count(errors), element('small', {}, kinds.map(([kind]) => kind).join(', '))];
}

function breaker({ is_breaker_open: isOpen, rules_suspended: rules }) {
  if (isOpen == null) return '–';
  if (isOpen) return bad('open');
  return rules > 0 ? bad(`open for ${count(rules)} ${rules === 1 ? 'rule' : 'rules'}`) : 'closed';
}

/** The columns that origins and rules share. What does not apply to the loads of clients is a dash. */
const LOAD_COLUMNS = [
  number('Reads', ({ loads }) => estimate(loads.reads)),
  number('Spared', ({ loads: { spared, reads } }) => [
    estimate(spared), element('small', {}, spared > 0 ? estimatedPercent((spared / reads) * 100) : ''),
  ]),
  number('Loaded', ({ loads: { loaded, requests } }) => [
    count(loaded), element('small', {}, requests === loaded ? '' : `${count(requests)} ${requests === 1 ? 'request' : 'requests'}`),
  ]),
  number('Failed', ({ loads }) => (loads.failed == null ? '–' : count(loads.failed))),
  number('Load time', ({ loads }) => loadTime(loads)),
  number('Queue', ({ loads }) => (loads.queued == null ? '–' : count(loads.queued))),
  { title: 'Load errors', of: ({ loads }) => loadErrors(loads), class: 'number kinds' },
  number('Breaker', ({ loads }) => breaker(loads)),
];

function showOrigins({ origins }) {
  $('#origins').hidden = origins.length === 0;
  $('#plot-origins').hidden = origins.length === 0;
  $('#plot-network').hidden = origins.length > 0;
  fillTable('#origins', [
    { title: 'Origin', of: (row) => cut(row.name), class: 'name' },
    ...LOAD_COLUMNS,
    number('Listener', ({ loads }) => (loads.is_listening == null ? '–' : loads.is_listening ? 'up' : bad('down'))),
  ], origins, '');
}

function showCapture({ origins }) {
  const rows = origins.filter((origin) => origin.capture).map(({ name, capture }) => ({ name, ...capture }));
  $('#capture').hidden = rows.length === 0;
  $('#tables').hidden = rows.length === 0;
  const note = (text) => element('small', {}, text);
  fillTable('#capture', [
    { title: 'Origin', of: (row) => cut(row.name), class: 'name' },
    number('Capture', (row) => [row.is_up ? 'up' : bad('down'), note(row.is_reader ? 'read here' : '')]),
    number('Lag', (row) => (row.lag_ms > row.lag_max_ms / 2 ? bad(millis(row.lag_ms)) : millis(row.lag_ms))),
    number('Rows', (row) => count(row.rows)),
    number('Invalidations', (row) => count(row.invalidations)),
    number('Gaps', (row) => count(row.gaps)),
    number('Audited', (row) => [count(row.checks), note(row.unstable > 0 ? `${count(row.unstable)} unstable` : '')]),
    number('Differences', (row) => (row.differences > 0 ? bad(count(row.differences)) : '0')),
  ], rows, '');
  const tables = rows.flatMap((row) => row.tables.map((table) => ({ ...table, origin: row.name })));
  tables.sort((one, other) => other.invalidations - one.invalidations);
  const total = rows.reduce((sum, row) => sum + row.invalidations, 0);
  fillTable('#tables', [
    { title: 'Table', of: (row) => [cut(row.name), note(rows.length > 1 ? cut(row.origin) : '')], class: 'name' },
    { title: 'Share of invalidations', of: (row) => share(row.invalidations, total), class: 'wide' },
    number('Rows', (row) => count(row.rows)),
    number('Invalidations', (row) => count(row.invalidations)),
  ], tables, 'No table has changed.');
  const wide = rows.flatMap((row) => row.wide);
  $('#wide').hidden = wide.length === 0;
  const remedy = (row) => {
    const unrecorded = row.loads > 0 ? 'A load has read too many rows to record, or the log names a failed query.' : '';
    return [[...row.advice, unrecorded].join(' '), note(row.cause ? `Last cause: ${row.cause}` : '')];
  };
  fillTable('#wide', [
    { title: 'Keys', of: (row) => cut(row.keys), class: 'name' },
    number('All invalidated', (row) => count(row.invalidations)),
    number('Wide loads', (row) => count(row.loads)),
    { title: 'Cause and remedy', of: remedy, class: 'remedy' },
  ], wide, '');
}

function linkState({ state, is_ok: isOk, figures }) {
  if (!isOk) return bad(state.replaceAll('-', ' '));
  return state === 'syncing' ? `syncing ${figures.sync_percent} %` : state;
}

function showSites({ site }) {
  $('#sites').hidden = !site;
  if (!site) return;
  const { figures } = site;
  $('#sites h2 small').textContent = [
    `from ${site.name}`,
    `${count(figures.tombstones)} tombstones`,
    `${bytes(figures.memory_bytes)} of ${bytes(figures.memory_max_bytes)}`,
    figures.keys_dropped > 0 ? `${count(figures.keys_dropped)} keys dropped` : '',
    figures.keys_oversized > 0 ? `${count(figures.keys_oversized)} writes too large` : '',
  ].filter(Boolean).join(' · ');
  const figure = (title, name, format) => number(title, (link) => format(link.figures[name]));
  fillTable('#sites', [
    { title: 'Site', of: (link) => link.peer, class: 'name' },
    number('State', linkState),
    figure('Lag', 'lag_ms', millis),
    figure('Queue', 'queue_bytes', bytes),
    figure('Round trip', 'round_trip_ms', millis),
    figure('Clock difference', 'clock_difference_ms', (value) => (value < 0 ? `−${millis(-value)}` : millis(value))),
    figure('Sent', 'sent', count),
    figure('Received', 'received', count),
    figure('Conflicts', 'conflicts', count),
  ], site.links, 'The setting site-peer names no other site.');
}

function editButton(rule) {
  if (rule.exact_prefix == null) return null;
  const button = element('button', { type: 'button', 'aria-label': `Edit the rule for ${rule.prefix || 'all keys'}` }, 'Edit');
  button.addEventListener('click', () => openRuleForm(rule));
  return button;
}

function ruleName({ prefix, policy, warnings }) {
  const notes = warnings.map((text) => element('small', { class: 'warning' }, `▲ ${text}`));
  return [cut(prefix) || '(all keys)', element('small', {}, policy), ...notes];
}

function showRules({ rules }) {
  // When the form closes, the focus returns to the button that opened it.
  if ($('#rule-dialog').open) return;
  const counter = (title, name) => number(title, (row) => count(row.counts[name] ?? 0), true);
  fillTable('#rules', [
    { title: 'Prefix', of: ruleName, class: 'name' },
    ...LOAD_COLUMNS,
    counter('Stale', 'stale_hits'),
    counter('Absent', 'negative_hits'),
    counter('Waited', 'waits'),
    counter('Refused', 'refused'),
    number('', editButton),
  ], rules, element('span', {}, 'There are no rules. ', element('code', {}, 'CACHE.RULE SET user: lease on'),
    ' lets one client load a missing key while the others wait.'));
}

function reviewButton({ prefix, kind, form }, rules) {
  if (form == null) return null;
  const button = element('button', { type: 'button', 'aria-label': `Review the rule for ${prefix} (${kind})` }, 'Review');
  const existing = rules.find((rule) => rule.exact_prefix === form.exact_prefix);
  // A proposal without fields deletes the rule.
  button.addEventListener('click', () => openRuleForm(existing, form.fields.length > 0 ? form : existing));
  return button;
}

function showAdvice({ advice: { misses, findings, notes }, rules, shows_keys: showsKeys }) {
  if ($('#rule-dialog').open) return;
  const all = Object.values(misses).reduce((sum, part) => sum + part, 0);
  const causes = Object.entries(misses).map(([cause, part]) => `${Math.round((100 * part) / all)}\u00a0%\u00a0${cause}`);
  $('#advice h2 small').textContent = all === 0 ? '' : `this node's misses: ${causes.join(', ')}`;
  fillTable('#advice', [
    { title: 'Prefix', of: (row) => [cut(row.prefix), element('small', {}, row.kind)], class: 'name' },
    { title: 'Finding', of: (row) => [row.text, row.command && element('code', {}, row.command)], class: 'finding' },
    number('Database time to save', (row) => (row.saved_ms > 0 ? `≈ ${millis(row.saved_ms)}` : '–'), true),
    number('', (row) => reviewButton(row, rules)),
  ], [...findings, ...notes], showsKeys ? 'Nothing was found that hurts the database.' : KEYS_HIDDEN);
}

/** A command without the ends of long arguments. */
const shortened = (command) => command.replace(/\S{60,}/g, (word) => `${word.slice(0, 40)}…`);

function showSlow({ slow }) {
  fillTable('#slow', [
    { title: 'Time', of: (row) => clock.format(row.time_s * 1000) },
    number('Took', (row) => micros(row.micros)),
    { title: 'Command', of: (row) => cut(shortened(row.command), 120), class: 'name' },
    { title: 'Client', of: (row) => row.client, class: 'wide' },
  ], slow, 'No command was slower than slowlog-log-slower-than.');
}

// --- the node, its replicas and its cluster

function showNode({ node, health, trouble, replication }) {
  $('#address').textContent = `${location.hostname}:${node.port}`;
  $('#about').textContent = [
    node.role, `${count(node.keys)} keys`, `up ${duration(node.uptime_s)}`, `${node.workers} ${node.workers === 1 ? 'worker' : 'workers'}`,
    `version ${node.version}`,
  ].join(' · ');
  const whenFull = node.policy === 'noeviction' ? 'writes are refused' : 'keys are evicted';
  const limit = node.memory_max ? ` of ${bytes(node.memory_max)}; when full, ${whenFull}` : ', without a limit';
  const saved = node.compression_saved ? `; compression saves ${bytes(node.compression_saved)}` : '';
  const heldBack = node.memory_held_back ? `; ${bytes(node.memory_held_back)} held back for overhead` : '';
  PLOTS.memory.series[0].note.textContent = limit + heldBack + saved;
  PLOTS.clients.series[0].note.textContent = ` of ${count(node.clients_max)}, ${count(node.blocked_clients)} blocked`;
  const problems = [...health.problems, ...(health.warnings ?? [])].map((problem) => problem.text);
  const titles = health.problems.length > 0 ? ['not ready'] : problems.map((text) => text.split(/[,;:]/)[0]);
  const add = (title, detail) => {
    titles.push(title);
    problems.push(detail ? `${title}${/^[A-Z]/.test(detail) ? '.' : ':'} ${detail}` : title);
  };
  for (const { title, detail } of trouble) add(title, detail);
  if (node.last_save_failed) add('the last snapshot could not be saved');
  const primary = replication.primary;
  if (primary && !primary.is_connected) add(`the primary ${primary.address} is not connected`);
  // This count never falls, so it says nothing about the present state.
  if (node.lost_writes > 0) problems.push(`${count(node.lost_writes)} writes were lost in failovers`);
  showState(titles);
  showProblems(problems);
  document.title = `${titles.length > 0 ? '▲ ' : ''}${location.hostname}:${node.port} – Larder`;
}

/** Names the first troubles in the page's first line. */
function showState(titles) {
  const more = titles.length > 2 ? [`${titles.length - 2} more`] : [];
  $('#state').textContent = titles.length > 0 ? `▲ ${[...titles.slice(0, 2), ...more].join(' · ')}` : '● ready';
  $('#state').className = titles.length > 0 ? 'bad' : '';
}

function showProblems(texts) {
  const shown = [...$('#problems').children].map((line) => line.textContent);
  const lines = texts.map((text) => text[0].toUpperCase() + text.slice(1));
  // An unchanged list is left alone, so that screen readers read it once.
  if (lines.join() !== shown.join()) $('#problems').replaceChildren(...lines.map((line) => element('p', {}, line)));
}

function nodeLine(role, name, state, level, notes) {
  return element('div', { class: `node ${level} ${role === 'primary' ? '' : 'replica'}` },
    element('span', { class: 'state' }, level === 'good' ? '●' : `▲ ${state}`),
    element('span', { class: 'role' }, role), element('span', {}, name),
    element('span', { class: 'note' }, notes.filter(Boolean).join(' · ')));
}

/** How far a node is behind, in bytes of the replication stream. */
const behind = (value) => (value > 0 ? `${bytes(value)} behind` : 'up to date');

function showNodes({ cluster, replication, node }) {
  const boxes = cluster ? clusterBoxes(cluster) : replicationBoxes(replication, node);
  $('#nodes').hidden = boxes.length === 0;
  $('#nodes h2').textContent = cluster ? 'Cluster' : 'Replication';
  $('#nodes .shards').replaceChildren(...boxes);
}

function replicationBoxes({ primary, replicas }, node) {
  if (!primary && replicas.length === 0) return [];
  const own = primary
    ? [nodeLine('primary', primary.address, 'not connected', primary.is_connected ? 'good' : 'bad', []),
      nodeLine('replica', `port ${node.port}`, '', 'good', ['this node'])]
    : [nodeLine('primary', `port ${node.port}`, '', 'good', ['this node'])];
  const others = replicas.map((replica) => nodeLine(
    'replica', replica.address, replica.state, replica.state === 'online' ? 'good' : 'warning',
    [behind(replica.behind_bytes)],
  ));
  return [element('div', { class: 'shard' }, ...own, ...others)];
}

function clusterBoxes(cluster) {
  const nodes = new Map(cluster.nodes.map((node) => [node.id, node]));
  const level = { online: 'good', loading: 'warning', suspected: 'warning', failed: 'bad' };
  const line = (id, role, notes) => {
    const node = nodes.get(id);
    if (!node) return null;
    const marks = [
      ...notes, node.leaving ? 'leaving' : '', id === cluster.leader ? 'leads the cluster' : '',
      id !== cluster.leader && cluster.voters.includes(id) ? 'votes' : '', id === cluster.me ? 'this node' : '',
    ];
    return nodeLine(role, `${node.host}:${node.port}`, node.health, level[node.health] ?? 'warning', marks);
  };
  const boxes = cluster.shards.map((shard) => {
    const owned = shard.slots.reduce((sum, [first, last]) => sum + last - first + 1, 0);
    const bar = svg('svg', { class: 'slots', viewBox: `0 0 ${SLOTS} 1`, preserveAspectRatio: 'none', 'aria-hidden': 'true' });
    bar.append(...shard.slots.map(([first, last]) => svg('rect', { x: first, width: last - first + 1, height: 1 })));
    const offset = nodes.get(shard.primary)?.offset ?? 0;
    const moves = cluster.moves.filter((move) => move.from === shard.number).map((move) => {
      const moving = move.slots.reduce((sum, [first, last]) => sum + last - first + 1, 0);
      return element('p', { class: 'move' }, `${count(moving)} slots are moving to shard ${move.to}`);
    });
    const state = cluster.unserved_shards.includes(shard.number) ? ', not served' : '';
    const title = element('h3', {}, `Shard ${shard.number}`, element('span', {}, `${count(owned)} slots${state}`));
    const replicas = shard.replicas.map((id) => {
      const { health, offset: reached } = nodes.get(id) ?? {};
      return line(id, 'replica', [health === 'online' ? behind(offset - reached) : '']);
    });
    return element('div', { class: 'shard' }, title, bar, line(shard.primary, 'primary', []), ...replicas, ...moves);
  });
  const others = cluster.nodes.filter((node) => node.shard == null);
  if (others.length > 0) {
    const lines = others.map((node) => line(node.id, node.role, []));
    boxes.push(element('div', { class: 'shard' }, element('h3', {}, 'Without a shard'), ...lines));
  }
  return boxes;
}

// --- requests

let isPaused = false;
let silentSince = null;

async function request(path, options = {}) {
  const reply = await fetch(path, { ...options, signal: AbortSignal.timeout(15000) });
  if (!reply.ok) throw new Error((await reply.text()) || `status ${reply.status}`);
  return reply.json();
}

async function readHistory() {
  const { names, samples: rows } = await request(`/data/history?after=${samples.at(-1)?.number ?? 0}`);
  const added = rows.map((row) => Object.fromEntries(names.map((name, at) => [name, row[at]])));
  // A node that was restarted counts its samples from 1.
  if (added.length > 0 && added[0].number <= (samples.at(-1)?.number ?? 0)) samples = [];
  samples.push(...added);
  samples = samples.slice(-450);
  drawPlots();
}

async function readDetails() {
  const details = await request('/data/details');
  for (const show of [showNode, showAdvice, showOrigins, showCapture, showSites, showNodes, showPrefixes, showKeys, showRules, showSlow]) show(details);
}

/** Calls a function again and again while the page is visible. */
async function repeat(read, pause) {
  for (;;) {
    if (!isPaused && !document.hidden) {
      try {
        await read();
        silentSince = null;
      } catch (error) {
        silentSince ??= Date.now();
        showState(['no data']);
        showProblems([`no data since ${clock.format(silentSince)}: ${error.message}`]);
      }
    }
    await new Promise((resume) => setTimeout(resume, pause));
  }
}

addPlots();
$('#plot-origins').hidden = true;
$('#plots').addEventListener('keydown', onKey);
$('#span').addEventListener('change', (event) => {
  span = Number(event.target.value);
  drawPlots();
});
$('#pause').addEventListener('click', (event) => {
  isPaused = !isPaused;
  event.target.setAttribute('aria-pressed', isPaused);
  event.target.textContent = isPaused ? 'Paused' : 'Pause';
});
repeat(readHistory, HISTORY_MS);
repeat(readDetails, DETAILS_MS);
