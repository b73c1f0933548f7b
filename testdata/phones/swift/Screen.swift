import Network
import SwiftUI
import Tidewire
import UIKit

func connect(directory: URL, user: String, token: @escaping @Sendable () async throws -> String?) throws -> Tidewire {
    let live = try Tidewire(["wss://live.example.com/ws"], store: FileStore(directory), storeKey: user, token: token)
    live.pause()  // iOS may start the app in the background. The first handle ends this pause.
    return live
}

struct Order: Decodable { let item: String }

struct Orders: View {
    let live: Tidewire
    @State private var orders = Tidewire.Snapshot()

    var body: some View {
        List {
            if !orders.isLive { Text("Not live") }
            ForEach(orders.records) { Text((try? $0.value.decode(Order.self))?.item ?? "?") }
        }
        .task { for await snapshot in live.list("/orders/anna/*") { orders = snapshot } }
    }
}

// Each scene has a Root, and so a handle of its own: hiding one window of an iPad leaves the other connected.
struct Root: View {
    let live: Tidewire
    @State private var handle: KeepConnected?
    @Environment(\.scenePhase) private var phase

    var body: some View {
        Orders(live: live)
            .onAppear { follow(phase) }
            .onChange(of: phase) { follow($0) }
            .onDisappear { follow(.background) }
            .task { await followNetwork() }
    }

    private func follow(_ phase: ScenePhase) {
        // Face ID and Control Center make a scene inactive, but it is still shown.
        if phase != .background {
            handle = handle ?? live.keepConnected()
        } else if let paused = handle?.release() {
            handle = nil
            // This asks iOS for the few seconds in which the client sends what waits.
            let task = UIApplication.shared.beginBackgroundTask { paused.cancel() }
            Task {
                await paused.value
                UIApplication.shared.endBackgroundTask(task)
            }
        }
    }

    private func followNetwork() async {
        let monitor = NWPathMonitor()
        let (changes, out) = AsyncStream.makeStream(of: Bool.self)
        monitor.pathUpdateHandler = { out.yield($0.status == .satisfied) }
        monitor.start(queue: .main)
        // The first update is the path that the app has had all along.
        for await isUsable in changes.dropFirst() where isUsable { live.networkChanged() }
        monitor.cancel()
    }
}
