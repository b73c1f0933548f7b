"""Google's library parses generated JSON for generated Protobuf schemas, and Confluent's serializer writes it."""

import importlib.resources
import json
import pathlib
import tempfile

from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory
from google.protobuf.internal import api_implementation
from grpc_tools import protoc

from cases import CONTEXT, emit, new_registry, rng

SCALARS = {
    "int32": [0, 1, -1, 300], "sint64": ["0", "-5", "9007199254740993"], "fixed32": [0, 7], "bool": [False, True],
    "string": ["", "anna", "é"], "bytes": ["", "AP8="], "double": [0, 1.5, "NaN"], "float": [0, -0.25, "NaN"],
    "E": ["A", "B", "A", "B", 0, 5, 7],
}
# Most of these texts are also valid Base64.
BUILT_IN = {
    "StringValue": ("wrappers", ["paid", ""]), "BytesValue": ("wrappers", ["CAE="]),
    "Int64Value": ("wrappers", ["1234"]),
    "BoolValue": ("wrappers", [True]), "Duration": ("duration", ["100s"]), "FieldMask": ("field_mask", ["name"]),
    "Timestamp": ("timestamp", ["2023-11-14T22:13:20Z"]), "Value": ("struct", ["paid", 1.5]),
    "Struct": ("struct", [{"a": "b"}]),
}
ANY = "google.protobuf.Any"
# The implementation in C writes extensions last. That in pure Python sorts them among the fields, as Java does.
SORTS_EXTENSIONS = api_implementation.Type() == "python"


def generate_schema():
    """Returns the text of a file with the message M, and the name, shape and type of each field."""
    syntax = rng.choice(["proto2", "proto3", "2023"])
    lines = ['edition = "2023";' if syntax == "2023" else f'syntax = "{syntax}";']
    files = ["any"] + [name for name in sorted({file for file, _ in BUILT_IN.values()}) if rng.random() < 0.7]
    lines += [f'import "google/protobuf/{name}.proto";' for name in files]
    closed = "option features.enum_type = CLOSED;" if syntax == "2023" and rng.random() < 0.5 else ""
    optional = "optional" if syntax == "proto2" else ""
    numbers = rng.sample(range(1, 40), 9)
    extension = numbers.pop() if SORTS_EXTENSIONS else 50
    fields, oneofs = [], {"first": "", "second": ""}
    lines.append("message M {")
    for number in numbers:
        name, kind = f"f{number}", rng.choice([*SCALARS, "E", "M", "M", ANY, ANY])
        shape = rng.choice(["single", "single", "list", "map", *oneofs])
        fields.append((name, shape, kind))
        if shape in oneofs:
            oneofs[shape] += f"{kind} {name} = {number}; "
        else:
            declared = {"single": f"{optional} {kind}", "list": f"repeated {kind}", "map": f"map<string, {kind}>"}
            lines.append(f"{declared[shape]} {name} = {number};")
    lines += [f"oneof {name} {{ {members} }}" for name, members in oneofs.items() if members]
    if syntax != "proto3":
        kind = rng.choice(["int32", "E", "M", ANY])
        fields.append(("[M.more]", "single", kind))
        lines.append(f"extensions {extension}; extend M {{ {optional} {kind} more = {extension}; }}")
    lines.append(f"}} enum E {{ {closed} A = 0; B = 5; }}")
    return "\n".join(lines), fields


def generate_message(fields, depth):
    message, chosen = {}, set()
    for name, shape, kind in rng.sample(fields, rng.randrange(len(fields)) if depth < 3 else 0):
        if shape == "list":
            message[name] = [generate_value(fields, kind, depth) for _ in range(rng.randrange(3))]
        elif shape == "map":  # The libraries agree on no order for several entries.
            message[name] = {"key": generate_value(fields, kind, depth)}
        elif shape == "single" or shape not in chosen:
            message[name] = generate_value(fields, kind, depth)
            chosen.add(shape)
    return message


def generate_value(fields, kind, depth):
    if kind in SCALARS:
        return rng.choice(SCALARS[kind])
    if kind == "M":
        return generate_message(fields, depth + 1)
    name = rng.choice([*BUILT_IN, "M", "M", "M", "M", "Any"])
    if name == "M":
        return {"@type": "type.googleapis.com/M", **generate_message(fields, depth + 1)}
    value = generate_value(fields, ANY, depth + 1) if name == "Any" else rng.choice(BUILT_IN[name][1])
    return {"@type": "type.googleapis.com/google.protobuf." + name, "value": value}


def compile_schema(text):
    """Returns a pool that has only the file and its imports."""
    with tempfile.TemporaryDirectory() as folder:
        source, compiled = pathlib.Path(folder, "m.proto"), pathlib.Path(folder, "m.binpb")
        source.write_text(text)
        built_in = importlib.resources.files("grpc_tools") / "_proto"
        if protoc.main(["protoc", f"-I{folder}", f"-I{built_in}", "--include_imports", f"-o{compiled}", str(source)]):
            raise ValueError(text)
        pool = descriptor_pool.DescriptorPool()
        for file in descriptor_pb2.FileDescriptorSet.FromString(compiled.read_bytes()).file:
            pool.AddSerializedFile(file.SerializeToString())
    return pool


for _ in range(40):
    text, fields = generate_schema()
    pool = compile_schema(text)
    M = message_factory.GetMessageClassesForFiles(["m.proto"], pool)["M"]
    serialize = ProtobufSerializer(M, new_registry())
    answer = {"schemaType": "PROTOBUF", "schema": text}
    for _ in range(25):
        published = generate_message(fields, 0)
        try:
            message = json_format.Parse(json.dumps(published), M(), descriptor_pool=pool)
        except json_format.ParseError:
            emit(answer, published, None, refusal="closed enum|to publish an Any")
            continue
        read = json_format.MessageToDict(message, always_print_fields_with_no_presence=True, descriptor_pool=pool)
        emit(answer, published, serialize(message, CONTEXT), read=read)
