package kula.connect;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.data.SchemaBuilder;

/** The Connect schemas for one schema event. */
final class Table {
    /** The schemas of one topic. */
    record Shape(String topic, ColumnType key, ColumnType row, Schema envelope) {}

    static final Schema SOURCE = SchemaBuilder.struct().name("kula.Source")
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

    private final Map<String, Object> event;

    Table(String topic, Map<String, Object> event) {
        this.event = event;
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

        Map<String, ColumnType> extras = hasClustering ? Map.of("range", range) : siblings != null ? Map.of("siblings", siblings) : Map.of();
        rows = shape(topic, name, columns("partition_key", "clustering"), columns("partition_key", "clustering", "regular"), extras);
        statics = columns("static").isEmpty() ? null
                : shape(topic + ".static", name + ".statics", columns("partition_key"), columns("partition_key", "static"), Map.of());
    }

    private static Shape shape(
            String topic, String name, Map<String, ColumnType> key, Map<String, ColumnType> columns, Map<String, ColumnType> extras) {
        ColumnType row = ColumnType.struct(name + ".Value", columns);
        // Debezium's transformations recognize an envelope by the end of its name.
        SchemaBuilder envelope = SchemaBuilder.struct().name(name + ".Envelope")
                .field("before", row.schema())
                .field("after", row.schema())
                .field("source", SOURCE)
                .field("op", Schema.STRING_SCHEMA)
                .field("ts_ms", Schema.OPTIONAL_INT64_SCHEMA);
        extras.forEach((field, type) -> envelope.field(field, type.schema()));
        return new Shape(topic, ColumnType.key(name + ".Key", key), row, envelope.build());
    }

    private Map<String, ColumnType> columns(String... kinds) {
        Map<String, ColumnType> columns = new LinkedHashMap<>();
        for (Object described : Json.list(event.get("columns"))) {
            Map<String, Object> column = Json.object(described);
            if (Set.of(kinds).contains((String) column.get("kind"))) {
                columns.put((String) column.get("name"), ColumnType.parse((String) column.get("type"), Json.object(event.get("types"))));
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
