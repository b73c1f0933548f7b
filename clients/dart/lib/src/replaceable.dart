/// A socket that can tell the node that the client connects again, so that its held keys stay until then.
abstract interface class Replaceable {
  static const closeCode = 4000;

  void closeToReconnect();
}
