// One key: its value, where it is, how long it lives; writing and deleting it without overwriting anybody's change.

/** The key that is shown: `revision` is null for a new one. */
let opened = null;

const entry = byId('entry');
/** Values up to this size can be edited here; of larger ones the first bytes are shown. */
const editable = 256 << 10;
const shownBytes = 4 << 10;

async function openKey(map, key, { moves = true } = {}) {
  const current = { map, key, revision: null };
  opened = current;
  markOpened();
  entry.classList.add('loading');
  try {
    const [value, place] = await Promise.all([readValue(map, key), readPlace(map, key)]);
    if (opened !== current) return;
    Object.assign(current, value);
    showEntry(current, place);
  } catch (error) {
    if (opened !== current) return;
    entry.replaceChildren(entryTitle(current), make('p', { class: 'problem', role: 'alert' }, error.status === 404
      ? 'Key not found. It may have been deleted or expired.' : error.message));
  } finally {
    entry.classList.remove('loading');
  }
  if (moves) {
    entry.focus({ preventScroll: true });
    if (matchMedia('(max-width: 800px)').matches) entry.scrollIntoView({ block: 'start' });
  }
}

function closeKey() {
  opened = null;
  markOpened();
  entry.replaceChildren(make('p', { class: 'empty' }, 'Choose a key to see its value.'));
}

/** Reads a value, or only the beginning of a large one. `read` is a read level. */
async function readValue(map, key, read = 'local') {
  if (key === '.' || key === '..') throw new Refusal(400, 'Browsers can’t request this key. Use curl --path-as-is.');
  const stop = new AbortController();
  const response = await ask(`${keyPath(map, key)}?read=${read}`, { signal: stop.signal });
  const size = Number(response.headers.get('Content-Length'));
  const isWhole = size <= editable;
  const data = isWhole ? new Uint8Array(await response.arrayBuffer()) : await beginning(response, shownBytes);
  if (!isWhole) stop.abort();
  const life = response.headers.get('Kvd-TTL');
  return {
    size, data, isWhole, text: isWhole ? textIn(data) : null,
    revision: response.headers.get('ETag'),
    type: response.headers.get('Content-Type'),
    stale: response.headers.get('Kvd-Stale'),
    expiresAt: life ? Date.now() + parseInt(life, 10) : null,
  };
}

async function beginning(response, wanted) {
  const reader = response.body.getReader();
  const parts = [];
  let size = 0;
  while (size < wanted) {
    const { done, value } = await reader.read();
    if (done) break;
    parts.push(value);
    size += value.length;
  }
  return new Uint8Array(await new Blob(parts).arrayBuffer()).slice(0, wanted);
}

/** The text that these bytes are; null if they aren't one. */
function textIn(data) {
  try {
    const text = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(data);
    return /[\0-\x08\x0e-\x1f\x7f]/.test(text) ? null : text;
  } catch {
    return null;
  }
}

/** Whether a text field gives a text back byte for byte: not if it has other line ends than the field's own. */
const isEditable = (text) => text !== null && !/[\r\v\f]/.test(text);

async function readPlace(map, key) {
  return askJSON(`v1/ring?map=${encodeURIComponent(map)}&key=${encodeURIComponent(key)}`).catch(() => null);
}

// Showing

function entryTitle({ map, key }) {
  return make('h3', { class: 'entry-title' }, make('small', {}, `${map} / `), ...visible(key));
}

function showEntry(current, place) {
  const facts = make('dl', { class: 'facts' });
  const others = (place?.synced ?? place?.replicas ?? []).filter((name) => name !== place.owner);
  showFacts(facts, [
    ['Size', bytes(current.size)],
    ['Revision', (current.revision ?? '–').replaceAll('"', '')],
    ['Owner', place?.owner ?? '–'],
    ['Copies on', others.join(', ') || '–'],
  ]);
  entry.replaceChildren(
    entryTitle(current), facts,
    current.stale === 'cut-off' ? make('p', { class: 'notice' }, 'This node is cut off: the value may be stale.') : '',
    make('p', { id: 'entry-notice', class: 'notice', role: 'status', hidden: true }),
    isEditable(current.text) ? '' : preview(current), editor(current));
}

function showNew(map, prefix) {
  const current = { map, key: prefix, revision: null, text: '', type: 'text/plain; charset=utf-8', expiresAt: null };
  opened = current;
  markOpened();
  const name = make('input', {
    id: 'new-key', value: prefix, spellcheck: 'false', autocapitalize: 'off', required: true,
    input: () => { current.key = name.value; },
  });
  entry.replaceChildren(
    make('h3', { class: 'entry-title' }, make('small', {}, `${map} / `), 'New key'),
    make('div', { class: 'field' }, make('label', { for: 'new-key' }, 'Key'), name), editor(current));
  name.focus();
}

