// What all parts of the page use. The files of this folder are joined to one script, in the order of dashboard.c.
//
// Names, keys, values and warnings are text of users. They reach the page as text nodes only: nothing here sets markup.

const byId = (id) => document.getElementById(id);

/** Makes an HTML element. Strings among the children become text. */
function make(name, attributes = {}, ...children) {
  return fill(document.createElement(name), attributes, children);
}

/** The same for SVG. */
function draw(name, attributes = {}, ...children) {
  return fill(document.createElementNS('http://www.w3.org/2000/svg', name), attributes, children);
}

function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === 'function') element.addEventListener(name, value);
    else if (value === true) element.setAttribute(name, '');
    else if (value !== false && value !== null && value !== undefined) element.setAttribute(name, value);
  }
  element.append(...children.filter((child) => child !== null && child !== undefined));
  return element;
}

/** Sets an element's text only if it is another: screen readers read out what is set in a live region. */
function say(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

// Numbers

const counts = new Intl.NumberFormat('en', { maximumFractionDigits: 0 });

/** 1234567 as "1,234,567"; small rates with a decimal. */
function count(number) {
  if (number > 0 && number < 10 && !Number.isInteger(number)) return number.toFixed(1);
  return counts.format(number);
}

/** Bytes with three digits at most: "512 B", "12.3 MB", or with `binary` "11.7 MiB". */
function bytes(number, binary = false) {
  const base = binary ? 1024 : 1000;
  const units = binary ? ['B', 'KiB', 'MiB', 'GiB', 'TiB'] : ['B', 'kB', 'MB', 'GB', 'TB'];
  let unit = 0;
  while (number >= 999.5 && unit < units.length - 1) {
    number /= base;
    unit += 1;
  }
  const digits = unit === 0 || number >= 100 || Number.isInteger(number) ? 0 : number >= 10 ? 1 : 2;
  return `${number.toFixed(digits)} ${units[unit]}`;
}

/** Seconds of a latency: "85 µs", "1.2 ms", "3 s". */
function latency(seconds) {
  const [number, unit] = seconds < 1e-3 ? [seconds * 1e6, 'µs'] : seconds < 1 ? [seconds * 1e3, 'ms'] : [seconds, 's'];
  return `${number >= 9.95 ? number.toFixed(0) : Number(number.toFixed(1))} ${unit}`;
}

/** Seconds of a long time: "2 d 3 h", "4 min". */
function duration(seconds) {
  const parts = [[86400, 'd'], [3600, 'h'], [60, 'min'], [1, 's']];
  const first = parts.findIndex(([size]) => seconds >= size);
  if (first < 0) return '0 s';
  let rest = Math.floor(seconds);
  const words = [];
  for (const [size, unit] of parts.slice(first, first + 2)) {
    if (rest >= size) words.push(`${Math.floor(rest / size)} ${unit}`);
    rest %= size;
  }
  return words.join(' ');
}

// Requests

/** A refusal of the server, with the sentence that says why. */
class Refusal extends Error {
  constructor(status, detail) {
    super(detail);
    this.status = status;
  }
}

/** The node didn't answer. */
class Silence extends Error {}

/**
 * Asks the node that served this page. Paths are relative, so that the page also works below a proxy's path.
 * Throws a Refusal for any status from 400 that `accepted` doesn't list, and a Silence if there is no answer.
 */
async function ask(path, { accepted = [], seconds = 10, ...options } = {}) {
  let response;
  try {
    response = await fetch(path, { cache: 'no-store', signal: AbortSignal.timeout(seconds * 1000), ...options });
  } catch (error) {
    throw new Silence(error.name === 'TimeoutError' ? 'The request timed out.' : 'The node isn’t responding.');
  }
  if (response.ok || response.status === 304 || accepted.includes(response.status)) return response;
  throw await refusal(response);
}

async function refusal(response) {
  const text = await response.text().catch(() => '');
  let detail = '';
  try {
    detail = JSON.parse(text).detail;
  } catch {
    detail = text.slice(0, 300);
  }
  if (response.status === 401) askForToken();
  if (response.status === 403) detail = `Access denied. ${detail || ''}`.trim();
  return new Refusal(response.status, detail || `The node responded with status ${response.status}.`);
}

/** The same for a text. The node may also end while it sends one. */
async function askText(path) {
  const response = await ask(path);
  return response.text().catch(() => { throw new Silence('The node stopped responding.'); });
}

const askJSON = async (path) => JSON.parse(await askText(path));

/** The path of a key. Browsers remove the segments "." and ".." from paths, however they are written. */
function keyPath(map, key) {
  return `v1/maps/${encodeURIComponent(map)}/${encodeURIComponent(key)}`;
}

// Signing in

const signIn = byId('sign-in');

// The cookie is hidden from scripts; whether there is one is remembered here.
byId('sign-out').hidden = !localStorage.getItem('signed-in');

function askForToken() {
  if (!signIn.hidden) return;
  signIn.hidden = false;
  localStorage.removeItem('signed-in');
  byId('sign-out').hidden = true;
  document.body.classList.add('locked');
  byId('token').focus();
}

signIn.addEventListener('submit', async (event) => {
  event.preventDefault();
  const problem = byId('sign-in-problem');
  const token = byId('token').value.trim();
  problem.textContent = '';
  try {
    // Bytes beyond Latin-1 can't be in a header field; no token has them.
    if (!/^[\x21-\x7e]+$/.test(token)) throw new Refusal(401, '');
    await ask('v1/session', { method: 'POST', headers: { Authorization: `Bearer ${token}` } });
  } catch (error) {
    problem.textContent = error.status === 401 ? 'This token is invalid.' : error.message;
    return;
  }
  byId('token').value = '';
  signIn.hidden = true;
  document.body.classList.remove('locked');
  localStorage.setItem('signed-in', 'yes');
  byId('sign-out').hidden = false;
  dispatchEvent(new Event('signed-in'));
});

byId('sign-out').addEventListener('click', async () => {
  await ask('v1/session', { method: 'DELETE' }).catch(() => {});
  localStorage.removeItem('signed-in');
  location.reload();
});
