// The Top view: the tables of /v1/top.
/* global byId, make, say, count, bytes, latency, duration, askJSON, showFacts, route, fragment, visible */

let isLoadingTop = false;

/** Reloads the view if it is shown. */
export function updateTop() {
  if (route().view !== 'top' || isLoadingTop) return;
  isLoadingTop = true;
  askJSON('v1/top')
    .then(showTop, (error) => say(byId('top-status'), `These tables are out of date. ${error.message}`))
    .finally(() => { isLoadingTop = false; });
}

function showTop(report) {
  const rate = (number) => count(number / report.window_seconds);
  showFacts(byId('top-facts'), [
    ['Requests/s', rate(report.requests)],
    ['Slow/s', rate(report.slow), report.slow ? 'warn' : ''],
    ['Failed/s', rate(report.failed), report.failed ? 'bad' : ''],
    ['Connections', count(report.connections)],
  ]);
  say(byId('top-status'), [
    `Rates are estimated from a sample of the last ${report.window_seconds} seconds.`,
    report.missing.length ? `No data from ${report.missing.join(', ')}.` : '',
    report.scanning ? 'Still scanning for the largest keys.' : '',
  ].join(' ').trim());
  for (const [name, columns] of Object.entries(topColumns(report, rate))) {
    showTopTable(byId(`top-${name.replace('_', '-')}`), columns, report[name]);
  }
}

/** The columns of each list: a title, a function that returns a row's content, and a class. */
function topColumns(report, rate) {
  const traffic = [
    ['Share', (row) => `${count(100 * (row.reads + row.writes) / report.requests)} %`, 'number'],
    ['Reads/s', (row) => rate(row.reads), 'number'],
    ['Writes/s', (row) => rate(row.writes), 'number'],
    ['Written/s', (row) => bytes(row.written_bytes / report.window_seconds, true), 'number'],
    ['Top client', (row) => row.top_client],
  ];
  const requests = [
    ['Request', (row) => make('span', {}, `${row.route} `, targetLink(row))],
    ['When', (row) => `${duration((report.time - row.time) / 1000)} ago`],
    ['Status', (row) => row.status],
    ['Duration', (row) => (row.duration_ms ? latency(row.duration_ms / 1000) : '< 1 ms'), 'number'],
    ['Waited for', (row) => row.waited_for],
    ['Client', (row) => row.client],
    ['Node', (row) => row.node],
  ];
  const state = (row) => (row.stalled_ms
    ? make('strong', { class: 'warn' }, `slow: ${row.state} for ${latency(row.stalled_ms / 1000)}`) : row.state);
  return {
    hot_keys: [['Key', targetLink], ...traffic],
    largest_keys: [['Key', targetLink], ['Size', (row) => bytes(row.bytes, true), 'number']],
    maps: [['Map or log', targetLink], ...traffic],
    slow_requests: requests,
    failed_requests: [...requests, ['Error', (row) => row.error, 'prose']],
    clients: [
      ['Client', (row) => row.address], ['Node', (row) => row.node], ['Protocol', (row) => row.protocol],
      ['State', state],
      ['Requests/s', (row) => rate(row.requests), 'number'],
      ['Pending', (row) => count(row.pending), 'number'],
      ['Unsent', (row) => bytes(row.unsent_bytes, true), 'number'],
      ['Age', (row) => duration(row.age_ms / 1000), 'number'],
    ],
  };
}

/** A link to a row's key, map or log; null if it has none. */
function targetLink({ map, log, key, truncated }) {
  if (log) return make('a', { href: fragment('logs', { log }) }, ...visible(log), make('small', {}, ' (log)'));
  if (!map) return null;
  if (!key) return make('a', { href: fragment('keys', { map }) }, ...visible(map));
  return make(
    'a', { href: fragment('keys', truncated ? { map, prefix: key } : { map, key }) },
    make('small', {}, ...visible(map), '/'), ...visible(key), truncated ? '…' : null);
}

/** Replaces a table, unless the user has selected text or focused a link in it. */
function showTopTable(box, columns, rows) {
  const selection = getSelection();
  if (box.querySelector('a:focus-visible') || (!selection.isCollapsed && box.contains(selection.anchorNode))) return;
  if (rows.length === 0) return box.replaceChildren(make('p', { class: 'hint' }, 'None.'));
  const header = columns.map(([title, , kind]) => make('th', { scope: 'col', class: kind }, title));
  const cells = (row) => columns.map(([title, content, kind]) => make(
    'td', { 'data-label': title, class: kind }, content(row) || '–'));
  box.replaceChildren(make(
    'table', {}, make('thead', {}, make('tr', {}, ...header)),
    make('tbody', {}, ...rows.map((row) => make('tr', {}, ...cells(row))))));
}
