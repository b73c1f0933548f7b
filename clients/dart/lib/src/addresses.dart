import 'environment.dart';

/// Chooses the address of each attempt to connect.
///
/// A round tries each address once, in random order, so the clients of a node that stops spread over the others. It
/// goes on after a connection has succeeded, which spreads them better over a rolling restart than a fresh choice.
final class Addresses {
  Addresses(this._all, {required bool inOrder}) : _inOrder = inOrder;

  final List<Uri> _all;
  final bool _inOrder;
  final _untried = <Uri>[];
  Uri? _last;

  /// The addresses of the last `bye`, which come first. The node has shuffled them.
  var hints = <Uri>[];

  Uri next() {
    if (_untried.isEmpty) _untried.addAll(_all);
    if (_inOrder) return hints.isEmpty ? _untried.removeAt(0) : hints.removeAt(0);
    final others = [..._untried.where((url) => url != _last)];
    final choices = others.isEmpty ? _untried : others;
    final url = hints.isEmpty ? choices[random.nextInt(choices.length)] : hints.removeAt(0);
    _untried.removeWhere((other) => other == url);
    return _last = url;
  }
}
