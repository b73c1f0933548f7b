import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.*;
import com.google.protobuf.*;
import java.io.ByteArrayOutputStream;
import java.math.BigDecimal;
import java.net.URI;
import java.net.http.*;
import java.nio.ByteBuffer;
import java.time.*;
import java.util.*;
import org.apache.avro.*;
import org.apache.avro.data.TimeConversions;
import org.apache.avro.generic.*;
import org.apache.avro.io.*;
import org.apache.avro.message.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.*;
import shop.*;

// What a company has beside Kafka: it writes orders in Avro and payments in Protobuf, by the libraries for Java, and reads them. The
// five bytes in front, and what stands behind them for Protobuf, are those of Confluent's serializers.
public class Company {
  static final ObjectMapper json = new ObjectMapper();
  static final GenericData types = new GenericData();
  static final Schema LONG = Schema.create(Schema.Type.LONG); // the keys of payments
  static String registry;
  static boolean hasRegistry, isSingleObject;

  public static void main(String[] args) throws Exception {
    registry = args[1];
    hasRegistry = registry.startsWith("http");
    isSingleObject = registry.equals("avro-single-object");
    types.addLogicalTypeConversion(new Conversions.DecimalConversion());
    types.addLogicalTypeConversion(new Conversions.UUIDConversion());
    types.addLogicalTypeConversion(new TimeConversions.DateConversion());
    types.addLogicalTypeConversion(new TimeConversions.TimestampMillisConversion());
    if (args[0].equals("write")) write(args[2], args[3], args[4]);
    else read(args[2], args[3], args[4]);
  }

  // ---- writing

  static void write(String brokers, String orders, String payments) throws Exception {
    Schema.Parser first = new Schema.Parser(), second = new Schema.Parser();
    Schema customer = first.parse(text("customer.avsc"));
    second.parse(text("customer.avsc"));
    Schema old = first.parse(text("order-1.avsc")), now = second.parse(text("order-2.avsc"));
    register("customer", "AVRO", text("customer.avsc"));
    int oldId = register(orders + "-value", "AVRO", text("order-1.avsc"), "shop.Customer", "customer");

    GenericRecord ann = new GenericRecordBuilder(customer).set("number", 9007199254740993L).set("name", "Ann \"A\" Müller").build();
    GenericRecord bob = new GenericRecordBuilder(customer).set("number", -1L).set("name", "")
        .set("card", UUID.fromString("123e4567-e89b-12d3-a456-426614174000")).build();
    Instant at = Instant.parse("2023-11-14T22:13:20.007Z");

    try (var to = new KafkaProducer<>(Map.<String, Object>of("bootstrap.servers", brokers), new ByteArraySerializer(), new ByteArraySerializer())) {
      to.send(new ProducerRecord<>(orders, "o1".getBytes(), avro(oldId, old, new GenericRecordBuilder(old)
          .set("id", 1L).set("customer", ann).set("total", new BigDecimal("1234567890.10")).set("at", at).build())));
      Schema line = old.getField("lines").schema().getElementType();
      to.send(new ProducerRecord<>(orders, "o2".getBytes(), avro(oldId, old, new GenericRecordBuilder(old)
          .set("id", 2L).set("customer", bob).set("total", new BigDecimal("-0.05")).set("at", Instant.ofEpochMilli(-1))
          .set("state", new GenericData.EnumSymbol(old.getField("state").schema(), "PAID")).set("due", LocalDate.of(2024, 2, 29))
          .set("lines", List.of(new GenericRecordBuilder(line).set("sku", "a").build(), new GenericRecordBuilder(line).set("sku", "b").set("count", 7).build()))
          .set("source", ann).build())));
      // Another version while the old one is still in use.
      int nowId = register(orders + "-value", "AVRO", text("order-2.avsc"), "shop.Customer", "customer");
      to.send(new ProducerRecord<>(orders, "o3".getBytes(), avro(nowId, now, new GenericRecordBuilder(now)
          .set("id", 3L).set("customer", bob).set("total", new BigDecimal("0.00")).set("at", at).build())));
      to.send(new ProducerRecord<>(orders, "o4".getBytes(), avro(oldId, old, new GenericRecordBuilder(old)
          .set("id", 4L).set("customer", bob).set("total", new BigDecimal("9.99")).set("at", at).set("source", 42L).build())));
      to.send(new ProducerRecord<>(orders, "o1".getBytes(), null));

      register("money", "PROTOBUF", text("money.proto"));
      int id = register(payments + "-value", "PROTOBUF", text("payment.proto"), "money.proto", "money");
      int keyId = register(payments + "-key", "AVRO", "\"long\"");
      byte[] one = avro(keyId, LONG, 1L), two = avro(keyId, LONG, 2L);
      Money euro = Money.newBuilder().setCurrency("EUR").setCents(9007199254740993L).build();
      to.send(new ProducerRecord<>(payments, one, protobuf(id, Payment.newBuilder().setId(1).setAmount(euro).setMethod(Payment.Method.CARD)
          .setCustomer("Ann").setAt(Timestamp.newBuilder().setSeconds(at.getEpochSecond()).setNanos(at.getNano())).putTags("a", "b")
          .addRefunds(Refund.newBuilder().setPayment(1)).build())));
      to.send(new ProducerRecord<>(payments, two, protobuf(id, Payment.newBuilder().setCompanyNumber(0).setNote("").build())));
      // Only the prefix of a registry lets one topic have two kinds of messages.
      if (hasRegistry) to.send(new ProducerRecord<>(payments, one, protobuf(id, Refund.newBuilder().setPayment(1).setAmount(euro).build())));
    }
  }

