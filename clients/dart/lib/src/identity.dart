// This file tells the users of a device apart, by the rule in "Keep users apart" of clients/README.md.
import 'dart:convert';

import 'op.dart';

/// What is known of a user. `user` is the name that a node has told, `claim` where the node says it is from, and `sub`
/// the only claim that earlier releases store and read. `claims` has a digest of each text and number in a JWT, under
/// a name such as `user.id`. It is the text of a JSON object, so that equal identities compare as equal.
typedef Identity = ({String? user, String? claim, String? sub, String? claims});

const Identity nobody = (user: null, claim: null, sub: null, claims: null);

final _textOrNumber = RegExp(r'"(?:[^"\\]|\\.)*"|(-?\d[\d.eE+-]*)');
const _perToken = {'exp', 'iat', 'nbf', 'jti'};
const _maxDepth = 8;
const _conflict = -1; // This digest equals that of no value.

/// Returns whom a token and a node's [answer] to it name. The token is not verified: this only keeps users apart.
Identity identityOf(String? token, [Op answer = const {}]) {
  final values = _valuesOf(token ?? '');
  final claims = values == null ? null : jsonEncode(values.map((name, value) => MapEntry(name, _digest(value))));
  final (user, path) = (answer['user'] as String?, answer['user_claim'] as List<Object?>?);
  return (user: user == '' ? null : user, claim: path?.join('.'), sub: values?['sub'], claims: claims);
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
  /// Nothing tells this identity from another.
  bool get isBlank => user == null && sub == null && claims == null;

  /// Returns false if two users differ, or a token lacks what is kept of the user whom a node has named.
  bool mayBe(Identity newer) {
    final (ours, theirs) = (digests, newer.digests);
    bool? agree(Iterable<String> names) {
      final shared = names.where(ours.containsKey).where(theirs.containsKey);
      return shared.isEmpty ? null : shared.every((name) => ours[name] == theirs[name]);
    }

    if (user != null && newer.user != null) {
      return (_holding(user, newer.kept).isEmpty ? agree([...kept, ...newer.kept]) : null) ?? user == newer.user;
    }
    if (kept.isNotEmpty && newer.claims != null) return agree(kept) ?? false;
    // An earlier release has stored only the name, so any claim may be the one that holds it.
    final isOnlyName = user != null && claims == null;
    if (isOnlyName && newer.claims != null && newer._holding(user, theirs.keys).isEmpty) return false;
    return agree(newer.kept) ?? agree([claim ?? 'sub']) ?? true;
  }

  /// Returns all that is known of one user. Only a token that a node has named replaces earlier claims.
  Identity merge(Identity newer) {
    if (newer.user == null && (user != null || newer.claims == null)) return this;
    final both = newer.user == null ? jsonEncode({...newer.digests, ...digests}) : newer.claims ?? claims;
    return (user: newer.user, claim: newer.claim ?? claim, sub: newer.sub ?? sub, claims: both);
  }

  /// Merges a client's tokens. A claim that changes before a node answers may be the user's, so it matches nobody.
  Identity followedBy(Identity newer) {
    final both = merge(newer);
    if (both.user != null || newer.claims == null) return both;
    final theirs = newer.digests;
    final all = both.digests..updateAll((name, value) => (theirs[name] ?? value) == value ? value : _conflict);
    return (user: null, claim: both.claim, sub: both.sub, claims: jsonEncode(all));
  }

  Op get digests => claims != null ? parseOp(claims!) : {if (sub != null) 'sub': _digest(sub!)};

  /// A user whom a node has named has several kept claims only if nothing says which one counts.
  Iterable<String> get kept {
    final one = _holding(user, [claim, 'sub'].nonNulls).take(1);
    return one.isEmpty ? _holding(user, digests.keys) : one;
  }

  Iterable<String> _holding(String? name, Iterable<String> names) {
    final all = digests;
    return names.where((claim) => name != null && all[claim] == _digest(name));
  }
}
