package tidewire

/**
 * The end of a request whose caller is gone. It has either a [message] or an [error].
 *
 * @property message what the backend has written.
 * @property error why there is no reply. The request is in [Tidewire.refused] too.
 */
public class Reply internal constructor(
    public val request: Pending,
    public val message: Message?,
    public val error: TidewireException?,
)
