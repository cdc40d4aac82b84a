package kula.connect;

import java.math.BigDecimal;
import java.time.Instant;
import java.util.Map;
import java.util.Set;
import java.util.function.Function;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.data.SchemaBuilder;
import org.apache.kafka.connect.data.Struct;

/** CQL's types as Debezium's logical types, by which its consumers choose the types of their columns. */
final class DebeziumTypes {
    private static final Pattern SEQUENCE = Pattern.compile("(?:frozen<)?(?:list|set|vector)<(\\w+)(?:, \\d+)?>+");
    /** SQL sinks take arrays of plain values only: neither structs, nor arrays, nor logical types. */
    private static final Set<String> ELEMENTS = Set.of("smallint", "int", "bigint", "float", "double", "boolean", "text", "ascii", "varchar");
    private static final Schema DECIMAL = SchemaBuilder.struct().name("io.debezium.data.VariableScaleDecimal").version(1).optional()
            .field("scale", Schema.INT32_SCHEMA)
            .field("value", Schema.BYTES_SCHEMA)
            .build();

    private DebeziumTypes() {}

    static ColumnType of(String type, Map<String, Object> userTypes, boolean isKey, boolean hasPreciseDecimals) {
        ColumnType plain = ColumnType.parse(type, userTypes);
        if (!plain.schema().type().isPrimitive()) {
            if (isKey) {
                // SQL databases take no JSON column into a primary key.
                return new ColumnType(Schema.OPTIONAL_STRING_SCHEMA, Json::write);
            }
            Matcher sequence = SEQUENCE.matcher(type);
            return sequence.matches() && ELEMENTS.contains(sequence.group(1)) ? plain : logical(SchemaBuilder.string(), "data.Json", Json::write);
        }
        return switch (type) {
            case "timestamp" -> logical(SchemaBuilder.string(), "time.ZonedTimestamp",
                    json -> Instant.ofEpochMilli(ColumnType.millis(json.toString())).toString());
            case "date" -> logical(SchemaBuilder.int32(), "time.Date", json -> Math.toIntExact(ColumnType.days(json.toString())));
            case "uuid", "timeuuid" -> logical(SchemaBuilder.string(), "data.Uuid", Object::toString);
            case "tinyint" -> ColumnType.parse("smallint", Map.of());
            case "decimal", "varint" -> hasPreciseDecimals
                    ? new ColumnType(DECIMAL, DebeziumTypes::decimal)
                    : new ColumnType(plain.schema(), unlessEmpty(Object::toString));
            default -> plain;
        };
    }

    private static ColumnType logical(SchemaBuilder schema, String name, Function<Object, Object> conversion) {
        return new ColumnType(schema.name("io.debezium." + name).version(1).optional().build(), unlessEmpty(conversion));
    }

    /** A consumer parses these strings, and would fail at CQL's value of no bytes. */
    private static Function<Object, Object> unlessEmpty(Function<Object, Object> conversion) {
        return json -> "".equals(json) ? null : conversion.apply(json);
    }

    private static Struct decimal(Object json) {
        BigDecimal number = new BigDecimal(json.toString());
        return new Struct(DECIMAL).put("scale", number.scale()).put("value", number.unscaledValue().toByteArray());
    }
}
