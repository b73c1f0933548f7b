// This script runs in Hermes before the bundle. It plays what React Native's C++ and Android's modules give to JavaScript
// in the New Architecture, and passes timers, sockets and storage on to phone.mjs. Hermes 0.12 has no block scopes, so
// no closure here captures the variable of a loop.
(() => {
  let calls = []; // phone.mjs gets these at the end of the turn.
  const native = (name) => (...args) => void calls.push([name, ...args]);
  const microtasks = [];
  const callbacks = new Map();
  let lastID = 0;
  const remember = (f) => {
    callbacks.set(++lastID, f);
    return lastID;
  };
  const withCallback = (name) => (...args) => native(name)(remember(args.pop()), ...args);
  const nothing = () => {};

  // Hermes has gained these since 0.12.
  const at = { value(i) { return this[i < 0 ? this.length + i : i]; }, writable: true, configurable: true };
  Object.defineProperty(Array.prototype, 'at', at);
  Promise.allSettled = (all) => Promise.all(Array.from(all, (one) => Promise.resolve(one).then(
    (value) => ({ status: 'fulfilled', value }), (reason) => ({ status: 'rejected', reason }))));
  const digits = 'ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/';
  globalThis.atob = (text) => {
    const bits = Array.from(text.replace(/=/g, ''), (c) => digits.indexOf(c).toString(2).padStart(6, '0')).join('');
    return (bits.match(/.{8}/g) ?? []).map((byte) => String.fromCharCode(parseInt(byte, 2))).join('');
  };

  let frozenAt;
  const pixels = { width: 1080, height: 2400, scale: 3, fontScale: 1, densityDpi: 480 };
  const listeners = { addListener: nothing, removeListeners: nothing };
  const modules = {
    NativeMicrotasksCxx: { queueMicrotask: (f) => void microtasks.push(f) },
    NativePerformanceCxx: { now: () => frozenAt ?? Date.now() },
    PlatformConstants: { getConstants: () => ({ reactNativeVersion: { major: 0, minor: 89, patch: 1 }, Version: 35 }) },
    DeviceInfo: { getConstants: () => ({ Dimensions: { windowPhysicalPixels: pixels, screenPhysicalPixels: pixels } }) },
    SourceCode: { getConstants: () => ({ scriptURL: 'assets://index.android.bundle' }) },
    ExceptionsManager: { reportException: ({ message, stack }) => native('error')(`${message} in ${stack.map(({ methodName }) => methodName).join(' < ')}`) },
    AppState: { ...listeners, getConstants: () => ({ initialAppState: globalThis.initialAppState }), getCurrentAppState: nothing },
    RNCNetInfo: { ...listeners, configure: nothing, getCurrentState: () => new Promise((resolve) => withCallback('getNetwork')(resolve)) },
    WebSocketModule: { ...listeners, connect: native('connect'), send: native('send'), close: native('close') },
    RNCAsyncStorage: Object.fromEntries(['multiGet', 'multiSet', 'multiRemove', 'getAllKeys'].map((name) => [name, withCallback(name)])),
    SoundManager: { playTouchSound: nothing },
    // A feature flag without a native value has the default of React Native's JavaScript.
    NativeReactNativeFeatureFlagsCxx: new Proxy({}, { get: () => nothing }),
    NativeDOMCxx: { linkRootNode: () => ({}), getParentNode: ({ tag }) => parentsOf(tag, root)[0]?.handle },
    ImageLoader: {},
    Networking: listeners,
  };

  // Fabric builds an immutable tree of nodes for each commit.
  let root = [];
  let dispatchEvent;
  const clone = (node, children, props) => ({ ...node, children, props: { ...node.props, ...props } });
  const textOf = (node) => node.props.text ?? node.children.map(textOf).join('');
  const texts = (node) => (node.name === 'RCTText' ? [node] : node.children.flatMap(texts));
  const parentsOf = (tag, nodes) => nodes.flatMap((node) => (
    node.children.some((child) => child.tag === tag) ? [node] : parentsOf(tag, node.children)));
  const fabric = {
    createNode: (tag, name, rootTag, props, handle) => ({ tag, name, props: props ?? {}, handle, children: [] }),
    cloneNodeWithNewChildren: (node) => clone(node, []),
    cloneNodeWithNewProps: (node, props) => clone(node, [...node.children], props),
    cloneNodeWithNewChildrenAndProps: (node, props) => clone(node, [], props),
    appendChild: (node, child) => node.children.push(child),
    createChildSet: () => [],
    appendChildToSet: (set, child) => set.push(child),
    completeRoot(rootTag, children) {
      root = children;
      native('show')(root.flatMap(texts).map(textOf));
    },
    registerEventHandler: (handler) => (dispatchEvent = handler),
  };

  const timer = (repeats) => (f, ms, ...args) => {
    const id = remember(() => f(...args));
    native('createTimer')(id, ms ?? 0, repeats);
    return id;
  };
  const clearTimer = (id) => void (callbacks.delete(id) && native('deleteTimer')(id));
  Object.assign(globalThis, {
    RN$Bridgeless: true,
    RN$registerCallableModule: nothing,
    __nativeComponentRegistry__hasComponent: () => true,
    nativeModuleProxy: modules,
    nativeFabricUIManager: fabric,
    nativeLoggingHook: native('log'),
    setImmediate: modules.NativeMicrotasksCxx.queueMicrotask,
    setTimeout: timer(false),
    setInterval: timer(true),
    requestAnimationFrame: timer(false),
    clearTimeout: clearTimer,
    clearInterval: clearTimer,
    cancelAnimationFrame: clearTimer,
    expo: { modules: { ExpoAsset: {}, ExponentConstants: {} } },
  });

  const commands = {
    start(bundle) {
      (0, eval)(bundle);
      // Expo's fetch is native code. The client needs it here only to ask why a node has refused it.
      globalThis.fetch = (url) => new Promise((resolve) => {
        withCallback('fetch')(url, (status, body) => resolve({ status, json: () => Promise.resolve(JSON.parse(body)) }));
      });
      globalThis.RN$AppRegistry.runApplication('main', { rootTag: 1, initialProps: {}, fabric: true });
    },
    emit: (event, value) => globalThis.__rctDeviceEventEmitter.emit(event, value),
    freezeClock: (isFrozen) => (frozenAt = isFrozen ? Date.now() : undefined),
    callBack(id, isLast, args) {
      const f = callbacks.get(id);
      if (isLast) callbacks.delete(id);
      f?.(...args);
    },
    // A screen reader activates a button with this event.
    click(title) {
      const find = (node) => (node.props.accessibilityRole === 'button' && textOf(node) === title ? [node] : node.children.flatMap(find));
      const [button] = root.flatMap(find);
      dispatchEvent(button.handle, 'topClick', { target: button.tag });
    },
  };

  /** Runs one command of phone.mjs with the microtasks that it causes, and prints the calls to native modules. */
  globalThis.turn = (command, ...args) => {
    microtasks.push(() => commands[command](...args));
    while (microtasks.length) {
      try {
        microtasks.shift()();
      } catch (error) {
        native('error')(error?.stack ?? String(error));
      }
    }
    print(`@${JSON.stringify(calls)}`);
    calls = [];
  };
})();
