package tidewire

/**
 * Decides whether a client may be connected. It has no clock and no connection: each event returns what to do.
 *
 * | event | in the state | next state | action |
 * | --- | --- | --- | --- |
 * | [keep] | Running, Kept, Lingering | Kept | Wake |
 * | | Draining, Paused | Kept | Resume |
 * | [release] of the last handle | Kept | Lingering | Linger |
 * | [lingered] | Lingering | Draining | Pause |
 * | [pause] | Kept, Closed | the same | Save |
 * | | any other | Draining | Pause |
 * | [drained] | Draining | Paused | |
 * | [resume] | Kept | Kept | Resume |
 * | | any other but Closed | Running | Resume |
 * | [networkChanged] | Running, Kept, Lingering | the same | Reconnect |
 * | | Draining | Draining | ReconnectOutbox |
 * | [close] | any | Closed | |
 *
 * In all other cases the state stays, and the action is None.
 */
internal class Lifecycle {
    enum class State {
        /** No handle is held, and the client connects when it has something to do. */
        Running,

        /** At least one handle is held. */
        Kept,

        /** The last handle was released a moment ago, and the client is still connected. */
        Lingering,

        /** A pause is sending what was published before it. */
        Draining,
        Paused,
        Closed,
    }

    enum class Action {
        None,

        /** Cut short the wait for the next attempt to connect, and leave a connection alone. */
        Wake,

        /** End the pause, connect anew, and ask again for refused lists. */
        Resume,

        /** Call [lingered] after a delay, unless the state has changed by then. */
        Linger,

        /** Save, send what waits, disconnect, and call [drained]. */
        Pause,
        Save,
        Reconnect,
        ReconnectOutbox,
    }

    var state: State = State.Running
        private set

    private var handles = 0

    val isPaused: Boolean get() = state == State.Draining || state == State.Paused

    fun keep(): Action {
        handles++
        return enter(State.Kept, if (isPaused) Action.Resume else Action.Wake)
    }

    /** The caller releases each handle once. */
    fun release(): Action = if (--handles == 0) enter(State.Lingering, Action.Linger) else Action.None

    fun lingered(): Action = if (state == State.Lingering) pause() else Action.None

    fun pause(): Action = when (state) {
        State.Kept, State.Closed -> Action.Save
        else -> enter(State.Draining, Action.Pause)
    }

    fun drained() {
        if (state == State.Draining) state = State.Paused
    }

    fun resume(): Action = enter(if (handles > 0) State.Kept else State.Running, Action.Resume)

    fun networkChanged(): Action = when (state) {
        State.Running, State.Kept, State.Lingering -> Action.Reconnect
        State.Draining -> Action.ReconnectOutbox
        State.Paused, State.Closed -> Action.None
    }

    fun close() {
        state = State.Closed
    }

    private fun enter(next: State, action: Action): Action {
        if (state == State.Closed) return Action.None
        state = next
        return action
    }
}
