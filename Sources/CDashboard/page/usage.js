// The memory use and request rate of every node, from two readings of /v1/usage.
/* global byId, make, count, bytes, askJSON */

/** The last reading, by node id. */
let usage = new Map();

export async function updateUsage() {
  const { nodes } = await askJSON('v1/usage').catch(() => ({ nodes: [] }));
  const time = performance.now() / 1000;
  usage = new Map(nodes.map((node) => {
    const before = usage.get(node.id);
    const rate = (name) => (node[name] - before[name]) / (time - before.time);
    const rates = before && { reads: rate('reads'), writes: rate('writes'), logs: rate('log_requests') };
    return [node.id, { ...node, time, rates }];
  }));
  showUsage();
}

/** Forgets the last reading, so that old figures aren't taken for current ones. */
export function forgetUsage() {
  usage = new Map();
  showUsage();
}

/** Fills the cells of the table of nodes. */
export function showUsage() {
  for (const row of byId('nodes').tBodies[0].rows) {
    const node = usage.get(row.dataset.id);
    row.querySelector('.memory').replaceChildren(...memoryCell(node, Number(row.dataset.memory)));
    const traffic = row.querySelector('.traffic');
    const rates = node && node.rates;
    traffic.textContent = rates ? count(rates.reads + rates.writes + rates.logs) : '–';
    traffic.title = rates ? Object.entries(rates).map(([name, rate]) => `${name}: ${count(rate)}`).join(', ') : '';
  }
}

function memoryCell(node, limit) {
  if (!node) return [limit ? `? of ${bytes(limit, true)}` : '–'];
  const share = node.memory_used / node.memory_limit;
  const bar = make('i', { class: share >= 0.9 ? 'full' : '' });
  bar.style.width = `${Math.min(100, 100 * share)}%`;
  return [
    `${bytes(node.memory_used, true)} of ${bytes(node.memory_limit, true)}`,
    make('span', { class: 'meter', 'aria-hidden': 'true' }, bar)];
}
