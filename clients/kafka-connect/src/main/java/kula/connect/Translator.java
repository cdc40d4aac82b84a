package kula.connect;

import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import java.util.zip.CRC32;
import kula.connect.Settings.Removal;
import kula.connect.Table.Shape;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.data.SchemaBuilder;
import org.apache.kafka.connect.data.Struct;
import org.apache.kafka.connect.errors.ConnectException;
import org.apache.kafka.connect.source.SourceRecord;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * Turns the events of one token range into records.
 *
 * <p>A record has the cursor of the last mark before it. Connect commits an offset only when Kafka has its record and all
 * earlier ones of the same source partition, so a committed cursor is never ahead of the topic.
 */
final class Translator {
    static final Set<String> ROW_EVENTS = Set.of("upsert", "delete", "static");
    private static final List<String> TTL_MEMBERS = List.of("expiries", "element_expiries", "marker", "marker_expires");
    private static final Logger LOG = LoggerFactory.getLogger(Translator.class);
    private static final Schema FEED_KEY = SchemaBuilder.struct().name("kula.FeedKey")
            .field("__table", Schema.STRING_SCHEMA)
            .field("__token_range", Schema.STRING_SCHEMA)
            .build();
    private static final Schema HEARTBEAT = SchemaBuilder.struct().name("kula.Heartbeat")
            .field("ts_ms", Schema.INT64_SCHEMA)
            .field("complete_until", Schema.OPTIONAL_STRING_SCHEMA)
            .field("covers", Schema.OPTIONAL_STRING_SCHEMA)
            .field("reason", Schema.OPTIONAL_STRING_SCHEMA)
            .build();

    private final Settings settings;
    private final TokenRange range;
    private final Map<String, Object> partition;
    private final LargeRows largeRows;
    private Offset offset;
    private Map<String, Object> offsetMap;
    private Table table;
    private long heartbeatDue = System.nanoTime();
    private long skippedRanges;

    Translator(Settings settings, TokenRange range, Offset offset) {
        this.settings = settings;
        this.range = range;
        this.partition = Offset.partition(settings, range.number());
        this.largeRows = new LargeRows(settings);
        moveTo(offset);
    }

    Offset offset() {
        return offset;
    }

    Table table() {
        return table;
    }

    List<SourceRecord> translate(Map<String, Object> event) {
        return switch (String.valueOf(event.get("op"))) {
            case "schema" -> {
                describe(event);
                yield List.of();
            }
            case "upsert", "delete", "static" -> change(event, null);
            case "replace" -> rangeDelete(event);
            case "truncate" -> truncate();
            // Debezium has a truncate only where somebody has truncated.
            case "reset", "drop" -> settings.truncates == Removal.RECORD && !settings.isDebezium ? removeAll() : List.of();
            case "unreadable" -> {
                LOG.warn("Skipped {}, which the nodes cannot show: {}", settings.nameRow(event), event.get("reason"));
                yield List.of();
            }
            case "mark" -> mark(event, 0);
            default -> List.of();
        };
    }

    /** The records of one of the {@link #ROW_EVENTS}. {@code before} is the row that the topic has, or null if none is known. */
    List<SourceRecord> change(Map<String, Object> event, Map<String, Object> before) {
        Shape shape = Table.isStatic(event) ? table.statics : table.rows;
        if (shape == null) {
            return List.of();
        }
        List<SourceRecord> records = table.isRemoval(event) ? delete(shape, event)
                : List.of(largeRows.fit(shape, event, () -> upsert(shape, event, opOfUpsert(before != null))));
        if (before != null) {
            largeRows.putBefore(shape, records.get(0), event, before);
        }
        return records;
    }

    private void describe(Map<String, Object> event) {
        table = new Table(settings, event);
        settings.check(table);
        if (offset.cursor() != null) {
            table.checkKeyForm(offset.keyForm() != null ? offset.keyForm() : new Table(settings, event, false).keyForm);
        }
    }

    /** Debezium's {@code u} promises the earlier row, so without one that format has {@code c}. */
    private String opOfUpsert(boolean hasBefore) {
        if (hasBefore) {
            return "u";
        }
        return offset.inSnapshot() ? "r" : settings.isDebezium ? "c" : "u";
    }

    private SourceRecord upsert(Shape shape, Map<String, Object> event, String op) {
        Struct value = envelope(shape, op, event).put("after", shape.row().convert(event.get("row")));
        if (table.siblings != null) {
            value.put("siblings", table.siblings.convert(event.get("siblings")));
        }
        return record(shape.topic(), kafkaPartition(event), key(shape, event), value);
    }

    private List<SourceRecord> delete(Shape shape, Map<String, Object> event) {
        Struct value = envelope(shape, "d", event).put("before", shape.row().convert(event.get("key")));
        Struct key = key(shape, event);
        Integer target = kafkaPartition(event);
        return List.of(record(shape.topic(), target, key, value), record(shape.topic(), target, key, null));
    }

