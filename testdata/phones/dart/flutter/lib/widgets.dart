/// Stand-ins for what the screen of docs/phones.md uses of Flutter.
library;

class BuildContext {}

abstract class Widget {
  const Widget({Object? key});
}

abstract class StatefulWidget extends Widget {
  const StatefulWidget({super.key});

  State<StatefulWidget> createState();
}

abstract class State<T extends StatefulWidget> {
  late T widget;

  void initState() {}

  void dispose() {}

  Widget build(BuildContext context);
}

class Text extends Widget {
  const Text(this.data);
  final String data;
}

class ListView extends Widget {
  ListView({this.children = const []});
  final List<Widget> children;
}

class AsyncSnapshot<T> {
  AsyncSnapshot(this.requireData);
  final T requireData;
}

class StreamBuilder<T> extends Widget {
  const StreamBuilder({required this.stream, required this.builder, this.initialData});
  final Stream<T>? stream;
  final T? initialData;
  final Widget Function(BuildContext, AsyncSnapshot<T>) builder;
}

enum AppLifecycleState { detached, resumed, inactive, hidden, paused }

class WidgetsBinding {
  static final instance = WidgetsBinding();

  final listeners = <AppLifecycleListener>{};
  AppLifecycleState? lifecycleState;

  /// Plays the system.
  void enter(AppLifecycleState state) {
    lifecycleState = state;
    for (final listener in listeners) {
      listener.onStateChange?.call(state);
    }
  }
}

/// Like Flutter's, it registers itself when it is made, and does not report the state of that moment.
class AppLifecycleListener {
  AppLifecycleListener({this.onStateChange}) {
    WidgetsBinding.instance.listeners.add(this);
  }

  final void Function(AppLifecycleState)? onStateChange;

  void dispose() => WidgetsBinding.instance.listeners.remove(this);
}
