import 'dart:convert';
import 'dart:math';

import 'op.dart';
import 'snapshot.dart';
import 'stored_list.dart';

/// Records how the app uses a stored list, in a small item of its own.
final class ListUsage {
  ListUsage(this.query);

  /// Parses the result of [text]. Returns null if it is corrupt.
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

  /// Derives the usage from the header of an item with a list's rows (a layer), because format 1 stored no usage.
  /// Returns null if the item is corrupt.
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

  /// This is the time of the last use, in unix milliseconds.
  var used = 0;

  /// This many launches of the app used the list before [launch].
  var launches = 0;

  /// This is the id of the last launch that used the list.
  String? launch;

  /// The list has listeners in [launch].
  var isOpen = false;

  /// The rows were loaded for display, and the app is not known to have survived that.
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

  /// Returns the time of the last use plus a bonus of some days. The lowest score is evicted first, so one-off searches
  /// do not displace the lists that the app opens at each launch.
  int evictionScore(String? currentLaunch, {required bool isBeingSaved}) {
    final isInUse = isOpen && launch == currentLaunch;
    final days = min<int>(launches, 7) + (query.filter == null ? 1 : 0) + (isInUse && !isBeingSaved ? 1 : 0);
    return (isInUse ? DateTime.now().millisecondsSinceEpoch : used) + days * Duration.millisecondsPerDay;
  }
}