/** What can't be edited here: the beginning of a long text, or the first bytes of other data with their characters. */
function preview({ data, size, text, isWhole }) {
  const beginning = text !== null ? formatJSON(text) : isWhole ? null : textIn(trimmed(data));
  const shown = beginning === null ? 512 : shownBytes;
  return make(
    'figure', { class: 'preview' },
    make('figcaption', {}, size > shown ? `The first ${bytes(shown, true)}` : 'The value'),
    make('pre', { tabindex: '0' }, beginning?.slice(0, shown) ?? table(data.subarray(0, shown))));
}

function table(data) {
  const lines = [];
  for (let start = 0; start < data.length; start += 16) {
    const row = [...data.subarray(start, start + 16)];
    const numbers = row.map((byte) => byte.toString(16).padStart(2, '0')).join(' ').padEnd(47);
    const letters = row.map((byte) => (byte > 31 && byte < 127 ? String.fromCharCode(byte) : '·')).join('');
    lines.push(`${start.toString(16).padStart(4, '0')}  ${numbers}  ${letters}`);
  }
  return lines.join('\n');
}

/** Bytes without the last character, which may have been cut. */
function trimmed(data) {
  let end = data.length;
  while (end > 0 && (data[end - 1] & 0xc0) === 0x80) end -= 1;
  return data.subarray(0, Math.max(0, end - 1));
}

// Writing

/** The form that saves, deletes and downloads. A value that is no text can be replaced with a file. */
function editor(current) {
  const isText = isEditable(current.text);
  const field = (id, label, input) => make('div', { class: 'field' }, make('label', { for: id }, label), input);
  const value = isText ? make('textarea', { id: 'value', spellcheck: 'false', rows: '14' })
    : make('input', { id: 'value', type: 'file' });
  if (isText) value.value = formatJSON(current.text);
  const life = make('input', {
    id: 'life', value: lifeText(current), autocomplete: 'off',
    placeholder: current.revision ? 'none' : 'the map’s default',
  });
  const type = make('input', { id: 'type', value: current.type ?? '', spellcheck: 'false', list: 'types' });
  const saving = make('button', { type: 'button', click: () => download(current) }, 'Download');
  return make(
    'form', { class: 'editor', submit: (event) => save(event, current, { value, life, type }) },
    field('value', isText ? 'Value' : 'Replace with a file', value),
    make('div', { class: 'row' },
      field('life', 'Time to live', life), field('type', 'Content type', type),
      make('datalist', { id: 'types' }, ...['text/plain; charset=utf-8', 'application/json'].map(
        (name) => make('option', { value: name })))),
    make('p', { class: 'problem', role: 'alert' }),
    make('div', { class: 'row actions' },
      make('button', { class: 'main' }, current.revision ? 'Save' : 'Create'),
      ...(current.revision ? [saving, deletion(current)] : [])));
}

const lifeText = ({ expiresAt }) => (expiresAt ? `${Math.max(1, Math.round((expiresAt - Date.now()) / 1000))}s` : '');

/** Saves the value as a file. Never opens it: the pages that users store would act for whoever is signed in here. */
async function download({ map, key }) {
  try {
    const response = await ask(keyPath(map, key), { seconds: 600 });
    const data = new Blob([await response.blob()], { type: 'application/octet-stream' });
    const link = make('a', { href: URL.createObjectURL(data), download: key.split('/').at(-1) || 'value' });
    link.click();
    setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
  } catch (error) {
    showProblem(error.message);
  }
}

/** Deleting takes a second press, on another button. */
function deletion(current) {
  const box = make('span', { class: 'deletion' });
  const first = make('button', { type: 'button', class: 'danger quiet', click: () => {
    box.replaceChildren(sure, keep);
    sure.focus();
  } }, 'Delete…');
  const sure = make('button', { type: 'button', class: 'danger', click: () => remove(current) }, 'Delete permanently');
  const keep = make('button', { type: 'button', click: () => {
    box.replaceChildren(first);
    first.focus();
  } }, 'Keep');
  box.append(first);
  return box;
}

/** What is sent with a write, so that it only happens to the revision that the user has seen. */
const condition = ({ revision }) => (revision ? { 'If-Match': revision } : { 'If-None-Match': '*' });

/** The text to store. Formatting for display doesn't change a value, and compact JSON stays compact. */
function textToSave(typed, stored) {
  if (typed === formatJSON(stored)) return stored;
  const staysCompact = isJSONDocument(stored) && compactJSON(stored) === stored && isJSONDocument(typed);
  return staysCompact ? compactJSON(typed) : typed;
}

/** Whether the value should be JSON: by its type, or because it was JSON and its type stays the same. */
function expectsJSON(current, type) {
  return /[/+]json\s*(;|$)/i.test(type) || (type === (current.type ?? '') && isJSONDocument(current.text));
}

