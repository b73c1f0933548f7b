// The class hides the module of the same name. These aliases let an app that has a `Message` or an `Order` of its own
// write `Tidewire.Message` all the same.
extension Tidewire {
    public typealias Ack = TidewireModule.TheAck
    public typealias Acked = TidewireModule.TheAcked
    public typealias Cursor = TidewireModule.TheCursor
    public typealias Event = TidewireModule.TheEvent
    public typealias FileStore = TidewireModule.TheFileStore
    public typealias FilterValue = TidewireModule.TheFilterValue
    public typealias Hold = TidewireModule.TheHold
    public typealias HTTPAnswer = TidewireModule.TheHTTPAnswer
    public typealias LiveList = TidewireModule.TheLiveList
    public typealias Message = TidewireModule.TheMessage
    public typealias Order = TidewireModule.TheOrder
    public typealias Pending = TidewireModule.ThePending
    public typealias Position = TidewireModule.ThePosition
    public typealias PublishOptions = TidewireModule.ThePublishOptions
    public typealias Records = TidewireModule.TheRecords
    public typealias Refused = TidewireModule.TheRefused
    public typealias Replies = TidewireModule.TheReplies
    public typealias Reply = TidewireModule.TheReply
    public typealias RequestOptions = TidewireModule.TheRequestOptions
    public typealias Snapshot = TidewireModule.TheSnapshot
    public typealias Store = TidewireModule.TheStore
    public typealias TextSocket = TidewireModule.TheTextSocket
    public typealias TidewireError = TidewireModule.TheTidewireError
    public typealias Transport = TidewireModule.TheTransport
    public typealias URLSessionTransport = TidewireModule.TheURLSessionTransport
    public typealias Value = TidewireModule.TheValue
}

/// A detour for the aliases in ``Tidewire``, which would otherwise name themselves. Apps do not need it.
public enum TidewireModule {
    public typealias TheAck = Ack
    public typealias TheAcked = Acked
    public typealias TheCursor = Cursor
    public typealias TheEvent = Event
    public typealias TheFileStore = FileStore
    public typealias TheFilterValue = FilterValue
    public typealias TheHold = Hold
    public typealias TheHTTPAnswer = HTTPAnswer
    public typealias TheLiveList = LiveList
    public typealias TheMessage = Message
    public typealias TheOrder = Order
    public typealias ThePending = Pending
    public typealias ThePosition = Position
    public typealias ThePublishOptions = PublishOptions
    public typealias TheRecords = Records
    public typealias TheRefused = Refused
    public typealias TheReplies = Replies
    public typealias TheReply = Reply
    public typealias TheRequestOptions = RequestOptions
    public typealias TheSnapshot = Snapshot
    public typealias TheStore = Store
    public typealias TheTextSocket = TextSocket
    public typealias TheTidewireError = TidewireError
    public typealias TheTransport = Transport
    public typealias TheURLSessionTransport = URLSessionTransport
    public typealias TheValue = Value
}
