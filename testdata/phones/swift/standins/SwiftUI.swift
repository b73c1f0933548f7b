// Stands in for what Screen.swift uses of SwiftUI, which only Apple's systems have. Scenes.swift plays the system.
@_exported import Foundation

@MainActor
public protocol View {
    associatedtype Body: View

    @ViewBuilder var body: Body { get }
}

/// A view with the actions of its modifiers, which the test calls.
public struct Modified: View {
    public var appear: () -> Void = {}
    public var disappear: () -> Void = {}
    public var change: (Any) -> Void = { _ in }
    public var work: @Sendable () async -> Void = {}

    public var body: Text { Text("") }
}

extension View {
    private func with(_ modify: (inout Modified) -> Void) -> Modified {
        var view = self as? Modified ?? Modified()
        modify(&view)
        return view
    }

    public func task(@_inheritActorContext _ action: @escaping @Sendable () async -> Void) -> some View {
        with { $0.work = action }
    }

    public func onAppear(perform action: @escaping () -> Void) -> some View { with { $0.appear = action } }

    public func onDisappear(perform action: @escaping () -> Void) -> some View { with { $0.disappear = action } }

    public func onChange<V: Equatable>(of value: V, perform action: @escaping (V) -> Void) -> some View {
        with { view in view.change = { if let new = $0 as? V { action(new) } } }
    }
}

@MainActor @resultBuilder
public enum ViewBuilder {
    public static func buildBlock<Only: View>(_ only: Only) -> Only { only }

    public static func buildBlock(_ first: any View, _ second: any View, _ rest: any View...) -> Text { Text("") }

    public static func buildOptional(_ part: Text?) -> Text { Text("") }
}

public struct Text: View {
    public init(_ text: String) {}

    public var body: Text { self }
}

public struct List: View {
    public init(@ViewBuilder content: () -> some View) {}

    public var body: Text { Text("") }
}

public struct ForEach<Rows: RandomAccessCollection>: View where Rows.Element: Identifiable {
    public init(_ rows: Rows, @ViewBuilder content: @escaping (Rows.Element) -> some View) {}

    public var body: Text { Text("") }
}

@propertyWrapper
public struct State<Value> {
    private final class Box {
        var value: Value

        init(_ value: Value) { self.value = value }
    }

    private let box: Box

    public init(wrappedValue: Value) { box = Box(wrappedValue) }

    public var wrappedValue: Value {
        get { box.value }
        nonmutating set { box.value = newValue }
    }
}

extension State where Value: ExpressibleByNilLiteral {
    public init() { self.init(wrappedValue: nil) }
}

public enum ScenePhase: Sendable { case background, inactive, active }

public struct EnvironmentValues {
    /// These are the values of the scene whose views run at the moment.
    @MainActor public static var current = EnvironmentValues()

    public var scenePhase = ScenePhase.active
}

@propertyWrapper
public struct Environment<Value> {
    private let path: KeyPath<EnvironmentValues, Value>

    public init(_ path: KeyPath<EnvironmentValues, Value>) { self.path = path }

    @MainActor public var wrappedValue: Value { EnvironmentValues.current[keyPath: path] }
}
