package kula.connect;

import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.function.Supplier;
import kula.connect.Table.Shape;
import org.apache.kafka.connect.data.Struct;
import org.apache.kafka.connect.errors.ConnectException;
import org.apache.kafka.connect.source.SourceRecord;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** Finds the records that Kafka would refuse for their size, because the producer's own error names no row. */
final class LargeRows {
    enum Choice { SEND, FAIL, TRIM }

    /** The header of a trimmed record: a JSON array of the columns that it lacks. */
    static final String OMITTED = "kula.omitted";
    private static final Logger LOG = LoggerFactory.getLogger(LargeRows.class);

    private final Settings settings;

    LargeRows(Settings settings) {
        this.settings = settings;
    }

    /** The record that {@code build} makes of an upsert. Trimming takes values out of the event itself. */
    SourceRecord fit(Shape shape, Map<String, Object> event, Supplier<SourceRecord> build) {
        List<String> omitted = new ArrayList<>();
        SourceRecord record = build.get();
        for (long bytes; (bytes = bytesWithRoomForBefore(shape, record)) > settings.recordBytesMax;) {
            if (settings.largeRows == Choice.SEND) {
                LOG.warn("If Kafka refuses a record as too large: {}", complaint(event, bytes));
                break;
            }
            String column = settings.largeRows == Choice.TRIM ? removeLargest(event) : null;
            if (column == null) {
                throw new ConnectException(complaint(event, bytes));
            }
            omitted.add(column);
            record = build.get();
            record.headers().addString(OMITTED, Json.write(omitted));
        }
        if (!omitted.isEmpty()) {
            LOG.warn("The record of {} lacks {}, to fit into {} bytes", settings.nameRow(event), omitted, settings.recordBytesMax);
        }
        return record;
    }

    /** Adds the earlier row. If that was sent under a higher limit, only its key fits, and failing would leave no way on. */
    void putBefore(Shape shape, SourceRecord record, Map<String, Object> event, Map<String, Object> before) {
        Struct value = ((Struct) record.value()).put("before", shape.row().convert(before));
        if (bytes(shape, record) > settings.recordBytesMax) {
            LOG.warn("The record of {} has only the key in 'before', to fit into {} bytes", settings.nameRow(event), settings.recordBytesMax);
            value.put("before", shape.row().convert(event.get("key")));
        }
    }

    private long bytesWithRoomForBefore(Shape shape, SourceRecord record) {
        return bytes(shape, record) + (settings.stateTable == null ? 0 : RecordSize.of(((Struct) record.value()).get("after")));
    }

    private static long bytes(Shape shape, SourceRecord record) {
        long header = record.headers().isEmpty() ? 0 : RecordSize.of(record.headers().lastWithName(OMITTED).value());
        return RecordSize.FRAMING + shape.schemaBytes() + RecordSize.of(record.key()) + RecordSize.of(record.value()) + header;
    }

    /** Returns the name of what it has removed, or null if only the key is left. */
    private static String removeLargest(Map<String, Object> event) {
        if (event.remove("siblings") != null) {
            return "siblings";
        }
        Map<String, Object> row = Json.object(event.get("row"));
        String largest = row.keySet().stream()
                .filter(name -> !Json.object(event.get("key")).containsKey(name))
                .max(Comparator.comparingLong(name -> RecordSize.of(row.get(name))))
                .orElse(null);
        row.remove(largest);
        if (event.get("element_expiries") instanceof Map<?, ?> expiries) {
            expiries.remove(largest);
        }
        return largest;
    }

    private String complaint(Map<String, Object> event, long bytes) {
        return settings.nameRow(event) + " needs a record of up to " + bytes + " bytes, and the limit is " + settings.recordBytesMax
                + ". To go on, shrink or delete the row and restart the task; or raise " + Settings.REQUEST_BYTES
                + ", the topic's max.message.bytes and, if it is set, " + Settings.RECORD_BYTES
                + (settings.stateTable == null ? "" : " (to at most " + Settings.STATEFUL_RECORD_BYTES_MAX + ")")
                + "; or set " + Settings.LARGE_ROWS + " to 'trim', which leaves the largest columns out";
    }
}