  static byte[] avro(int id, Schema schema, Object value) throws Exception {
    ByteArrayOutputStream out = new ByteArrayOutputStream();
    if (isSingleObject) {
      new BinaryMessageEncoder<>(types, schema).encode(value, out);
      return out.toByteArray();
    }
    if (hasRegistry) out.write(ByteBuffer.allocate(5).put((byte) 0).putInt(id).array());
    BinaryEncoder to = EncoderFactory.get().binaryEncoder(out, null);
    new GenericDatumWriter<>(schema, types).write(value, to);
    to.flush();
    return out.toByteArray();
  }

  static byte[] protobuf(int id, Message value) throws Exception {
    if (!hasRegistry) return value.toByteArray();
    ByteArrayOutputStream out = new ByteArrayOutputStream();
    out.write(ByteBuffer.allocate(5).put((byte) 0).putInt(id).array());
    CodedOutputStream to = CodedOutputStream.newInstance(out);
    int at = value.getDescriptorForType().getIndex();
    if (at == 0) to.writeSInt32NoTag(0); // short for the first message
    else {
      to.writeSInt32NoTag(1);
      to.writeSInt32NoTag(at);
    }
    value.writeTo(to);
    to.flush();
    return out.toByteArray();
  }

  // ---- reading: a line for each record

  static void read(String brokers, String orders, String payments) throws Exception {
    try (var from = new KafkaConsumer<>(Map.<String, Object>of("bootstrap.servers", brokers), new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
      for (String topic : List.of(orders, payments)) {
        TopicPartition p = new TopicPartition(topic, 0);
        from.assign(List.of(p));
        from.seekToBeginning(List.of(p));
        long end = from.endOffsets(List.of(p)).get(p);
        if (!hasRegistry) from.seek(p, end - 1); // Earlier records have another version, and plain Avro does not say which.
        while (from.position(p) < end)
          for (ConsumerRecord<byte[], byte[]> r : from.poll(java.time.Duration.ofSeconds(1)))
            System.out.println(topic.equals(orders) ? new String(r.key()) + " " + (r.value() == null ? null : order(r.value()))
                : avro(r.key(), LONG) + " " + payment(r.value()));
      }
    }
  }

  // An order as the second version has it, whichever it was written with.
  static Object order(byte[] value) throws Exception {
    Schema.Parser parser = new Schema.Parser();
    parser.parse(text("customer.avsc"));
    return avro(value, parser.parse(text("order-2.avsc")));
  }

  static Object avro(byte[] value, Schema as) throws Exception {
    if (isSingleObject) return new BinaryMessageDecoder<>(types, as).decode(value);
    if (!hasRegistry) return new RawMessageDecoder<>(types, as).decode(value);
    return new GenericDatumReader<>(written(ByteBuffer.wrap(value).getInt(1)), as, types)
        .read(null, DecoderFactory.get().binaryDecoder(value, 5, value.length - 5, null));
  }

  static String payment(byte[] value) throws Exception {
    if (!hasRegistry) return TextFormat.printer().emittingSingleLine(true).printToString(Payment.parseFrom(value));
    CodedInputStream from = CodedInputStream.newInstance(value, 5, value.length - 5);
    int at = 0;
    for (int n = from.readSInt32(); n > 0; n--) at = from.readSInt32();
    Message m = at == 0 ? Refund.parseFrom(from) : Payment.parseFrom(from);
    return TextFormat.printer().emittingSingleLine(true).printToString(m);
  }

  // ---- the registry

  static Schema written(int id) throws Exception {
    JsonNode found = ask(HttpRequest.newBuilder(URI.create(registry + "/schemas/ids/" + id)));
    Schema.Parser parser = new Schema.Parser();
    for (JsonNode r : found.path("references"))
      parser.parse(ask(HttpRequest.newBuilder(URI.create(registry + "/subjects/" + r.get("subject").asText() + "/versions/" + r.get("version")))).get("schema").asText());
    return parser.parse(found.get("schema").asText());
  }

  // Registers a schema that refers to others, given by their name and subject.
  static int register(String subject, String type, String text, String... references) throws Exception {
    if (!hasRegistry) return 0;
    ObjectNode body = json.createObjectNode().put("schemaType", type).put("schema", text);
    ArrayNode refs = body.putArray("references");
    for (int i = 0; i < references.length; i += 2) refs.addObject().put("name", references[i]).put("subject", references[i + 1]).put("version", 1);
    return ask(HttpRequest.newBuilder(URI.create(registry + "/subjects/" + subject + "/versions"))
        .header("Content-Type", "application/json").POST(HttpRequest.BodyPublishers.ofString(body.toString()))).get("id").asInt();
  }

  static JsonNode ask(HttpRequest.Builder question) throws Exception {
    HttpResponse<String> answer = HttpClient.newHttpClient().send(question.build(), HttpResponse.BodyHandlers.ofString());
    if (answer.statusCode() != 200) throw new IllegalStateException(answer.uri() + ": " + answer.statusCode() + " " + answer.body());
    return json.readTree(answer.body());
  }

  static String text(String file) throws Exception {
    try (var in = Company.class.getResourceAsStream("/" + file)) {
      return new String(in.readAllBytes(), java.nio.charset.StandardCharsets.UTF_8);
    }
  }
}
