package kula.connect;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.data.SchemaBuilder;
import org.apache.kafka.connect.errors.ConnectException;

/** The Connect schemas for one schema event. */
final class Table {
    /** The schemas of one topic. */
    record Shape(String topic, ColumnType key, ColumnType row, Schema envelope, long schemaBytes) {}

    private static final Schema SOURCE = SchemaBuilder.struct().name("kula.Source")
            .field("version", Schema.STRING_SCHEMA)
            .field("connector", Schema.STRING_SCHEMA)
            .field("ts_ms", Schema.INT64_SCHEMA)
            .field("ts_us", Schema.OPTIONAL_INT64_SCHEMA)
            .field("snapshot", Schema.STRING_SCHEMA)
            .field("keyspace", Schema.STRING_SCHEMA)
            .field("table", Schema.STRING_SCHEMA)
            .field("token_range", Schema.STRING_SCHEMA)
            .field("position", Schema.OPTIONAL_STRING_SCHEMA)
            .field("expires", Schema.OPTIONAL_STRING_SCHEMA)
            .build();
    private static final Schema DEBEZIUM_SOURCE = debeziumSource();

    private static final ColumnType TEXT = ColumnType.parse("text", Map.of());

    final boolean hasClustering;
    final List<String> partitionKey;
    final Shape rows;
    /** Null without static columns. */
    final Shape statics;
    /** The key of a range delete, and its member {@code range}. */
    final ColumnType rangeKey;
    final ColumnType range;
    /** Null unless the table is a bucket. */
    final ColumnType siblings;
    final Schema source;
    final Map<String, String> cqlTypes = new LinkedHashMap<>();
    /** A digest of what decides the bytes of a record's key, beside the key's values. */
    final String keyForm;

    private final Settings settings;
    private final Map<String, Object> event;
    private final boolean isDebezium;

    Table(Settings settings, Map<String, Object> event) {
        this(settings, event, settings.isDebezium);
    }

    Table(Settings settings, Map<String, Object> event, boolean isDebezium) {
        this.settings = settings;
        this.event = event;
        this.isDebezium = isDebezium;
        source = isDebezium ? DEBEZIUM_SOURCE : SOURCE;
        Json.list(event.get("columns")).stream().map(Json::object)
                .forEach(column -> cqlTypes.put((String) column.get("name"), (String) column.get("type")));
        String topic = settings.topic;
        String name = ColumnType.safeName((String) event.get("keyspace")) + "." + ColumnType.safeName((String) event.get("table"));
        Map<String, ColumnType> clustering = columns("clustering");
        hasClustering = !clustering.isEmpty();
        partitionKey = new ArrayList<>(columns("partition_key").keySet());

        ColumnType bound = ColumnType.struct(name + ".Bound", fields(
                "clustering", ColumnType.struct(name + ".Clustering", clustering),
                "inclusive", ColumnType.parse("boolean", Map.of()),
                "position", TEXT));
        range = ColumnType.struct(name + ".Range", fields("from", bound, "to", bound));
        rangeKey = ColumnType.key(name + ".RangeKey", fields(
                "__partition", ColumnType.struct(name + ".Partition", columns("partition_key")), "__from", TEXT, "__to", TEXT));
        siblings = !"causal".equals(event.get("kind")) ? null : ColumnType.array(ColumnType.struct("kula.Sibling", fields(
                "value", ColumnType.parse("blob", Map.of()),
                "content_type", TEXT,
                "timestamp", ColumnType.parse("bigint", Map.of()),
                "expires", TEXT)));

        Map<String, ColumnType> extras = hasClustering && !isDebezium ? Map.of("range", range)
                : siblings != null ? Map.of("siblings", siblings) : Map.of();
        rows = shape(topic, name, columns("partition_key", "clustering"), columns("partition_key", "clustering", "regular"), extras);
        statics = columns("static").isEmpty() ? null
                : shape(topic + ".static", name + ".statics", columns("partition_key"), columns("partition_key", "static"), Map.of());
        // The second outline has the fields of user types, which Debezium's format writes into a string.
        keyForm = Json.digest(rows.key().schema().fields().stream()
                .map(field -> List.of(field.name(), outline(field.schema()), outline(ColumnType.parse(cqlTypes.get(field.name()), userTypes()).schema())))
                .toList());
    }

