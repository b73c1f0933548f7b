import 'dart:convert';

/// A JSON object of the protocol.
typedef Op = Map<String, Object?>;

/// What id and times add to a frame at most, in bytes.
const envelope = 96;

/// Returns the object in [text]. Throws if there is none.
Op parseOp(String text) => jsonDecode(text) as Op;

/// Returns how long the node asks to wait, at most ten minutes; null if trying again does not help.
Duration? retryAfter(Op op) => switch (op['retry_ms']) {
  final int ms => Duration(milliseconds: ms.clamp(0, 600000)),
  _ when op['code'] == 'unavailable' || op['code'] == 'rate_limited' => const Duration(seconds: 1),
  _ => null,
};

/// Returns the text of a field's value in a JSON object. Parsing and encoding it would change numbers and white space.
String? rawField(String object, String name) {
  var depth = 0, from = 0, quoted = false, isWanted = false;
  for (var i = 0; i < object.length; i++) {
    switch (object[i]) {
      case r'\':
        i++;
      case '"':
        quoted = !quoted;
      case '{' || '[' when !quoted:
        if (depth++ == 0) from = i + 1;
      case '}' || ']' when !quoted && depth > 1:
        depth--;
      case ':' || ',' || '}' when !quoted && depth == 1:
        final part = object.substring(from, i);
        if (isWanted) return part;
        isWanted = object[i] == ':' && part.trim() == '"$name"';
        from = i + 1;
    }
  }
  return null;
}

/// Returns the texts of the objects in a JSON array. Parsing and encoding them would round large numbers.
List<String> splitArray(String array) {
  if (!array.startsWith('[') || !array.trimRight().endsWith(']')) throw const FormatException('not a JSON array');
  final texts = <String>[];
  var depth = 0, from = 0, quoted = false;
  for (var i = 0; i < array.length; i++) {
    switch (array[i]) {
      case r'\':
        i++;
      case '"':
        quoted = !quoted;
      case '{' when !quoted:
        if (depth++ == 0) from = i;
      case '}' when !quoted:
        if (--depth == 0) texts.add(array.substring(from, i + 1));
    }
  }
  return texts;
}
