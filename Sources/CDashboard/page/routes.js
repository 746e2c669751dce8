// The URL's fragment names the view, as in #keys?map=users&key=ada. A fragment also works below a proxy's path.
/* global byId, showKeys, leaveKeys, showLog, stopFollowing, updateCatalog, updateTop */

/** The current view and its parameters. */
export function route() {
  const [name, ...query] = location.hash.slice(1).split('?');
  const view = ['top', 'keys', 'logs'].includes(name) ? name : 'cluster';
  return { view, parameters: Object.fromEntries(new URLSearchParams(query.join('?'))) };
}

/** The fragment of a view. Empty parameters are omitted. */
export function fragment(view, parameters = {}) {
  const query = new URLSearchParams(Object.entries(parameters).filter(([, value]) => value)).toString();
  return query ? `#${view}?${query}` : `#${view}`;
}

/** Adds a view to the history without loading it. */
export function pushRoute(view, parameters) {
  const target = fragment(view, parameters);
  if (target !== location.hash) history.pushState(null, '', target);
}

/** Shows the view that the URL names. With `reload`, it is loaded again even if it is already shown. */
export function showRoute({ reload = false } = {}) {
  const { view, parameters } = route();
  for (const name of ['cluster', 'top', 'keys', 'logs']) {
    byId(`${name}-view`).hidden = name !== view;
    byId(`${name}-link`).setAttribute('aria-current', name === view ? 'page' : 'false');
  }
  if (view === 'keys') showKeys(parameters, reload);
  else leaveKeys();
  if (view === 'logs') showLog(parameters.log || '');
  else stopFollowing();
  updateCatalog();
  updateTop();
}

addEventListener('hashchange', () => showRoute());
