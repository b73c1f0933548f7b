// Stands in for what Screen.swift uses of UIKit, which only iOS has. Scenes.swift plays the system.
public struct UIBackgroundTaskIdentifier: Sendable {}

@MainActor
public final class UIApplication {
    public static let shared = UIApplication()
    public private(set) var backgroundTasks = 0

    public func beginBackgroundTask(expirationHandler: (@MainActor @Sendable () -> Void)?) -> UIBackgroundTaskIdentifier
    {
        backgroundTasks += 1
        return UIBackgroundTaskIdentifier()
    }

    public func endBackgroundTask(_ identifier: UIBackgroundTaskIdentifier) { backgroundTasks -= 1 }
}
