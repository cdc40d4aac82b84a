package kula.connect;

import java.time.Instant;
import java.time.LocalDate;
import java.time.LocalTime;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Function;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.apache.kafka.connect.data.Date;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.data.SchemaBuilder;
import org.apache.kafka.connect.data.Struct;
import org.apache.kafka.connect.data.Timestamp;
import org.apache.kafka.connect.errors.DataException;

/** A CQL type as a Connect schema, with the conversion of the feed's JSON to its values. */
record ColumnType(Schema schema, Function<Object, Object> conversion) {
    private static final Pattern WORD = Pattern.compile("\"(?:[^\"]|\"\")*\"|\\w+|\\S");
    private static final long DAY_MS = 86_400_000;

    /** Reads a type as CQL writes it. {@code userTypes} is the member {@code types} of a schema event. */
    static ColumnType parse(String text, Map<String, Object> userTypes) {
        return new Parser(text, userTypes).type();
    }

    Object convert(Object json) {
        // CQL allows a value of no bytes in every type, and only text and blobs can show it.
        boolean isEmpty = "".equals(json) && schema.type() != Schema.Type.STRING && schema.type() != Schema.Type.BYTES;
        return json == null || isEmpty ? null : conversion.apply(json);
    }

    /** A struct of named members. Those that the JSON lacks are null. */
    static ColumnType struct(String name, Map<String, ColumnType> fields) {
        return struct(SchemaBuilder.struct().name(name).optional(), fields);
    }

    /** A struct that is never null itself. */
    static ColumnType key(String name, Map<String, ColumnType> fields) {
        return struct(SchemaBuilder.struct().name(name), fields);
    }

    private static ColumnType struct(SchemaBuilder builder, Map<String, ColumnType> fields) {
        fields.forEach((field, type) -> builder.field(field, type.schema));
        Schema schema = builder.build();
        return new ColumnType(schema, json -> {
            Struct struct = new Struct(schema);
            fields.forEach((field, type) -> struct.put(field, type.convert(Json.object(json).get(field))));
            return struct;
        });
    }

    static ColumnType array(ColumnType element) {
        return new ColumnType(SchemaBuilder.array(element.schema).optional().build(),
                json -> Json.list(json).stream().map(element::convert).toList());
    }

    /** A name that Avro takes as one part of a schema's name. */
    static String safeName(String name) {
        return name.replaceAll("\\W", "_").replaceFirst("^(?=\\d)", "_");
    }

    private static ColumnType map(ColumnType value) {
        return new ColumnType(SchemaBuilder.map(Schema.STRING_SCHEMA, value.schema).optional().build(), json -> {
            Map<String, Object> entries = new LinkedHashMap<>();
            Json.object(json).forEach((key, entry) -> entries.put(key, value.convert(entry)));
            return entries;
        });
    }

    private static ColumnType tuple(String name, List<ColumnType> parts) {
        Map<String, ColumnType> fields = new LinkedHashMap<>();
        parts.forEach(part -> fields.put("field" + (fields.size() + 1), part));
        ColumnType struct = struct(name, fields);
        return new ColumnType(struct.schema, json -> {
            Map<String, Object> members = new LinkedHashMap<>();
            Json.list(json).forEach(part -> members.put("field" + (members.size() + 1), part));
            return struct.convert(members);
        });
    }

    private static ColumnType scalar(SchemaBuilder schema, Function<String, Object> read) {
        // The schema event calls the value of a map or a cart text, and its rows have a JSON object.
        return new ColumnType(schema.optional().build(), json -> read.apply(json instanceof String s ? s : Json.write(json)));
    }

    private static ColumnType scalar(String name) {
        return switch (name) {
            case "tinyint" -> scalar(SchemaBuilder.int8(), Byte::valueOf);
            case "smallint" -> scalar(SchemaBuilder.int16(), Short::valueOf);
            case "int" -> scalar(SchemaBuilder.int32(), Integer::valueOf);
            case "bigint", "counter" -> scalar(SchemaBuilder.int64(), Long::valueOf);
            case "float" -> scalar(SchemaBuilder.float32(), Float::valueOf);
            case "double" -> scalar(SchemaBuilder.float64(), Double::valueOf);
            case "boolean" -> scalar(SchemaBuilder.bool(), Boolean::valueOf);
            case "blob" -> scalar(SchemaBuilder.bytes(), text -> HexFormat.of().parseHex(text, 2, text.length()));
            case "timestamp" -> scalar(Timestamp.builder(), text -> new java.util.Date(millis(text)));
            case "date" -> scalar(Date.builder(), text -> new java.util.Date(days(text) * DAY_MS));
            case "time" -> scalar(SchemaBuilder.int64().name("io.debezium.time.NanoTime"),
                    text -> LocalTime.parse(text).toNanoOfDay());
            // Connect's decimals have one scale for a whole column, so decimal and varint stay text too.
            default -> scalar(SchemaBuilder.string(), text -> text);
        };
    }

    /** A time too far away for a calendar is written as its number. */
    static long millis(String text) {
        return text.matches("-?\\d+") ? Long.parseLong(text) : Instant.parse(text).toEpochMilli();
    }

    /** As a number, a date counts from 2^31 days before 1970. */
    static long days(String text) {
        return text.matches("\\d+") ? Long.parseLong(text) + Integer.MIN_VALUE : LocalDate.parse(text).toEpochDay();
    }

    private static final class Parser {
        private final String text;
        private final Map<String, Object> userTypes;
        private final List<String> words = new ArrayList<>();
        private int at;

        Parser(String text, Map<String, Object> userTypes) {
            this.text = text;
            this.userTypes = userTypes;
            for (Matcher matcher = WORD.matcher(text); matcher.find();) {
                words.add(matcher.group());
            }
        }

        ColumnType type() {
            int start = at;
            String name = next();
            if (at == words.size() || !words.get(at).equals("<")) {
                return named(name);
            }
            List<ColumnType> parts = new ArrayList<>();
            while (!next().equals(">")) {
                parts.add(type());
            }
            return switch (name) {
                case "frozen" -> parts.get(0);
                case "list", "set", "vector" -> array(parts.get(0));
                case "map" -> map(parts.get(1));
                case "tuple" -> tuple("kula.tuple." + safeName(String.join("", words.subList(start, at))), parts);
                default -> scalar(name);
            };
        }

        private ColumnType named(String word) {
            boolean isQuoted = word.startsWith("\"");
            String name = isQuoted ? word.substring(1, word.length() - 1).replace("\"\"", "\"") : word;
            if (!userTypes.containsKey(name)) {
                return scalar(name);
            }
            // No type contains itself, so within it the name can only mean a native type.
            Map<String, Object> others = new LinkedHashMap<>(userTypes);
            Map<String, ColumnType> fields = new LinkedHashMap<>();
            for (Object described : Json.list(others.remove(name))) {
                Map<String, Object> field = Json.object(described);
                fields.put((String) field.get("name"), parse((String) field.get("type"), others));
            }
            return struct("kula.type." + safeName(name), fields);
        }

        private String next() {
            if (at == words.size()) {
                throw new DataException("cannot read the type " + text);
            }
            return words.get(at++);
        }
    }
}
