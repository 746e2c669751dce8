// Finding keys of a map.

const find = { map: byId('map'), prefix: byId('prefix'), list: byId('list'), more: byId('more') };
/**
 * What the list shows. `next` is where the listing continues, null at its end. `unsorted` is why the keys are in hash
 * order, if they are. `total` is the number of keys with the prefix, or null if it is unknown.
 */
let listing = newListing(null, '');

function newListing(map, prefix) {
  return { map, prefix, keys: new Set(), next: null, unsorted: '', settings: null, total: null };
}

/** It always has `prefix`, so a DELETE of this path cannot delete the whole map. */
const prefixPath = ({ map, prefix }) => `v1/maps/${encodeURIComponent(map)}?prefix=${encodeURIComponent(prefix)}`;

const keysPerPage = 100;
/** A page of a listing may be empty and yet not the last: so many are read until the user must ask for more. */
const pagesAtOnce = 50;

const formParameters = () => ({ map: find.map.value.trim() || 'default', prefix: find.prefix.value });

/** Goes to the map and prefix in the form. */
function submitFind(parameters = {}) {
  pushRoute('keys', { ...formParameters(), ...parameters });
  showRoute({ reload: true });
}

byId('find').addEventListener('submit', (event) => {
  event.preventDefault();
  submitFind();
});
find.more.addEventListener('click', () => readOn(listing));
byId('delete-prefix').addEventListener('click', () => confirmPrefixDeletion(listing));
byId('new').addEventListener('click', () => {
  pushRoute('keys', { ...formParameters(), watch: route().parameters.watch });
  showRoute();
  showNew(listing.map, listing.prefix);
});

/** Shows what the URL names. The list is kept if only the key differs. */
function showKeys({ map, prefix = '', key, watch }, reload) {
  map ||= 'default';
  watch = watch && !['false', '0'].includes(watch);
  if (reload || map !== listing.map || prefix !== listing.prefix || Boolean(watch) !== Boolean(watched)) {
    stopWatching();
    [find.map.value, find.prefix.value] = [map, prefix];
    listing = newListing(map, prefix);
    find.list.replaceChildren();
    find.more.hidden = true;
    byId('delete-prefix').hidden = true;
    if (watch) startWatching(map, prefix);
    else readOn(listing);
  }
  if (key) openKey(map, key);
  else closeKey();
}

function leaveKeys() {
  stopWatching();
  listing = newListing(null, '');
}

/** Reads until there are new keys to show, or the end. */
async function readOn(current) {
  const wanted = current.keys.size + keysPerPage;
  find.more.hidden = true;
  say(byId('list-status'), 'Searching…');
  try {
    for (let page = 0; page < pagesAtOnce && current.keys.size < wanted; page += 1) {
      const answer = await readPage(current);
      if (current !== listing) return;
      for (const key of answer.keys) current.keys.add(key);
      Object.assign(current, { next: answer.next, settings: answer.settings });
      if (current.next === null) break;
    }
    showList();
    showCatalog();
    countKeys(current);
  } catch (error) {
    if (current !== listing) return;
    // A token that is limited to other maps cannot open the default map, which the user has not asked for.
    const isUnchosen = error.status === 403 && !route().parameters.map;
    say(byId('list-status'), isUnchosen ? 'Choose a map.' : error.message);
  }
}

/** Reads the next page in key order. If nodes before 0.5.0 can't sort the map, the listing restarts in hash order. */
async function readPage(current) {
  const query = `limit=${keysPerPage}&order=${current.unsorted ? 'hash' : 'key'}`;
  const after = current.next === null ? '' : `&after=${encodeURIComponent(current.next)}`;
  try {
    return await askJSON(`${prefixPath(current)}&${query}${after}`);
  } catch (error) {
    const isTooOld = error.status === 503 && error.message.includes('requires version');
    if (current.unsorted || !(error.status === 413 || isTooOld)) throw error;
    current.unsorted = isTooOld ? 'some nodes are too old to sort' : 'the map is too large to sort';
    current.next = null;
    current.keys.clear();
    return readPage(current);
  }
}

/** Updates the total of an incomplete list. Nodes before 0.5.0 cannot count. */
async function countKeys(current) {
  if (current.next === null || current.unsorted) return;
  const page = await askJSON(`${prefixPath(current)}&count=true`).catch(() => null);
  current.total = page?.count ?? null;
  if (current === listing) showListStatus();
}

