package kula.connect;

import java.util.Date;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.data.Struct;

/** Upper bounds of the bytes that Kafka's JSON converter writes. A task cannot ask the worker's converter, and binary ones write less. */
final class RecordSize {
    /** The headers of a batch and of a record, and the converter's wrapper. */
    static final int FRAMING = 256;
    private static final int SCHEMA_PUNCTUATION = 80;

    private RecordSize() {}

    static long ofSchema(Schema schema) {
        return SCHEMA_PUNCTUATION + of(Objects.requireNonNullElse(schema.name(), "")) + switch (schema.type()) {
            case STRUCT -> schema.fields().stream().mapToLong(field -> of(field.name()) + ofSchema(field.schema())).sum();
            case ARRAY -> ofSchema(schema.valueSchema());
            case MAP -> ofSchema(schema.keySchema()) + ofSchema(schema.valueSchema());
            default -> 0;
        };
    }

    static long of(Object value) {
        long bytes = 2;
        if (value instanceof String text) {
            for (int i = 0; i < text.length(); i++) {
                bytes += ofChar(text.charAt(i));
            }
        } else if (value instanceof Struct struct) {
            for (var field : struct.schema().fields()) {
                bytes += of(field.name()) + of(struct.get(field)) + 2;
            }
        } else if (value instanceof Map<?, ?> map) {
            bytes += map.entrySet().stream().mapToLong(entry -> of(entry.getKey()) + of(entry.getValue()) + 2).sum();
        } else if (value instanceof List<?> list) {
            bytes += list.stream().mapToLong(element -> of(element) + 1).sum();
        } else if (value instanceof byte[] blob) {
            bytes += (blob.length + 2L) / 3 * 4;
        } else {
            boolean isQuoted = value instanceof Number number && !Double.isFinite(number.doubleValue());
            return String.valueOf(value instanceof Date date ? date.getTime() : value).length() + (isQuoted ? 2 : 0);
        }
        return bytes;
    }

    private static int ofChar(char c) {
        if (c == '"' || c == '\\' || c == '\n' || c == '\r' || c == '\t') {
            return 2;
        }
        return c < ' ' || Character.isSurrogate(c) ? 6 : c < 0x80 ? 1 : c < 0x800 ? 2 : 3;
    }
}