    static boolean isStatic(Map<String, Object> change) {
        return "static".equals(change.get("op"));
    }

    /** Static columns that are all null count as a deleted row of their topic. */
    boolean isRemoval(Map<String, Object> change) {
        return isStatic(change) ? partitionKey.containsAll(Json.object(change.get("row")).keySet()) : "delete".equals(change.get("op"));
    }

    List<Object> partitionValues(Map<String, Object> change) {
        return partitionKey.stream().map(Json.object(change.get("key"))::get).toList();
    }

    /** Under another key, a record would neither replace nor delete the row that consumers have. */
    void checkKeyForm(String ofTopic) {
        if (!keyForm.equals(ofTopic)) {
            throw new ConnectException("the records' keys would differ from those in the topic, because a column or a user type of the primary key, "
                    + Settings.FORMAT + " or " + Settings.DECIMALS + " has changed. " + Offset.BEGIN_AGAIN);
        }
    }

    private static List<?> outline(Schema schema) {
        return switch (schema.type()) {
            case STRUCT -> schema.fields().stream().map(field -> List.of(field.name(), outline(field.schema()))).toList();
            case ARRAY, MAP -> List.of(schema.type().name(), outline(schema.valueSchema()));
            default -> List.of(schema.type().name(), String.valueOf(schema.name()));
        };
    }

    private static Schema debeziumSource() {
        SchemaBuilder source = SchemaBuilder.struct().name("kula.debezium.Source");
        SOURCE.fields().forEach(field -> source.field(field.name(), field.schema()));
        return source.field("name", Schema.STRING_SCHEMA).field("db", Schema.STRING_SCHEMA).field("ttls", Schema.OPTIONAL_STRING_SCHEMA).build();
    }

    private Map<String, Object> userTypes() {
        return Json.object(event.get("types"));
    }

    private Shape shape(
            String topic, String name, Map<String, ColumnType> key, Map<String, ColumnType> columns, Map<String, ColumnType> extras) {
        ColumnType row = ColumnType.struct(name + ".Value", columns);
        // Debezium's transformations recognize an envelope by the end of its name.
        SchemaBuilder envelope = SchemaBuilder.struct().name(name + ".Envelope")
                .field("before", row.schema())
                .field("after", row.schema())
                .field("source", source)
                .field("op", Schema.STRING_SCHEMA)
                .field("ts_ms", Schema.OPTIONAL_INT64_SCHEMA);
        extras.forEach((field, type) -> envelope.field(field, type.schema()));
        ColumnType keyType = ColumnType.key(name + ".Key", key);
        return new Shape(topic, keyType, row, envelope.build(), RecordSize.ofSchema(keyType.schema()) + RecordSize.ofSchema(envelope));
    }

    private Map<String, ColumnType> columns(String... kinds) {
        Map<String, ColumnType> columns = new LinkedHashMap<>();
        for (Object described : Json.list(event.get("columns"))) {
            Map<String, Object> column = Json.object(described);
            if (Set.of(kinds).contains((String) column.get("kind"))) {
                String type = (String) column.get("type");
                boolean isKey = Set.of("partition_key", "clustering").contains((String) column.get("kind"));
                columns.put((String) column.get("name"),
                        isDebezium ? DebeziumTypes.of(type, userTypes(), isKey, settings.hasPreciseDecimals) : ColumnType.parse(type, userTypes()));
            }
        }
        return columns;
    }

    /** Names and types in turn. Unlike {@code Map.of}, it keeps their order, on which the bytes of a key depend. */
    private static Map<String, ColumnType> fields(Object... namesAndTypes) {
        Map<String, ColumnType> fields = new LinkedHashMap<>();
        for (int i = 0; i < namesAndTypes.length; i += 2) {
            fields.put((String) namesAndTypes[i], (ColumnType) namesAndTypes[i + 1]);
        }
        return fields;
    }
}
