package kula.connect;

import java.util.HashMap;
import java.util.Map;
import java.util.TreeMap;
import java.util.stream.IntStream;
import org.apache.kafka.connect.errors.ConnectException;
import org.apache.kafka.connect.storage.OffsetStorageReader;

/**
 * The place of one token range.
 *
 * @param cursor null before the first mark
 * @param keyForm the {@link Table#keyForm} of the topic's records; null in the format {@code kula}
 * @param stateVersion the least version of the state that has all rows up to the cursor; 0 without a state table
 */
record Offset(String cursor, boolean inSnapshot, String keyForm, long stateVersion) {
    static final String BEGIN_AGAIN = "Undo that, or stop the connector, delete its offsets, and begin again with a new topic and empty consumers";

    Offset(String cursor, boolean inSnapshot) {
        this(cursor, inSnapshot, null, 0);
    }

    /** The number of ranges is in the offset and not here, so that a connector with another number finds it. */
    static Map<String, Object> partition(Settings settings, int range) {
        // Connect looks an offset up by the bytes of this map, so its order must be the same in every JVM.
        return new TreeMap<>(Map.of("table", settings.qualifiedTable(), "range", String.valueOf(range)));
    }

    static Offset stored(OffsetStorageReader reader, Settings settings, TokenRange range) {
        Map<String, Object> offset = reader.offset(partition(settings, range.number()));
        return offset == null || offset.get("cursor") == null
                ? new Offset(null, settings.snapshot)
                : new Offset(offset.get("cursor").toString(), Boolean.TRUE.equals(offset.get("snapshot")),
                        (String) offset.get("key"), offset.get("state") instanceof Number version ? version.longValue() : 0);
    }

    /** Refuses offsets of another division of the ring: its cursors do not fit, and a fresh start would miss deletes. */
    static void checkDivision(OffsetStorageReader reader, Settings settings) {
        var partitions = IntStream.rangeClosed(1, Settings.TOKEN_RANGES_MAX).mapToObj(range -> partition(settings, range)).toList();
        for (Map<String, Object> offset : reader.offsets(partitions).values()) {
            if (offset != null && offset.get("ranges") instanceof Number ranges && ranges.intValue() != settings.tokenRanges) {
                throw new ConnectException(Settings.TOKEN_RANGES + " is " + settings.tokenRanges + ", but the stored offsets are for "
                        + ranges + ". Set it back, or stop the connector, delete its offsets and begin again with an empty topic");
            }
        }
    }

    Map<String, Object> toMap(TokenRange range) {
        Map<String, Object> offset = new HashMap<>(Map.of("ranges", range.count(), "snapshot", inSnapshot));
        if (cursor != null) {
            offset.put("cursor", cursor);
        }
        if (keyForm != null) {
            offset.put("key", keyForm);
        }
        if (stateVersion != 0) {
            offset.put("state", stateVersion);
        }
        return offset;
    }
}
