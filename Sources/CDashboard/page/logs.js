// Following a log. Polls are used instead of a stream: they include each message's time, can skip ahead when a log
// grows faster than anybody can read, and don't occupy one of the browser's six connections to the node.
/* global byId, make, say, count, bytes, ask, pause, pushRoute, showRoute, route, parseExactly, formatJSON, textOf */

const messagesPerPoll = 100;
const messagesShown = 200;
const messageCharacters = 2000;

/** The log that is shown. `from` is where reading continues, and `stop` aborts it; null while it is paused. */
let followed = { name: '', from: null, stop: null };

byId('open-log').addEventListener('submit', (event) => {
  event.preventDefault();
  pushRoute('logs', { log: byId('log').value.trim() });
  showRoute();
});

byId('pause').addEventListener('click', () => {
  if (!followed.stop) return follow(followed);
  stopFollowing();
  say(byId('log-status'), 'Paused');
});

/** Shows the newest messages of a log, and follows it. */
export function showLog(name) {
  stopFollowing();
  followed = { name, from: null, stop: null };
  byId('log').value = name;
  byId('messages').replaceChildren();
  byId('pause').hidden = !name;
  say(byId('log-status'), name ? 'Loading…' : 'Choose a log to follow it.');
  if (name) follow(followed);
}

export function stopFollowing() {
  if (followed.stop) followed.stop.abort();
  followed.stop = null;
  say(byId('pause'), 'Resume');
}

async function follow(log) {
  const { signal } = log.stop = new AbortController();
  say(byId('pause'), 'Pause');
  let isConnected = false;
  while (!signal.aborted && route().view === 'logs') {
    try {
      const page = await readMessages(log, signal);
      if (signal.aborted) return;
      isConnected = log.from !== null;
      addMessages(log, page);
      say(byId('log-status'), byId('messages').firstChild ? 'Live, newest first' : 'Waiting for messages…');
    } catch (error) {
      if (signal.aborted) return;
      say(byId('log-status'), error.message);
      if (error.status < 500) return stopFollowing();
      isConnected = false;
      await pause(2000);
    }
    if (isConnected) await pause(500);
  }
}

async function readMessages({ name, from }, signal) {
  // A request is also given up if the node hangs.
  const request = new AbortController();
  const abort = () => request.abort();
  const timer = setTimeout(abort, 10000);
  signal.addEventListener('abort', abort);
  try {
    const query = `from=${from === null ? 'now' : from}&limit=${messagesPerPoll}&ids=cursor`;
    const response = await ask(`v1/logs/${encodeURIComponent(name)}?${query}`, { signal: request.signal });
    return parseExactly(await response.text());
  } finally {
    clearTimeout(timer);
    signal.removeEventListener('abort', abort);
  }
}

/** Shows a page, and decides where to continue. */
function addMessages(log, page) {
  const list = byId('messages');
  const newest = Math.max(1, page.last - messagesPerPoll + 1);
  if (log.from === null) {
    log.from = newest;
    return;
  }
  if (page.reset) {
    list.prepend(make('li', { class: 'gap' }, 'The log has restarted.'));
    log.shown = 0;
  }
  for (const message of page.messages) {
    const skipped = log.shown ? message.position - log.shown - 1 : 0;
    if (skipped > 0) list.prepend(make('li', { class: 'gap' }, `${count(skipped)} skipped`));
    list.prepend(messageItem(message));
    log.shown = message.position;
  }
  while (list.children.length > messagesShown) list.lastChild.remove();
  log.from = newest > page.next ? newest : page.cursor;
}

/** One line, which opens to show the formatted message. */
function messageItem({ position, time, value, base64 }) {
  const text = base64 ? `${bytes(atob(value).length)} of binary data` : textOf(value);
  const clipped = (whole) => (whole.length > messageCharacters ? `${whole.slice(0, messageCharacters)}…` : whole);
  const date = new Date(time);
  return make('li', {}, make(
    'details', {},
    make('summary', {},
      make('span', { class: 'position' }, String(position)),
      make('time', { title: date.toISOString() }, date.toLocaleTimeString('en-GB')),
      make('span', { class: 'message' }, text.slice(0, 200))),
    make('pre', { tabindex: '0' }, clipped(text.length > 32 * messageCharacters ? text : formatJSON(text)))));
}
