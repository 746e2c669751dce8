// The cancellation of loops, replicas and workers.

const subscriptions = new WeakMap<AbortSignal, { actions: Set<() => void>; listener: () => void }>();

/** Returns a function that unsubscribes. All actions share a listener, since Node.js warns about more than ten. */
export function onAbort(signal: AbortSignal | undefined, action: () => void): () => void {
  if (signal?.aborted) action();
  if (!signal || signal.aborted) return () => undefined;
  if (!subscriptions.has(signal)) {
    const actions = new Set<() => void>();
    subscriptions.set(signal, { actions, listener: () => actions.forEach((each) => each()) });
  }
  const { actions, listener } = subscriptions.get(signal)!;
  if (actions.size === 0) signal.addEventListener("abort", listener);
  actions.add(action);
  return () => {
    if (actions.delete(action) && actions.size === 0) signal.removeEventListener("abort", listener);
  };
}

const ENDED = Symbol("ended");

/**
 * Makes `return` and `throw` end a generator at once. Otherwise they wait for a pending `next`, which on a quiet log or
 * map never settles.
 */
export function interruptible<T>(
  signal: AbortSignal | undefined,
  create: (signal: AbortSignal) => AsyncGenerator<T, void>,
): AsyncGenerator<T, void> {
  const controller = new AbortController();
  const generator = create(controller.signal);
  const { next, return: finish, throw: fail } = generator;
  let unsubscribe: (() => void) | undefined;
  const stop = (): void => {
    unsubscribe?.();
    controller.abort(ENDED);
  };
  const onResult = (result: IteratorResult<T, void>): IteratorResult<T, void> => {
    if (result.done) stop();
    return result;
  };
  const onError = (error: unknown): IteratorResult<T, void> => {
    stop();
    if (error !== ENDED) throw error;
    return { done: true, value: undefined };
  };
  generator.next = () => {
    unsubscribe ??= onAbort(signal, () => controller.abort(signal?.reason));
    return next.call(generator).then(onResult, onError);
  };
  generator.return = (value) => {
    stop();
    return finish.call(generator, value);
  };
  generator.throw = (error) => {
    stop();
    return fail.call(generator, error);
  };
  return generator;
}
