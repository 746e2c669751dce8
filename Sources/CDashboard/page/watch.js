// Watching the changes of a map, as they happen.

const changesShown = 200;
const changeWords = { put: 'written', delete: 'deleted', expire: 'expired', evict: 'evicted' };
/** What came since the list was last brought up to date. */
const changes = [];
let source = null;

byId('watch').addEventListener('click', () => submitFind({ watch: watched ? '' : 'true' }));

// A browser opens six connections to a node for all its tabs together, and each stream occupies one. So only the most
// recently used visible tabs keep their streams. The others resume from their last event when they are used again.
const mostStreams = 3;
const tabs = new BroadcastChannel('streams');
const tabID = Math.random();
/** The tabs whose streams are newer than this one's. */
const newerStreams = new Set();
/** What is watched, and the id to resume from. */
let watched = null;

tabs.addEventListener('message', ({ data: { tab, isOpen } }) => {
  if (isOpen) newerStreams.add(tab);
  else newerStreams.delete(tab);
  if (newerStreams.size >= mostStreams) suspendWatching();
});
document.addEventListener('visibilitychange', () => (document.hidden ? suspendWatching() : resumeWatching()));
for (const name of ['focus', 'pointerdown']) addEventListener(name, resumeWatching);

function startWatching(map, prefix) {
  byId('watch').setAttribute('aria-pressed', 'true');
  changes.length = 0;
  watched = { map, prefix, from: 'now' };
  resumeWatching();
}

function resumeWatching() {
  if (!watched || source || document.hidden) return;
  const { map } = watched;
  const query = Object.entries(watched).map(([name, value]) => `${name}=${encodeURIComponent(value)}`);
  const path = `v1/watch?${query.join('&')}`;
  source = new EventSource(path);
  newerStreams.clear();
  tabs.postMessage({ tab: tabID, isOpen: true });
  const status = (text) => say(byId('list-status'), text);
  status('Connecting…');
  source.addEventListener('open', () => status('Waiting for changes…'));
  source.addEventListener('error', () => explain(source, path, status));
  source.addEventListener('mark', (event) => { watched.from = event.lastEventId; });
  for (const kind of Object.keys(changeWords)) {
    source.addEventListener(kind, (event) => note({ map, kind, time: new Date(), ...parseExactly(event.data) }));
  }
  source.addEventListener('reset', () => status('Some changes may be missing.'));
}

function suspendWatching() {
  if (source) say(byId('list-status'), 'Paused while other windows watch. Click to resume.');
  closeStream();
}

function closeStream() {
  if (!source) return;
  source.close();
  source = null;
  tabs.postMessage({ tab: tabID, isOpen: false });
}

function stopWatching() {
  closeStream();
  watched = null;
  byId('watch').setAttribute('aria-pressed', 'false');
}

/** A browser tells nothing of why a stream failed: asks once more, for the sentence. */
async function explain(failed, path, status) {
  if (failed.readyState !== EventSource.CLOSED) {
    status('Reconnecting…');
    return;
  }
  const stop = new AbortController();
  try {
    await ask(path, { signal: stop.signal });
    status('The node ended the stream.');
  } catch (error) {
    status(error.message);
  } finally {
    stop.abort();
  }
  if (failed === source) stopWatching();
}

/** Notes a change. They are shown a few times a second, however many there are. */
function note(change) {
  if (changes.length === 0) setTimeout(showChanges, 250);
  changes.push(change);
  if (changes.length > changesShown) changes.shift();
}

/** Shows what is new, unless the user is about to choose a key: then nothing may move. */
function showChanges() {
  if (!watched) return;
  if (find.list.matches(':hover, :focus-within')) {
    say(byId('list-status'), 'Paused while you choose');
    setTimeout(showChanges, 250);
    return;
  }
  if (source) say(byId('list-status'), 'Newest first');
  const latest = changes.findLast((change) => change.map === opened?.map && change.key === opened.key);
  if (latest) noticeChange(latest.revision);
  find.list.prepend(...changes.splice(0).reverse().map(changeItem));
  while (find.list.children.length > changesShown) find.list.lastChild.remove();
}

function changeItem({ map, kind, time, key, value, base64 }) {
  const text = base64 ? `${bytes(value.length * 0.75)} of data` : textOf(value);
  return make(
    'li', { class: 'change' },
    make('span', { class: `change-kind ${kind}` }, changeWords[kind]),
    make('time', {}, time.toLocaleTimeString('en-GB')),
    keyButton(map, key),
    kind === 'put' ? make('span', { class: 'change-value' }, text.slice(0, 200)) : null);
}

/** A value in an event is a text, or for a JSON value that itself. */
const textOf = (value) => (typeof value === 'string' ? value : JSON.stringify(value) ?? '');
