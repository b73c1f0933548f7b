import Foundation
import Tidewire

struct Purchase: Decodable { let item: String }
struct Chat: Codable { let text: String }

/// Runs the first example of the client's README against the node that the first argument names.
@main @MainActor
enum Example {
    private static let items = AsyncStream.makeStream(of: String.self)
    private static let texts = AsyncStream.makeStream(of: String.self)

    private static func fetchToken() async throws -> String? { nil }

    private static func show(_ orders: [Purchase], isLive: Bool) {
        for order in orders where isLive { items.continuation.yield(order.item) }
    }

    private static func add(_ chat: Chat) { texts.continuation.yield(chat.text) }

    static func main() async throws {
        let (node, directory) = (CommandLine.arguments[1], URL(fileURLWithPath: CommandLine.arguments[2]))
        let userID = "anna"

        // The README begins here.
        let live = try Tidewire([node], store: FileStore(directory), storeKey: userID) {
            try await fetchToken()
        }

        let orders = live.list("/orders/anna/*", filter: "state=open", limit: 30)  // orders.more() loads the next page
        Task {  // A loop lasts until its task is cancelled or the client is closed.
            for await snapshot in orders { show(try snapshot.values(Purchase.self), isLive: snapshot.isLive) }
        }

        Task {
            for try await event in live.records("/chat/general", last: 20) {
                if let message = event.message { add(try message.value.decode(Chat.self)) }
            }
        }
        try await live.publish("/chat/general", Chat(text: "hello"))  // stored first, written once
        // The README ends here.

        for await item in items.stream.prefix(1) {
            for await text in texts.stream.prefix(1) { print(item, text) }
        }
        await live.close()
        #if os(Linux)
            // A usual exit may crash while Foundation sends the close frame, as Orders.swift explains.
            fflush(nil)
            _exit(0)
        #endif
    }
}
