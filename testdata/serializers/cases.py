"""The scripts beside this module print one case in each line, as JSON, for TestPythonSerializers.

Their registry, and the keys with which they encrypt, exist only in their own process.
"""

import json
import random
import sys

from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.serialization import MessageField, SerializationContext

rng = random.Random(int(sys.argv[1]))
CONTEXT = SerializationContext("topic", MessageField.VALUE)
SUBJECT = "topic-value"


def new_registry():
    # The mock opens no connection, and loading the CA certificates for each one would take most of the time.
    return SchemaRegistryClient.new_client({"url": "mock://", "ssl.ca.location": False})


def emit(schema, published, written, read=None, refusal="", referenced=None):
    """Prints a case.

    schema and referenced are the registry's answers. written has the library's bytes, or is None if the library
    refuses or encrypts. read is the value that apps must get of these bytes. refusal is a part of the error that
    nodes must give to the publish.
    """
    case = {"schema": schema, "referenced": referenced, "published": published, "read": read, "refusal": refusal}
    print(json.dumps(case | {"written": None if written is None else written.hex()}))
