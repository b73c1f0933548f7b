import 'dart:convert';
import 'dart:math';

import 'op.dart';
import 'snapshot.dart';
import 'stored_list.dart';

/// The small entry beside a stored list, which says how the app uses it.
final class ListUsage {
  ListUsage(this.query);

  /// Reads what [text] has returned; null if it is broken.
  static ListUsage? parse(String text) {
    try {
      final json = parseOp(text);
      return ListUsage(parseQuery(json['list'] as String))
        ..used = json['used'] as int
        ..launches = json['starts'] as int
        ..launch = json['run'] as String?
        ..isOpen = json['open'] == true
        ..isUnconfirmed = json['suspect'] == true;
    } catch (_) {
      return null;
    }
  }

  /// Stands in for the entry of a list that has none, as in the first format; null if its layer is broken.
  static ListUsage? ofLayer(String text) {
    try {
      final head = headOf(text);
      return ListUsage(parseQuery(head['list'] as String))..used = head['asOf'] as int;
    } catch (_) {
      return null;
    }
  }

  static String nameOf(String list) => '$list-use';

  final Query query;

  /// The last use, in unix milliseconds.
  var used = 0;

  /// How many starts of the app have used the list before [run].
  var launches = 0;

  /// The id of the last start that has used the list.
  String? launch;

  /// The list has listeners in [run].
  var isOpen = false;

  /// The stored rows were shown, and the screen may not have survived them.
  var isUnconfirmed = false;

  String get text => jsonEncode({
    'list': queryText(query),
    'used': used,
    'starts': launches,
    'run': launch,
    'open': isOpen,
    'suspect': isUnconfirmed,
  });

  void touch(String currentLaunch) {
    if (launch != null && launch != currentLaunch) launches++;
    launch = currentLaunch;
    used = DateTime.now().millisecondsSinceEpoch;
  }

  /// Returns the time of the last use, plus a day for each sign that the list is no passing search.
  int evictionScore(String? currentLaunch, {required bool isBeingSaved}) {
    final isInUse = isOpen && launch == currentLaunch;
    final days = min<int>(launches, 7) + (query.filter == null ? 1 : 0) + (isInUse && !isBeingSaved ? 1 : 0);
    return (isInUse ? DateTime.now().millisecondsSinceEpoch : used) + days * Duration.millisecondsPerDay;
  }
}
