import 'package:flutter/widgets.dart';
import 'package:tidewire/tidewire.dart';

import 'checks/app.dart';

final live = connect();

Tidewire connect() {
  // supportDirectory is path_provider's (await getApplicationSupportDirectory()).path.
  final store = FileStore('$supportDirectory/tidewire/$user'); // keep it out of backups
  // The system may start the app in the background. The first handle ends this pause.
  return Tidewire(['wss://live.example.com/ws'], token: fetchToken, store: store, storeKey: user)..pause();
}

// Put it above your navigation, as in runApp(Root(live, child: const App())). Give it a new key for each client.
class Root extends StatefulWidget {
  const Root(this.live, {required this.child, super.key});
  final Tidewire live;
  final Widget child;

  @override
  State<Root> createState() => _RootState();
}

class _RootState extends State<Root> {
  late final AppLifecycleListener _listener;
  KeepConnected? _handle;

  @override
  void initState() {
    super.initState();
    _listener = AppLifecycleListener(onStateChange: _follow);
    _follow(WidgetsBinding.instance.lifecycleState);
  }

  void _follow(AppLifecycleState? state) {
    if (state == AppLifecycleState.resumed || state == AppLifecycleState.inactive) {
      _handle ??= widget.live.keepConnected();
    } else {
      _handle?.release();
      _handle = null;
    }
  }

  @override
  void dispose() {
    _listener.dispose();
    _handle?.release();
    super.dispose();
  }

  @override
  Widget build(BuildContext context) => widget.child;
}

Widget build(BuildContext context) => StreamBuilder(
  stream: live.list('/orders/anna/*'),
  initialData: const Snapshot(),
  builder: (context, orders) {
    return ListView(
      children: [
        if (!orders.requireData.isLive) const Text('Not live'),
        for (final order in orders.requireData.records.values)
          if (order.value case {'item': final String item}) Text(item) else const Text('?'),
      ],
    );
  },
);
