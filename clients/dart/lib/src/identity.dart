// This file tells the users of a device apart, by the rule in "Keep users apart" of clients/README.md.
import 'dart:convert';

import 'op.dart';

/// What is known of a user. `user` is the name that a node has told, and `sub` the only claim that earlier releases
/// store and read. `claims` has a digest of each text and number in a JWT, under a name such as `user.id`. It is the
/// text of a JSON object, so that equal identities compare as equal.
typedef Identity = ({String? user, String? sub, String? claims});

const Identity nobody = (user: null, sub: null, claims: null);

final _usualId = RegExp(
  r'^(id|(.*[./:-])?(sub|uid|oid|user|user[._-]?id|nameid|nameidentifier))$',
  caseSensitive: false,
);
final _integer = RegExp(r'^\d+$');
final _textOrNumber = RegExp(r'"(?:[^"\\]|\\.)*"|(-?\d[\d.eE+-]*)');
const _perToken = {'exp', 'iat', 'nbf', 'jti'};
const _maxDepth = 8;
const _conflict = -1; // This digest equals that of no value.

/// Returns whom a token names. The signature is the node's business: this only keeps a device's users apart.
Identity identityOf(String? token, [String? user]) {
  final values = _valuesOf(token ?? '');
  final digests = values?.map((name, value) => MapEntry(name, _digest(value)));
  return (user: user == '' ? null : user, sub: values?['sub'], claims: digests == null ? null : jsonEncode(digests));
}

Map<String, String>? _valuesOf(String token) {
  final parts = token.split('.');
  if (parts.length != 3) return null;
  try {
    final payload = utf8.decode(base64.decode(base64.normalize(parts[1])));
    // Numbers become text, because the parser would round large ones.
    final exact = payload.replaceAllMapped(_textOrNumber, (part) => part[1] == null ? part[0]! : '"${part[1]}"');
    return _valuesIn(parseOp(exact), '', _maxDepth);
  } catch (_) {
    return null; // a token need not be a JWT
  }
}

Map<String, String> _valuesIn(Op claims, String prefix, int depth) => {
  for (final MapEntry(:key, :value) in claims.entries)
    if (value is String && value.isNotEmpty && !_perToken.contains('$prefix$key'))
      '$prefix$key': value
    else if (value is Op && depth > 1)
      ..._valuesIn(value, '$prefix$key.', depth - 1),
};

/// Returns a checksum, so that a store need not hold what a token says. All steps are exact in 53 bits, for the web.
int _digest(String text) => text.codeUnits.fold(0, (sum, unit) => (sum * 65599 + unit) % 68719476731);

extension Comparison on Identity {
  /// Whether this identity names somebody.
  bool get isKnown => user != null || _usualClaims.isNotEmpty;

  /// Returns false if the two differ, or if a token does not show that it belongs to the user whom a node has named.
  bool mayBe(Identity newer) {
    final names = _userClaims;
    if (user != null && newer.user != null) {
      if (newer._userClaims.any(names.contains)) return user == newer.user;
      return _hasNameOf(newer) ?? newer._hasNameOf(this) ?? user == newer.user;
    }
    if (user != null && newer.claims != null) {
      if (names.isNotEmpty) return names.any(newer._digests.containsKey) && _agrees(names, newer);
      if (claims == null && !newer._hasEarlierName(user!, sub)) return false;
    }
    return _hasNameOf(newer) ?? _agrees(_usualClaims, newer);
  }

  /// Returns all that is known of one user. Only a token that a node has named replaces earlier claims.
  Identity merge(Identity newer) {
    if (newer.user != null) return (user: newer.user, sub: newer.sub ?? sub, claims: newer.claims ?? claims);
    if (user != null || newer.claims == null) return this;
    return (user: null, sub: newer.sub ?? sub, claims: jsonEncode({...newer._digests, ..._digests}));
  }

  /// Works like [merge], for the tokens of one client. A claim that changes before a node has named the user may turn
  /// out to be the user claim, so it matches nobody from then on.
  Identity followedBy(Identity newer) {
    final both = merge(newer);
    if (both.user != null || newer.claims == null) return both;
    final theirs = newer._digests;
    final digests = both._digests..updateAll((name, value) => (theirs[name] ?? value) == value ? value : _conflict);
    return (user: null, sub: both.sub, claims: jsonEncode(digests));
  }

  Op get _digests => claims != null ? parseOp(claims!) : {if (sub != null) 'sub': _digest(sub!)};

  /// These claims hold the name which a node has given, so the cluster's user claim is one of them.
  List<String> get _userClaims => [
    for (final MapEntry(:key, :value) in _digests.entries)
      if (user != null && value == _digest(user!)) key,
  ];

  Iterable<String> get _usualClaims => _digests.keys.where(_usualId.hasMatch);

  /// Returns whether this token has the name of an owner whose claims an earlier release has not recorded. An integer
  /// may be in any claim by chance, so the usual claims decide if there are any and the owner has no `sub`.
  bool _hasEarlierName(String name, String? ownersSub) {
    final onlyUsual = ownersSub == null && _integer.hasMatch(name) && _usualClaims.isNotEmpty;
    final digests = _digests;
    return (onlyUsual ? _usualClaims : digests.keys).any((claim) => digests[claim] == _digest(name));
  }

  /// Returns whether none of these claims has two values.
  bool _agrees(Iterable<String> names, Identity other) {
    final (ours, theirs) = (_digests, other._digests);
    return names.every((name) => ours[name] == null || theirs[name] == null || ours[name] == theirs[name]);
  }

  /// Returns whether this identity has the name of [named] in the same claims, or null if it lacks one of them.
  bool? _hasNameOf(Identity named) {
    final names = named._userClaims;
    if (!_agrees(names, named)) return false;
    return names.isNotEmpty && names.every(_digests.containsKey) ? true : null;
  }
}
