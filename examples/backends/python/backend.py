"""Books seats for requests such as {"book": 2} on /commands/SHOW. See docs/requests.md.

It needs Python 3.15.

pip install -r requirements.txt && python3 backend.py 127.0.0.1:9092 seats.db
"""

import json
import sqlite3
import sys

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer

REQUESTS = "commands"
REPLIES = "replies"  # Never take this from a request: clients choose its headers.
SEATS = 10


def book(db: sqlite3.Connection, show: bytes, value: bytes) -> dict[str, int | str]:
    """Makes the change. What a client can get wrong is a refusal: an exception would stop all later requests."""
    try:
        count = json.loads(value)["book"]
    except ValueError, TypeError, KeyError, RecursionError:
        count = None
    if type(count) is not int or not 0 < count <= SEATS or not 0 < len(show) <= 100:
        return {"refused": "Name a show, and book 1 to 10 seats."}
    row = db.execute("SELECT free FROM shows WHERE name = ?", (show,)).fetchone()
    free: int = row[0] if row else SEATS
    if count > free:
        return {"refused": "Too few seats are left."}
    db.execute("REPLACE INTO shows VALUES (?, ?)", (show, free - count))
    return {"left": free - count}


def reply_once(db: sqlite3.Connection, key: bytes, request: Message) -> str:
    """Stores the reply in the transaction of the change, so that a repeat finds both or neither."""
    with db:
        db.execute("BEGIN IMMEDIATE")
        if row := db.execute("SELECT reply FROM replies WHERE key = ?", (key,)).fetchone():
            return str(row[0])
        reply = json.dumps(book(db, request.key() or b"", request.value() or b""), separators=(",", ":"))
        db.execute("INSERT INTO replies VALUES (?, ?)", (key, reply))
        return reply


def reply_key(request: Message) -> bytes | None:
    """Returns None for a record that nobody can be waiting for."""
    headers = dict(request.headers() or [])
    user, mid = headers.get("tidewire-user"), headers.get("tidewire-mid")
    if not isinstance(user, bytes) or not isinstance(mid, bytes):
        return None
    # The replies to a user such as anna/b would be among Anna's.
    if not user or not mid or b"/" in user or len(user + mid) >= 2048:
        return None
    return user + b"/" + mid


def check_delivery(error: KafkaError | None, _: Message) -> None:
    if error:
        raise KafkaException(error)


def main(brokers: str, file: str) -> None:
    db = sqlite3.connect(file)
    db.execute("CREATE TABLE IF NOT EXISTS shows (name BLOB PRIMARY KEY, free INTEGER)")
    db.execute("CREATE TABLE IF NOT EXISTS replies (key BLOB PRIMARY KEY, reply TEXT)")
    # Nodes expect keys in the partitions that Java's producer would choose.
    producer = Producer({"bootstrap.servers": brokers, "partitioner": "murmur2_random", "enable.idempotence": True})
    consumer = Consumer(
        {
            "bootstrap.servers": brokers,
            "group.id": "seats-python",
            "session.timeout.ms": 6000,  # After a crash, Kafka waits this long for the old process.
            "heartbeat.interval.ms": 1000,
            "auto.offset.reset": "earliest",
            "enable.auto.commit": False,
        }
    )
    consumer.subscribe([REQUESTS])
    while True:
        request = consumer.poll(1)
        if request is None:
            continue
        if request.error():
            raise KafkaException(request.error())
        if key := reply_key(request):
            reply = reply_once(db, key, request)
            producer.produce(REPLIES, key=key, value=reply, on_delivery=check_delivery)
            producer.flush()
            print(key, reply, flush=True)
        # The offset comes last. After a crash at any earlier point, Kafka gives the request again.
        # So it does if the commit fails, as it may while another copy joins the group.
        try:
            consumer.commit(message=request, asynchronous=False)
        except KafkaException as error:
            print("commit an offset:", error, file=sys.stderr)


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit("usage: backend.py BROKERS DATABASE_FILE")
    try:
        main(sys.argv[1], sys.argv[2])
    except KeyboardInterrupt:
        pass
