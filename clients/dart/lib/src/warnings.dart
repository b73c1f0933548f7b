import 'dart:async';

import 'op.dart';

/// Shows each warning once, although every reconnect brings it again.
final class Warnings {
  Warnings(void Function(String)? show) : _show = show ?? ((warning) => print('tidewire: $warning'));

  static const _maxCount = 100, _maxLength = 1000;

  // A warning may quote a key, which must not control a terminal or start a line of a log.
  static final _controls = RegExp(r'[\x00-\x1f\x7f-\x9f]');

  final void Function(String) _show;
  final _shown = <String>{};

  void addAll(Op answer) {
    final texts = answer['warnings'];
    if (texts is! List<Object?>) return;
    for (final text in texts.whereType<String>()) {
      add(answer['subject'] as String?, text);
    }
  }

  void add(String? subject, String text) {
    final short = String.fromCharCodes(text.runes.take(_maxLength));
    if (_shown.length > _maxCount || !_shown.add(short)) return;
    final line = _shown.length > _maxCount ? 'Further warnings are not shown.' : [subject, short].nonNulls.join(': ');
    // The app's code may throw, or close the client.
    scheduleMicrotask(() => _show(line.replaceAll(_controls, ' ')));
  }
}
