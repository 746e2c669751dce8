// What clients ask of this node: rates and latencies, from two readings of /metrics.

/** The samples of Prometheus' text format: a map from `name{labels}`, as in the text, to numbers. */
function parseMetrics(text) {
  const samples = new Map();
  for (const line of text.split('\n')) {
    const end = line.lastIndexOf(' ');
    if (end > 0 && !line.startsWith('#')) samples.set(line.slice(0, end), Number(line.slice(end + 1)));
  }
  return samples;
}

/** Which routes of `kvd_requests_total` are whose; what this page itself and monitoring ask isn't traffic. */
const routes = { reads: ['get', 'list'], writes: ['put', 'delete', 'patch', 'batch'], logs: ['log'] };

const rates = new Plot(byId('rate'), {
  title: 'Requests per second',
  lines: [
    { name: 'reads', label: 'Reads' },
    { name: 'writes', label: 'Writes' },
    { name: 'logs', label: 'Logs' },
  ],
  scale: linearScale,
  format: count,
});

const errors = new Plot(byId('errors'), {
  title: 'Error rate',
  lines: [
    { name: 'failed', label: 'Failed (5xx)' },
    { name: 'rejected', label: '4xx, including 404' },
  ],
  scale: linearScale,
  format: (percent) => `${count(percent)} %`,
});

const percentiles = [0.5, 0.9, 0.99];

const latencies = new Plot(byId('latency'), {
  title: 'Latency',
  lines: [
    { name: 'p50', label: 'Median' },
    { name: 'p90', label: '90 %' },
    { name: 'p99', label: '99 %' },
  ],
  scale: logarithmicScale,
  format: latency,
});

/** How much a sample grew. Counters begin anew with the node. */
function growth(before, now, name) {
  const [old, current] = [before.get(name) ?? 0, now.get(name) ?? 0];
  return current >= old ? current - old : current;
}

/** The buckets of all requests between two readings: [upper bound in seconds, requests up to it]. */
function buckets(before, now) {
  const sums = new Map();
  for (const name of now.keys()) {
    const match = /^kvd_request_duration_seconds_bucket\{route="(\w+)",le="([^"]+)"\}$/.exec(name);
    if (!match || !Object.values(routes).flat().includes(match[1])) continue;
    const bound = match[2] === '+Inf' ? Infinity : Number(match[2]);
    sums.set(bound, (sums.get(bound) ?? 0) + growth(before, now, name));
  }
  return [...sums].sort(([one], [other]) => one - other);
}

/** The time in which a share of the requests was answered, evenly spread within its bucket; null without requests. */
function percentile(buckets, share) {
  const total = buckets.at(-1)?.[1] ?? 0;
  if (total === 0) return null;
  let [low, below] = [0, 0];
  for (const [bound, upTo] of buckets) {
    if (upTo >= total * share && upTo > below) {
      return bound === Infinity ? low : low + (bound - low) * (total * share - below) / (upTo - below);
    }
    [low, below] = [bound, upTo];
  }
  return low;
}

/** The percentages of requests between two readings that got 5xx and 4xx. */
function errorRates(before, now) {
  const sums = { all: 0, '4xx': 0, '5xx': 0 };
  for (const name of now.keys()) {
    const [, route, code] = /^kvd_requests_total\{route="(\w+)",code="(\w+)"\}$/.exec(name) ?? [];
    if (!route || ['probe', 'metrics', 'status'].includes(route)) continue;
    sums.all += growth(before, now, name);
    if (code in sums) sums[code] += growth(before, now, name);
  }
  return ['5xx', '4xx'].map((code) => 100 * sums[code] / Math.max(1, sums.all));
}

let reading = null;

/** Takes a new reading of /metrics into the plots and numbers. */
function showTraffic(metrics) {
  const now = { time: performance.now() / 1000, metrics };
  const before = reading;
  reading = now;
  if (!before) return showNumbers(metrics);
  const seconds = now.time - before.time;
  const answered = (route) => growth(before.metrics, metrics, `kvd_request_duration_seconds_count{route="${route}"}`);
  const rate = (names) => names.reduce((sum, name) => sum + answered(name), 0) / seconds;
  rates.add(now.time, Object.values(routes).map(rate));
  errors.add(now.time, errorRates(before.metrics, metrics));
  const measured = buckets(before.metrics, metrics);
  latencies.add(now.time, percentiles.map((share) => percentile(measured, share)));
  showNumbers(metrics);
}

/** Leaves a gap in the plots: the node doesn't answer. */
function showNoTraffic() {
  reading = null;
  const time = performance.now() / 1000;
  if (rates.points.length === 0) return;
  rates.add(time, null);
  errors.add(time, null);
  latencies.add(time, null);
}

/** Memory in use and what is allowed. What compaction gives back when it is needed doesn't count. */
function memoryOf(metrics) {
  const used = metrics.get('kvd_memory_used_bytes') - metrics.get('kvd_log_dead_bytes');
  return `${bytes(Math.max(0, used), true)} of ${bytes(metrics.get('kvd_memory_limit_bytes'), true)}`;
}

function showNumbers(metrics) {
  showFacts(byId('numbers'), [
    ['Keys', count(metrics.get('kvd_keys') ?? 0)],
    ['Memory', memoryOf(metrics)],
    ['Connections', count(metrics.get('kvd_connections') ?? 0)],
    ['Waiting for other nodes', count(metrics.get('kvd_answers_waiting') ?? 0)],
    ['Uptime', duration(metrics.get('kvd_uptime_seconds') ?? 0)],
  ]);
}

/** Names and numbers side by side; a fact may have a class. */
function showFacts(list, facts) {
  list.replaceChildren(...facts.map(([name, text, kind]) => make(
    'div', { class: kind ?? '' }, make('dt', {}, name), make('dd', {}, text))));
}