/** Warns of a value that should be JSON, or that looks like JSON in a new key, and isn't valid. */
function jsonWarning(current, body, type) {
  const looksLikeJSON = !current.revision && /^\s*(\{\s*"|\[\s*["{])/.test(body);
  const error = (looksLikeJSON || expectsJSON(current, type)) && jsonError(body);
  return error && `the value isn’t valid JSON. ${error}`;
}

/** Warns that a key which is shown without a time to live would get its map's default, as with any PUT. */
async function expiryWarning({ map, revision }) {
  if (!revision) return '';
  const page = await askJSON(`v1/maps/${encodeURIComponent(map)}?limit=1&order=hash`).catch(() => null);
  const ttl = page?.settings?.ttl ?? '0ms';
  return ttl !== '0ms' && `the key would expire after ${ttl}, which is the default of its map.`;
}

async function save(event, current, fields, { warns = true } = {}) {
  event.preventDefault();
  const { value, life, type } = fields;
  const body = value.type === 'file' ? value.files[0] : textToSave(value.value, current.text);
  if (body === undefined) return showProblem('Choose a file first.');
  const warnings = !warns ? [] : [
    value.type !== 'file' && jsonWarning(current, body, type.value.trim()),
    !life.value.trim() && await expiryWarning(current),
  ].filter(Boolean);
  if (warnings.length > 0) {
    const click = (again) => save(again, current, fields, { warns: false });
    return showProblem(
      `Not saved: ${warnings.join(' Also, ')} `, make('button', { type: 'button', click }, 'Save anyway'));
  }
  // An untouched time to live goes on; one that was typed begins now.
  const isSame = life.value.trim() === life.defaultValue;
  const left = isSame && current.expiresAt ? `${Math.max(1, current.expiresAt - Date.now())}ms` : life.value.trim();
  const headers = condition(current);
  if (type.value.trim()) headers['Content-Type'] = type.value.trim();
  return change(current, 'PUT', left && `?ttl=${encodeURIComponent(left)}`, { headers, body: new Blob([body]) });
}

const remove = (current) => change(current, 'DELETE', '', { headers: condition(current) });

async function change(current, method, query, options) {
  showProblem('');
  entry.classList.add('loading');
  try {
    await ask(keyPath(current.map, current.key) + query, { method, seconds: 60, ...options });
    if (opened !== current || route().view !== 'keys') return;
    const key = method === 'DELETE' ? '' : current.key;
    history.replaceState(null, '', fragment('keys', { ...route().parameters, key }));
    if (method === 'DELETE') {
      showGone(current);
    } else {
      await openKey(current.map, current.key, { moves: false });
      showNotice('Saved.');
      addToList(current);
    }
  } catch (error) {
    if (error.status === 412) await showConflict(current);
    else showProblem(error.message);
  } finally {
    entry.classList.remove('loading');
  }
}

function showProblem(...content) {
  const place = entry.querySelector('.editor .problem');
  if (place) place.replaceChildren(...content);
}

function showNotice(text) {
  const place = byId('entry-notice');
  if (!place) return;
  place.hidden = false;
  place.replaceChildren(text);
}

function showGone(current) {
  opened = null;
  entry.replaceChildren(entryTitle(current), make('p', { class: 'empty', role: 'status' }, 'Deleted.'));
  if (watched || listing.map !== current.map) return;
  if (listing.keys.delete(current.key)) showList();
  countKeys(listing);
}

function addToList({ map, key }) {
  if (watched || listing.map !== map || !key.startsWith(listing.prefix) || listing.keys.has(key)) return;
  countKeys(listing);
  // A key beyond the sorted part appears with a later page.
  if (!listing.unsorted && listing.next !== null && compareKeys(key, listing.next) > 0) return;
  listing.keys.add(key);
  showList();
}

/** Somebody else was faster: shows what the key has now, and leaves the user's text where it is. */
async function showConflict(current) {
  let now;
  try {
    now = await readValue(current.map, current.key, 'linearizable');
  } catch (error) {
    if (error.status !== 404) return showProblem(error.message);
    current.revision = null;
    return showProblem('Nothing was changed: this key has since been deleted. Save again to recreate it.');
  }
  const place = entry.querySelector('.editor .problem');
  const reason = current.revision ? 'another client has changed this key' : 'this key already exists';
  current.revision = now.revision;
  place.replaceChildren(
    `Nothing was changed: ${reason}. Its current value:`,
    make('pre', { tabindex: '0' }, now.text === null ? `${bytes(now.size)} of data`
      : formatJSON(now.text).slice(0, shownBytes)),
    make('button', { type: 'button', click: () => openKey(current.map, current.key) }, 'Use this value'),
    ' Or save again to replace it with yours.');
}

/** The watcher has heard of a change of the key that is shown. */
function noticeChange(revision) {
  if (!opened.revision || opened.revision === `"${revision}"`) return;
  showNotice('This key has changed. ');
  const { map, key } = opened;
  const show = make('button', { type: 'button', click: () => openKey(map, key) }, 'Show the new value');
  byId('entry-notice')?.append(show);
}
