// Plays iOS for the screen of docs/phones.md, with the stand-ins. Nothing here uses the network.
import Network
import SwiftUI
import UIKit

@testable import Tidewire

/// A node that never answers. It reports each attempt to connect.
private struct Silent: Transport, TextSocket {
    let attempts: AsyncStream<Void>.Continuation

    var closeCode: Int? { nil }

    func connect(to url: URL, subprotocol: String) -> any TextSocket {
        attempts.yield()
        return self
    }

    func get(_ url: URL, headers: [String: String]) -> HTTPAnswer { fatalError("no list is asked for") }

    func receive() async throws -> String {
        await delay(3600)
        throw CancellationError()
    }

    func send(_ frame: String) {}

    func close() {}
}

@main @MainActor
struct Scenes {
    static func main() async throws {
        await after(600) { fatalError("a test waits for something that does not come") }
        try await twoScenesShareAClient()
        try await aNewNetworkReconnects()
    }

    private static func show(_ live: Tidewire, in phase: ScenePhase) -> Modified {
        EnvironmentValues.current.scenePhase = phase
        guard let scene = Root(live: live).body as? Modified else { fatalError("Root has no modifiers") }
        scene.appear()
        return scene
    }

    private static func expect(_ live: Tidewire, _ want: Lifecycle.Phase, _ when: String) async {
        let phase: Lifecycle.Phase = await Engine.answer { done in done(live.parts.lifecycle.phase) }
        precondition(phase == want, "\(when) the client is \(phase)")
    }

    private static func until(_ condition: () -> Bool) async {
        while !condition() { await delay(0.01) }
    }

    /// The client has no list and no publish, so it dials nothing.
    private static func twoScenesShareAClient() async throws {
        let folder = FileManager.default.temporaryDirectory.appendingPathComponent(UUID().uuidString)
        defer { try? FileManager.default.removeItem(at: folder) }
        let live = try connect(directory: folder, user: "anna") { nil }
        let left = show(live, in: .background)
        await expect(live, .paused, "after a start in the background")
        left.change(ScenePhase.inactive)
        left.change(ScenePhase.active)
        let right = show(live, in: .active)
        left.change(ScenePhase.background)
        await until { UIApplication.shared.backgroundTasks == 0 }
        await expect(live, .active, "with one of two scenes")
        right.disappear()
        precondition(UIApplication.shared.backgroundTasks == 1, "iOS may suspend the app before its pause")
        await until { UIApplication.shared.backgroundTasks == 0 }
        await expect(live, .paused, "after the background task")
        left.change(ScenePhase.inactive)
        await expect(live, .active, "with a scene that is back")
        withExtendedLifetime((left, right)) {}
        await live.close()
    }

    private static func aNewNetworkReconnects() async throws {
        let (attempts, out) = AsyncStream.makeStream(of: Void.self)
        let live = try Tidewire(["ws://127.0.0.1/ws"], transport: Silent(attempts: out))
        let (errors, scene) = (live.errors, show(live, in: .active))
        let task = Task(operation: scene.work)
        live.enqueue("/chat", value: .text("a reason to connect"))
        for await _ in attempts.prefix(1) {}
        await until { !NWPathMonitor.started.isEmpty }
        NWPathMonitor.started[0].pathUpdateHandler?(NWPath(.satisfied))
        for await _ in attempts.prefix(1) {}
        task.cancel()
        await until { NWPathMonitor.started.isEmpty }
        await live.close()
        // The close reports the unsent publish, which is the only error with a message id.
        for await error in errors where error.mid == nil { fatalError("it has reconnected only after \(error)") }
    }
}