/** Asks before deleting the prefix of the list, which may differ from the text in the form. */
function confirmPrefixDeletion(current) {
  history.replaceState(null, '', fragment('keys', { ...route().parameters, key: '' }));
  closeKey();
  const panel = make('div', { class: 'prefix-deletion' });
  const click = () => deletePrefix(current, panel);
  const keep = make('button', { type: 'button', click: () => {
    closeKey();
    byId('delete-prefix').focus();
  } }, 'Keep');
  panel.append(
    make('p', { role: 'alert' }, `Delete all keys of the map ${current.map} that start with `,
      make('strong', {}, ...visible(current.prefix)), ', including any that are not shown?'),
    make('span', { class: 'deletion' },
      make('button', { type: 'button', class: 'danger', click }, 'Delete permanently'), keep));
  entry.replaceChildren(panel);
  keep.focus();
}

async function deletePrefix(current, panel) {
  const status = make('p', { role: 'status' }, 'Deleting…');
  panel.replaceChildren(status);
  let [deleted, after] = [0, ''];
  try {
    do {
      const response = await ask(`${prefixPath(current)}&limit=10000${after}`, { method: 'DELETE', seconds: 60 });
      const result = await response.json();
      deleted += result.deleted;
      after = result.next === null ? '' : `&after=${encodeURIComponent(result.next)}`;
      say(status, `Deleted ${keyCount(deleted)}${after ? ' so far…' : '.'}`);
    } while (after);
  } catch (error) {
    panel.replaceChildren(make('p', { class: 'problem', role: 'alert' },
      deleted > 0 ? `Deleted at least ${keyCount(deleted)}. ` : '', error.message));
  }
  if (current !== listing) return;
  listing = newListing(current.map, current.prefix);
  readOn(listing);
}

const keyCount = (number) => `${count(number)} ${number === 1 ? 'key' : 'keys'}`;

/** The server's order: by UTF-8 bytes. JavaScript's own compares UTF-16. */
function compareKeys(one, other) {
  const [a, b] = [one, other].map((key) => new TextEncoder().encode(key));
  const index = a.findIndex((byte, position) => byte !== b[position]);
  return index < 0 || index >= b.length ? a.length - b.length : a[index] - b[index];
}

function showList() {
  const { keys, next, map, unsorted } = listing;
  const isPart = next !== null;
  const shown = unsorted && isPart ? [...keys] : [...keys].sort(compareKeys);
  find.list.replaceChildren(...shown.map((key) => make('li', {}, keyButton(map, key))));
  find.more.hidden = !isPart;
  byId('delete-prefix').hidden = listing.prefix === '' || keys.size === 0;
  showListStatus();
}

function showListStatus() {
  const { keys, next, unsorted, total } = listing;
  const number = keyCount(keys.size);
  const first = total > keys.size ? `First ${count(keys.size)} of ${keyCount(total)}` : `First ${number}`;
  const part = unsorted ? `${number}, an arbitrary part: ${unsorted}` : first;
  say(byId('list-status'), next !== null ? part : keys.size === 0 ? 'No keys' : number);
}

/** A button that shows a key's value. */
function keyButton(map, key) {
  const isOpen = opened?.map === map && opened.key === key;
  return make('button', {
    type: 'button', class: 'key', 'aria-current': isOpen ? 'true' : null, 'data-key': key,
    click: () => {
      pushRoute('keys', { ...route().parameters, key });
      openKey(map, key);
    },
  }, ...visible(key));
}

function markOpened() {
  for (const button of find.list.querySelectorAll('button.key')) {
    const isOpen = opened?.map === listing.map && opened.key === button.dataset.key;
    if (isOpen) button.setAttribute('aria-current', 'true');
    else button.removeAttribute('aria-current');
  }
}

/** A key's text, with its control characters, odd blanks and marks that turn the direction of writing made visible. */
function visible(text) {
  const odd = /([\p{Cc}\p{Cf}\p{Zl}\p{Zp}]|(?! )\p{Zs}|^ | $)/u;
  const show = (part) => (odd.test(part) ? make('span', { class: 'odd' }, nameOf(part)) : part);
  return text.split(odd).filter(Boolean).map(show);
}

function nameOf(character) {
  const names = { '\t': '\\t', '\n': '\\n', '\r': '\\r', ' ': '␣' };
  return names[character] ?? `U+${character.codePointAt(0).toString(16).toUpperCase().padStart(4, '0')}`;
}
