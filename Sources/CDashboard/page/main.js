// The loop that keeps the page up to date.

const interval = 2000;
/** What was heard last, and shows when the cluster must be asked again: at a change, or after 10 s. */
const known = { cluster: null, ring: null, sign: '', at: 0, shown: '', isSilent: false, problem: '' };

/** The numbers of /metrics that change with the cluster. */
function signOf(metrics) {
  const names = [...metrics.keys()].filter((name) => /^kvd_cluster_(?!datagrams|ignored)/.test(name));
  return names.map((name) => metrics.get(name)).join();
}

async function update() {
  const metrics = parseMetrics(await askText('metrics'));
  showTraffic(metrics);
  const sign = signOf(metrics);
  if (sign !== known.sign || performance.now() > known.at + 10_000 || known.isSilent) {
    await updateCluster();
    known.sign = sign;
    known.at = performance.now();
  }
  updateCatalog();
  updateTop();
  await updateUsage();
}

/** Asks for the cluster, and for the ring if that is another one. */
async function updateCluster() {
  const cluster = await askJSON('v1/cluster');
  if (cluster.epoch !== known.cluster?.epoch || !known.ring) {
    // A node that is still looking for its cluster has no ring yet.
    known.ring = await askJSON('v1/ring').catch((error) => (error.status === 503 ? null : Promise.reject(error)));
  }
  known.cluster = cluster;
  const { node, members, partitions, epoch, quorum, warnings } = cluster;
  const shown = JSON.stringify([node, members, partitions, epoch, quorum, warnings]);
  if (shown !== known.shown) {
    showCluster(cluster);
    showRing(known.ring, cluster);
    known.shown = shown;
  }
  showHealth(cluster, false);
}

/** Says that what is shown is old, and where to go; hides that again without an error. */
function showProblemOfNode(error) {
  const box = byId('silence');
  const isSame = !box.hidden && known.problem === error?.message;
  box.hidden = !error || !signIn.hidden;
  if (box.hidden || isSame) return;
  known.problem = error.message;
  if (error instanceof Refusal) return box.replaceChildren(error.message);
  if (known.cluster) showHealth(known.cluster, true);
  const own = known.cluster?.node;
  const others = (known.cluster?.members ?? []).filter((member) => member.id !== own.id && member.http && isUp(member));
  const links = others.flatMap((member, index) => [
    index === 0 ? ' Other nodes: ' : ', ', make('a', { href: dashboardOf(member) + location.hash }, member.name)]);
  box.replaceChildren(
    make('strong', {}, `${own?.name ?? 'This node'} isn’t responding.`),
    ' This view is out of date. It resumes when the node is back.', ...links);
}

/** Asks again and again, but not while nobody looks at the page. */
async function run() {
  for (;;) {
    const started = performance.now();
    try {
      await update();
      known.isSilent = false;
      showProblemOfNode(null);
    } catch (error) {
      if (!(error instanceof Silence || error instanceof Refusal)) console.error(error);
      known.isSilent = true;
      showProblemOfNode(error);
      showNoTraffic();
      forgetUsage();
    }
    await pause(Math.max(200, interval - (performance.now() - started)));
  }
}

/** Ends after so many milliseconds, when the page can be seen and nobody has to sign in first. */
async function pause(milliseconds) {
  await new Promise((resolve) => { setTimeout(resolve, milliseconds); });
  while (document.hidden || !signIn.hidden) {
    showNoTraffic();
    await new Promise((resolve) => {
      document.addEventListener('visibilitychange', resolve, { once: true });
      addEventListener('signed-in', resolve, { once: true });
    });
  }
}

run();
showRoute();
addEventListener('signed-in', () => showRoute({ reload: true }));
