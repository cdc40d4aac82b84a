package kula.connect;

import java.util.Map;
import org.apache.kafka.connect.data.Struct;
import org.apache.kafka.connect.source.SourceRecord;

/**
 * A record that equals only itself. A worker with transactions acknowledges just one of several equal records, such as two tombstones
 * of a key, and {@link Outbox#putAndAwait} would wait for the others forever.
 */
final class DistinctRecord extends SourceRecord {
    DistinctRecord(Map<String, ?> partition, Map<String, ?> offset, String topic, Integer target, Struct key, Struct value) {
        super(partition, offset, topic, target, key.schema(), key, value == null ? null : value.schema(), value);
    }

    @Override
    public boolean equals(Object other) {
        return this == other;
    }

    @Override
    public int hashCode() {
        return System.identityHashCode(this);
    }
}