    private List<SourceRecord> rangeDelete(Map<String, Object> event) {
        if (settings.rangeDeletes == Removal.FAIL) {
            throw stop("had a range or partition delete", Settings.RANGE_DELETES);
        }
        if (settings.rangeDeletes == Removal.SKIP) {
            if (Long.bitCount(++skippedRanges) == 1) {
                LOG.warn("Skipped {} range deletes of {}; their rows stay in the topic", skippedRanges, settings.qualifiedTable());
            }
            return List.of();
        }
        // With its bounds in the key, compaction removes a range delete only in favour of a later one of the same rows.
        Map<String, Object> key = new HashMap<>(Map.of("__partition", event.get("key")));
        for (String end : List.of("from", "to")) {
            key.put("__" + end, event.get(end) == null ? null : Json.object(event.get(end)).get("position"));
        }
        Struct value = envelope(table.rows, "rt", event)
                .put("before", table.rows.row().convert(event.get("key")))
                .put("range", table.range.convert(event));
        return List.of(record(table.rows.topic(), kafkaPartition(event), (Struct) table.rangeKey.convert(key), value));
    }

    private List<SourceRecord> truncate() {
        if (settings.truncates == Removal.FAIL) {
            throw stop("was truncated", Settings.TRUNCATES);
        }
        if (settings.truncates == Removal.SKIP) {
            LOG.warn("Skipped a TRUNCATE of {}; its rows stay in the topic", settings.qualifiedTable());
            return List.of();
        }
        return removeAll();
    }

    /** A record for every Kafka partition, because only within one is there an order. */
    private List<SourceRecord> removeAll() {
        List<SourceRecord> records = new ArrayList<>();
        for (Shape shape : table.statics == null ? List.of(table.rows) : List.of(table.rows, table.statics)) {
            for (int target = 0; target < settings.topicPartitions; target++) {
                records.add(record(shape.topic(), target, feedKey(), envelope(shape, "t", Map.of())));
            }
        }
        return records;
    }

    /** Connect commits offsets only with records, so an idle table needs heartbeats to keep its cursor within the logs. */
    List<SourceRecord> mark(Map<String, Object> event, long stateVersion) {
        Offset before = offset;
        boolean inSnapshot = offset.inSnapshot() && event.get("complete_until") == null;
        moveTo(new Offset((String) event.get("cursor"), inSnapshot, settings.isDebezium ? table.keyForm : null, stateVersion));
        long now = System.nanoTime();
        if (now - heartbeatDue < 0 && before.inSnapshot() == offset.inSnapshot()) {
            return List.of();
        }
        heartbeatDue = now + TimeUnit.MILLISECONDS.toNanos(settings.heartbeatMs);
        Struct value = new Struct(HEARTBEAT).put("ts_ms", System.currentTimeMillis());
        List.of("complete_until", "covers", "reason").forEach(member -> value.put(member, event.get(member)));
        return List.of(record(settings.topic + ".heartbeat", null, feedKey(), value));
    }

    private void moveTo(Offset next) {
        offset = next;
        offsetMap = next.toMap(range);
    }

    private Struct envelope(Shape shape, String op, Map<String, Object> event) {
        long now = System.currentTimeMillis();
        Long written = event.get("timestamp") == null ? null : Long.valueOf(event.get("timestamp").toString());
        Struct source = new Struct(table.source)
                .put("version", KulaSourceConnector.VERSION)
                .put("connector", "kula")
                .put("ts_ms", written == null ? now : Math.floorDiv(written, 1000))
                .put("ts_us", written)
                .put("snapshot", String.valueOf(offset.inSnapshot()))
                .put("keyspace", settings.keyspace)
                .put("table", settings.table)
                .put("token_range", range.toString())
                .put("position", event.get("position"))
                .put("expires", event.get("expires"));
        if (settings.isDebezium) {
            source.put("name", settings.connector).put("db", settings.keyspace).put("snapshot", String.valueOf(op.equals("r"))).put("ttls", ttls(event));
        }
        return new Struct(shape.envelope()).put("source", source).put("op", op).put("ts_ms", now);
    }

    /** The members that say when each value ends, as JSON; null for a row without a TTL. */
    private static String ttls(Map<String, Object> event) {
        if (!event.containsKey("expiries") && !event.containsKey("marker_expires")) {
            return null;
        }
        Map<String, Object> members = new LinkedHashMap<>(event);
        members.keySet().retainAll(TTL_MEMBERS);
        return Json.write(members);
    }

    private static Struct key(Shape shape, Map<String, Object> event) {
        return (Struct) shape.key().convert(event.get("key"));
    }

    private Struct feedKey() {
        return new Struct(FEED_KEY).put("__table", settings.qualifiedTable()).put("__token_range", range.toString());
    }

    /** Existing topics depend on this function: a change would leave a key's old records in another partition. */
    private Integer kafkaPartition(Map<String, Object> event) {
        if (settings.topicPartitions == null) {
            return null;
        }
        CRC32 hash = new CRC32();
        hash.update(Json.write(table.partitionValues(event)).getBytes(StandardCharsets.UTF_8));
        return (int) (hash.getValue() % settings.topicPartitions);
    }

    private SourceRecord record(String topic, Integer target, Struct key, Struct value) {
        return new DistinctRecord(partition, offsetMap, topic, target, key, value);
    }

    private ConnectException stop(String what, String setting) {
        return new ConnectException(settings.qualifiedTable() + " " + what + ", which names no rows, and " + setting
                + " is 'fail'. To go on from here, set it to "
                + (settings.isDebezium ? "'skip'. For a delete of each removed row, begin again with " + Settings.STATE_TABLE : "'record' or 'skip'"));
    }
}
