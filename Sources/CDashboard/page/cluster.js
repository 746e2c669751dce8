// The nodes, the ring of partitions, and what is wrong with them.

/** Each node keeps its colour for as long as the page is open. */
const colours = new Map();
function colour(node) {
  if (!colours.has(node)) colours.set(node, colours.size % 8);
  return `node-${colours.get(node)}`;
}

/** Only to be called when something is new: what a user has selected or focused in the table is lost. */
function showCluster(cluster) {
  const order = (one, other) => one.name.localeCompare(other.name, 'en', { numeric: true });
  const nodes = cluster.members.length ? cluster.members.toSorted(order) : [loneMember(cluster)];
  for (const { name } of nodes) colour(name);
  say(byId('cluster-name'), cluster.cluster.name);
  say(byId('own-name'), cluster.node.name);
  document.title = `${cluster.node.name} – kvd ${cluster.cluster.name}`;
  const hasZones = nodes.some((member) => member.zone);
  byId('zone-column').hidden = !hasZones;
  byId('nodes').tBodies[0].replaceChildren(...nodes.map((member) => nodeRow(member, cluster, hasZones)));
  showUsage();
  const warnings = [...byId('warnings').children].map((item) => item.textContent);
  if (warnings.join('\n') === cluster.warnings.join('\n')) return;
  byId('warnings').replaceChildren(...cluster.warnings.map((text) => make('li', { class: 'notice' }, text)));
}

/** The node itself as long as it has no cluster. */
function loneMember({ node, leader, version, partitions }) {
  return {
    ...node, version, status: 'Healthy', role: leader === node.name ? 'goose' : 'duck',
    partitions: partitions.active, replicas: partitions.active,
  };
}

/** Whether a member can be counted on. */
const isUp = (member) => member.state !== 'down' && member.status !== 'Unhealthy';

/** The dashboard of another node. It is assumed to use the same scheme as this one. */
const dashboardOf = (member) => `${location.protocol}//${member.http}/`;

function nodeRow(member, cluster, hasZones) {
  const isOwn = member.id === cluster.node.id;
  const name = isOwn || !member.http ? make('strong', {}, member.name)
    : make('a', { href: dashboardOf(member) }, member.name);
  const state = member.status === 'Healthy' || member.state === 'down'
    ? member.state : `${member.state}, ${member.status.toLowerCase()}`;
  const cell = (label, className, ...content) => make(
    'td', { role: 'cell', 'data-label': label, class: className }, ...content);
  const kind = !isUp(member) ? 'bad' : state === 'active' ? 'good' : 'busy';
  return make(
    'tr', { role: 'row', class: isUp(member) ? '' : 'gone', 'data-id': member.id, 'data-memory': member.memory },
    make('th', { role: 'rowheader', scope: 'row' }, make('i', { class: `swatch ${colour(member.name)}` }), name,
      isOwn ? make('small', {}, ' this node') : null),
    hasZones ? cell('Zone', 'zone', member.zone || '–') : null,
    cell('Role', 'role', member.role),
    cell('State', 'state', make('span', { class: `state-${kind}` }, state)),
    cell('Partitions', 'number', count(member.partitions)),
    cell('Copies', 'number', count(member.replicas)),
    cell('Memory', 'number memory'),
    cell('Requests/s', 'number traffic'),
    cell('Version', 'version', member.version ?? '–'));
}

// The ring

/** How many nodes are to hold each partition. Nobody expects copies of a single node. */
const copiesIn = (cluster) => (cluster.members.length > 1 ? cluster.partitions.copies : 1);

/**
 * What each partition has: its owner first, then the nodes with copies; those that are down, or have no copy yet, are
 * missing.
 */
function partitionsOf(ring, cluster) {
  const up = new Set(cluster.members.filter(isUp).map((member) => member.name));
  return ring.partitions.map((partition) => {
    const synced = new Set(partition.synced ?? partition.replicas);
    const others = partition.replicas.filter((name) => name !== partition.owner).sort();
    const nodes = [partition.owner, ...others].slice(0, copiesIn(cluster));
    const copies = nodes.map((name) => ({ name, isThere: up.has(name) && synced.has(name) }));
    const missing = copiesIn(cluster) - copies.filter((copy) => copy.isThere).length;
    // Without a majority no partition accepts writes, and nobody can record that in the topology.
    return { copies, missing, state: cluster.quorum ? partition.state : 'stalled' };
  });
}

const ringWidths = [[132, 104], [100, 84], [80, 64], [60, 50], [46, 38]];

