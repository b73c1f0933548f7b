"""Confluent's serializers write a secret under generated rules. Nodes must refuse exactly where those encrypt it."""

import copy
import json

from confluent_kafka.schema_registry import Schema
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.rule_registry import RuleRegistry
from confluent_kafka.schema_registry.rules.encryption.encrypt_executor import (
    EncryptionExecutor,
    FieldEncryptionExecutor,
)
from confluent_kafka.schema_registry.rules.encryption.localkms.local_driver import LocalKmsDriver

from cases import CONTEXT, SUBJECT, emit, new_registry, rng

SECRET = "X1234567"
VALUE = {"person": {"passport": SECRET}}
LocalKmsDriver.register()


def generate_rules():
    whole = rng.random() < 0.25
    rule = {
        "name": "hide", "kind": "TRANSFORM", "type": "ENCRYPT_PAYLOAD" if whole else "ENCRYPT",
        "mode": rng.choice(["WRITEREAD", "WRITEREAD", "WRITE", "READ"]), "disabled": rng.random() < 0.15,
        "tags": rng.choice([["PII"], ["PII"], ["PCI", "PII"], ["PCI"], []]),
        "params": {"encrypt.kek.name": "people", "encrypt.kms.type": "local-kms", "encrypt.kms.key.id": "key"},
    }
    rules = {"encodingRules" if whole else "domainRules": [rule]}
    if rng.random() < 0.4:
        rules["enableAt"] = rng.choice(["ALL", "CLIENT", "GATEWAY", "SERVER", "NONE"])
    return rules


def generate_schemas():
    """Returns the registry's answers for the topic's schema, and for the one that it refers to or None."""
    place_of_tag = rng.choice(["field", "field", "metadata", "nowhere"])
    tags = {"confluent:tags": ["PII"]} if place_of_tag == "field" else {}
    kind, refers = rng.choice(["AVRO", "JSON"]), rng.random() < 0.4
    if kind == "AVRO":
        person = {"type": "record", "name": "Person", "fields": [{"name": "passport", "type": "string", **tags}]}
        field = {"name": "person", "type": "Person" if refers else person}
        root = {"type": "record", "name": "Root", "fields": [field]}
    else:
        person = {"type": "object", "properties": {"passport": {"type": "string", **tags}}}
        root = {"type": "object", "properties": {"person": {"$ref": "Person"} if refers else person}}
    answer, referenced = {"schemaType": kind, "schema": json.dumps(root)}, None
    if place_of_tag == "metadata":
        answer["metadata"] = {"tags": {"**.passport": ["PII"]}}
    if refers:
        answer["references"] = [{"name": "Person", "subject": "referenced", "version": 1}]
        referenced = {"schemaType": kind, "schema": json.dumps(person)}
    (referenced if refers and rng.random() < 0.3 else answer)["ruleSet"] = generate_rules()
    return answer, referenced


for _ in range(150):
    answer, referenced = generate_schemas()
    registry, executors = new_registry(), RuleRegistry()
    executors.register_executor(FieldEncryptionExecutor())
    executors.register_executor(EncryptionExecutor())
    if referenced:
        registry.register_schema("referenced", Schema.from_dict(referenced))
    registry.register_schema(SUBJECT, Schema.from_dict(answer))
    options = {"conf": {"auto.register.schemas": False, "use.latest.version": True},
               "rule_conf": {"secret": "of this test"}, "rule_registry": executors}
    if answer["schemaType"] == "AVRO":
        serialize = AvroSerializer(registry, None, **options)
    else:
        compact = json.JSONEncoder(separators=(",", ":")).encode
        serialize = JSONSerializer(None, registry, json_encode=compact, **options)
    written = serialize(copy.deepcopy(VALUE), CONTEXT)
    if SECRET.encode() in written:
        emit(answer, VALUE, written, read=VALUE, referenced=referenced)
    else:
        emit(answer, VALUE, None, refusal="has the rule", referenced=referenced)
