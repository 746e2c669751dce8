// The lists of maps and logs, and the settings of the chosen one.
/* global byId, make, say, count, bytes, askJSON, showFacts, route, fragment, listing, duration, showTopTable */

/** The entries that were loaded last. */
const catalog = { maps: [], logs: [], isPartial: false };
const loading = new Set();
/** The log whose consumer groups are shown. */
let groupedLog;

/** Reloads the list of the current view. */
export async function updateCatalog() {
  const kind = { keys: 'maps', logs: 'logs' }[route().view];
  if (!kind) return;
  showCatalog();
  if (loading.has(kind)) return;
  loading.add(kind);
  try {
    const page = await askJSON(`v1/${kind}`);
    catalog[kind] = page[kind];
    catalog.isPartial = page.next !== null;
    const notes = [...page.warnings];
    if (page.next !== null) notes.push(`Showing the first ${count(page[kind].length)}. Open others by name.`);
    if (page[kind].length === 0) notes.push(`No ${kind} yet.`);
    say(byId(`${kind}-status`), notes.join(' '));
  } catch (error) {
    say(byId(`${kind}-status`), `The list is unavailable. ${error.message}`);
  } finally {
    loading.delete(kind);
  }
  showCatalog();
}

/** Shows the list of the current view, and the details of the chosen entry. */
export function showCatalog() {
  const { view, parameters } = route();
  if (view === 'keys') {
    showChoices(byId('maps'), catalog.maps, listing.map, (map) => [fragment('keys', { map: map.name }), map.keys]);
    showMapFacts(catalog.maps.find((map) => map.name === listing.map) || { settings: listing.settings });
  } else if (view === 'logs') {
    showChoices(
      byId('logs'), catalog.logs, parameters.log, (log) => [fragment('logs', { log: log.name }), log.messages]);
    const chosen = catalog.logs.find((log) => log.name === parameters.log);
    showLogFacts(chosen);
    // A log that is beyond the first page of the list may have groups too.
    updateGroups(chosen?.groups || (!chosen && catalog.isPartial) ? parameters.log : undefined);
  }
}

/** Updates a list in place while its names stay the same, so that it keeps the focus. */
function showChoices(list, entries, chosen, describe) {
  const names = entries.map((entry) => entry.name).join();
  if (list.dataset.names !== names) {
    list.dataset.names = names;
    list.replaceChildren(...entries.map((entry) => make('li', {}, make(
      'a', { href: describe(entry)[0], title: entry.name }, make('span', {}, entry.name), make('small')))));
  }
  entries.forEach((entry, index) => {
    const link = list.children[index].firstChild;
    link.setAttribute('aria-current', String(entry.name === chosen));
    say(link.lastChild, count(describe(entry)[1]));
  });
}

function showMapFacts({ keys, settings, bytes: size, evictions, index_bytes: indexSize }) {
  showFacts(byId('map-facts'), !settings ? [] : [
    ['Keys', keys === undefined ? '–' : count(keys)],
    ['Mode', settings.mode],
    ['Default time to live', settings.ttl === '0ms' ? 'none' : settings.ttl],
    ['Replicas', settings.replicas === null ? 'cluster default' : count(settings.replicas)],
    ['History', settings.history ? bytes(settings.history, true) : 'none'],
    ['Synced writes', settings.sync ? 'on' : 'off'],
    ['Memory', size === undefined ? '–' : bytes(size, true)],
    ['Index on all nodes', indexSize ? bytes(indexSize, true) : '–'],
    ['Quota', settings.quota ? bytes(settings.quota, true) : 'none'],
    ['Eviction', { true: 'on', false: 'off' }[settings.evict] || 'cluster default'],
    ['Evicted keys', evictions === undefined ? '–' : count(evictions)],
    ...[['Leases', settings.lease && 'on'], ['Read level', settings.read], ['Cache-Control', settings['cache-control']]]
      .filter(([, value]) => value),
  ]);
}

function showLogFacts(log) {
  if (!log) return showFacts(byId('log-facts'), []);
  const { messages, age, bytes: size } = log.keep;
  const limits = [messages && `${count(messages)} messages`, age, size && bytes(size, true)].filter(Boolean);
  showFacts(byId('log-facts'), [
    ['Messages', count(log.messages)],
    ['Positions', log.messages ? `${count(log.first)} to ${count(log.last)}` : '–'],
    ['Memory', bytes(log.bytes, true)],
    ['Retention', limits.join(', ') || 'unlimited'],
  ]);
}

/** Reloads the consumer groups of a log, or hides them if `name` is undefined. */
async function updateGroups(name) {
  if (name !== groupedLog) byId('log-groups').hidden = true;
  groupedLog = name;
  const path = `v1/logs/${encodeURIComponent(name)}?groups=true`;
  if (!name || loading.has(path)) return;
  loading.add(path);
  const { groups, failure } = await askJSON(path).catch((error) => ({ failure: error }));
  loading.delete(path);
  if (name !== groupedLog) return;
  byId('log-groups').hidden = groups?.length === 0;
  if (failure) return say(byId('groups'), `The groups are unavailable. ${failure.message}`);
  showTopTable(byId('groups'), [
    ['Group', (row) => row.group],
    ['Backlog', (row) => count(row.backlog), 'number'],
    ['Oldest message', (row) => row.backlog && duration(row.age_ms / 1000), 'number'],
    ['Dead letters', (row) => count(row.dead), 'number'],
  ], groups);
}