/** Draws partitions that have the same nodes as one arc; an empty ring for a node that looks for its cluster. */
function showRing(ring, cluster) {
  if (!ring) {
    byId('arcs').replaceChildren(draw('path', { class: 'arc missing', d: arcPath(0, 1, ...ringWidths[0]) }));
    byId('partitions').replaceChildren();
    return nameRing('–', 'no cluster yet');
  }
  if (!ring.partitions) ring = loneRing(ring, cluster);
  const partitions = partitionsOf(ring, cluster);
  const name = (partition) => [
    partition.state === 'stalled' ? 1 : 0,
    ...partition.copies.map((copy) => `${copy.name ?? ''}\n${copy.isThere ? 0 : 1}`)].join('\n\n');
  const groups = new Map();
  for (const partition of partitions) {
    const key = name(partition);
    if (!groups.has(key)) groups.set(key, { ...partition, count: 0 });
    groups.get(key).count += 1;
  }
  const arcs = [];
  let start = 0;
  for (const key of [...groups.keys()].sort()) {
    const group = groups.get(key);
    const end = start + group.count / partitions.length;
    arcs.push(...groupArcs(group, start, end, copiesIn(cluster)));
    start = end;
  }
  byId('arcs').replaceChildren(...arcs);
  showHealthOfData(partitions, cluster);
}

/** The ring of a node that has no cluster. */
function loneRing(ring, cluster) {
  const partition = { owner: ring.owner, replicas: ring.replicas, state: 'active' };
  return { partitions: Array(cluster.partitions.total).fill(partition) };
}

function groupArcs(group, start, end, copies) {
  const text = group.copies.map((copy) => (copy.isThere ? copy.name : `${copy.name ?? 'nobody'} (missing)`));
  return ringWidths.slice(0, copies).map(([outer, inner], place) => {
    const copy = group.copies[place];
    const isStopped = place === 0 && group.state === 'stalled';
    const kind = isStopped ? 'stopped' : copy?.isThere ? colour(copy.name) : 'missing';
    return draw('path', { class: `arc ${kind}`, d: arcPath(start, end, outer, inner) },
      draw('title', {}, `${count(group.count)} partitions, ${group.state}: ${text.join(', ')}`));
  });
}

/** A part of a ring between two shares of the circle. */
function arcPath(start, end, outer, inner) {
  if (end - start > 0.9999) return `${circle(outer)}${circle(inner)}`;
  const at = (share, radius) => {
    const angle = 2 * Math.PI * share;
    return `${(radius * Math.sin(angle)).toFixed(2)} ${(-radius * Math.cos(angle)).toFixed(2)}`;
  };
  const large = end - start > 0.5 ? 1 : 0;
  return `M${at(start, outer)}A${outer} ${outer} 0 ${large} 1 ${at(end, outer)}L${at(end, inner)}`
    + `A${inner} ${inner} 0 ${large} 0 ${at(start, inner)}Z`;
}

function circle(radius) {
  const half = `A${radius} ${radius} 0 1 1 0`;
  return `M0 ${-radius}${half} ${radius}${half} ${-radius}Z`;
}

function showHealthOfData(partitions, cluster) {
  const { total, lost } = cluster.partitions;
  const stalled = partitions.filter((partition) => partition.state === 'stalled').length;
  const short = partitions.filter((partition) => partition.missing > 0).length;
  const moving = partitions.filter((partition) => partition.state === 'fenced').length;
  const [number, words] = stalled ? [stalled, 'stalled'] : short ? [short, 'under-replicated'] : [total, 'partitions'];
  nameRing(count(number), words);
  showFacts(byId('partitions'), [
    ['Partitions', count(total)],
    ['Copies of each', count(copiesIn(cluster))],
    ['Under-replicated', count(short), short ? 'warn' : ''],
    ['Changing owner', count(moving)],
    ['Stalled', count(stalled), stalled ? 'bad' : ''],
    ['Lost', count(lost), lost ? 'bad' : ''],
  ]);
}

function nameRing(number, words) {
  say(byId('ring-number'), number);
  say(byId('ring-words'), words);
  byId('ring').setAttribute('aria-label', `The ring of partitions: ${number} ${words}`);
}

// Health in a word

function showHealth(cluster, isSilent) {
  const { node, quorum, members, partitions, rivals } = cluster;
  const isDegraded = !members.every(isUp) || partitions.stalled > 0 || rivals.length > 0;
  const [kind, text] = isSilent ? ['bad', 'No connection']
    : ['seeking', 'joining'].includes(node.state) ? ['warn', 'Joining']
      : !quorum ? ['bad', 'Read-only'] : isDegraded ? ['warn', 'Degraded'] : ['good', 'Healthy'];
  byId('health').className = `health ${kind}`;
  say(byId('health'), text);
}
