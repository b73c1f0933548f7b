"""Confluent's AvroSerializer writes decimals: as the whole schema, in a union and in a record."""

import decimal
import json

from confluent_kafka.schema_registry.avro import AvroSerializer

from cases import CONTEXT, emit, new_registry, rng

decimal.getcontext().prec = 40

for scale in (0, 2, 9):
    of_bytes = {"type": "bytes", "logicalType": "decimal", "precision": 38, "scale": scale}
    record = {"type": "record", "name": "Key", "fields": [{"name": "id", "type": of_bytes}]}
    for schema in (of_bytes, ["null", of_bytes], record):
        serialize = AvroSerializer(new_registry(), json.dumps(schema))
        answer = {"schema": json.dumps(schema)}
        for _ in range(100):
            # The digits of the second and third kind start with what could be their length.
            unscaled = rng.choice([rng.randrange(-300, 300), rng.randrange(0x200, 0x300),
                                   rng.randrange(0x40000, 0x50000), rng.randrange(-10**37, 10**37)])
            number = decimal.Decimal(unscaled).scaleb(-scale)
            text = format(number, "f")
            if schema is of_bytes:
                # The serializer takes only bytes here. Kafka Connect gives it those of Java's BigInteger.
                digits = unscaled.to_bytes(max(unscaled, ~unscaled).bit_length() // 8 + 1, "big", signed=True)
                emit(answer, text, serialize(digits, CONTEXT), read=text, refusal="is only a decimal")
            elif unscaled < 0 and -unscaled == 1 << (-unscaled).bit_length() - 1:
                continue  # For -128 and the like, fastavro writes one byte more than Java, whose bytes nodes write.
            elif schema is record:
                emit(answer, {"id": text}, serialize({"id": number}, CONTEXT), read={"id": text})
            else:
                emit(answer, text, serialize(number, CONTEXT), read=text)
