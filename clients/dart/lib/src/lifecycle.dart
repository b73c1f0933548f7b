/// Whether a client should be connected.
enum Phase {
  active,

  /// The last handle was released a moment ago. The client stays connected, because the next screen may take one.
  lingering,

  /// A pause sends what was published before it.
  draining,
  paused,
  closed,
}

/// What the client must do after an event.
enum Effect {
  none,

  /// Save the lists, and stay connected.
  save,

  /// Save the lists and send what waits. Call [Lifecycle.drained] when nothing is left.
  drain,
  disconnect,

  /// Cut the backoff short, and leave connections and attempts alone.
  wake,

  /// End a pause if there is one, and replace all connections.
  resume,

  /// Replace the connections.
  reconnect,
}

/// Decides when a client pauses. It has no timer and no connection: each event returns what the client must do.
///
/// | event            | in                          | leads to  |
/// | ---------------- | --------------------------- | --------- |
/// | keep, resume     | lingering, draining, paused | active    |
/// | the last release | active                      | lingering |
/// | pause, no handle | active, lingering, paused   | draining  |
/// | timeOut          | lingering                   | draining  |
/// | timeOut, drained | draining                    | paused    |
/// | close            | any phase                   | closed    |
///
/// So a client with a handle is always active or closed.
final class Lifecycle {
  var _phase = Phase.active;
  var _handles = 0;

  Phase get phase => _phase;

  /// New publishes and holds wait.
  bool get isPaused => _phase == Phase.draining || _phase == Phase.paused;

  /// How long after the start of this phase [timeOut] is due. Callers of a pause or a release wait while there is one.
  Duration? get limit => switch (_phase) {
    Phase.lingering => const Duration(milliseconds: 700),
    Phase.draining => const Duration(seconds: 5),
    _ => null,
  };

  Effect keep() {
    _handles++;
    // A pause that is still sending may wait on a dead connection.
    return _enter(Phase.active, isPaused ? Effect.resume : Effect.wake);
  }

  /// The caller releases each handle only once.
  Effect release() {
    _handles--;
    return _handles > 0 ? Effect.none : _enter(Phase.lingering, Effect.none);
  }

  Effect pause() => _handles > 0 ? _enter(Phase.active, Effect.save) : _enter(Phase.draining, Effect.drain);

  Effect resume() => _enter(Phase.active, Effect.resume);

  Effect networkChanged() => _phase == Phase.paused ? Effect.none : _enter(_phase, Effect.reconnect);

  Effect timeOut() => _phase == Phase.lingering ? pause() : drained();

  Effect drained() => _phase == Phase.draining ? _enter(Phase.paused, Effect.disconnect) : Effect.none;

  Effect close() => _enter(Phase.closed, Effect.disconnect);

  Effect _enter(Phase next, Effect effect) {
    if (_phase == Phase.closed) return Effect.none;
    _phase = next;
    return effect;
  }
}
