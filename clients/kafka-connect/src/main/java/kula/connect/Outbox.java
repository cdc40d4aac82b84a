package kula.connect;

import java.util.ArrayList;
import java.util.Collections;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CountDownLatch;
import org.apache.kafka.connect.errors.ConnectException;
import org.apache.kafka.connect.source.SourceRecord;

/** The records between a task's followers and Connect, bounded in number and in the size of their events. */
final class Outbox {
    private static final int RECORDS_MAX = 2048;
    private static final long CHARS_MAX = 4 << 20;

    private final Map<SourceRecord, CountDownLatch> awaited = Collections.synchronizedMap(new IdentityHashMap<>());
    private List<SourceRecord> records = new ArrayList<>();
    private long chars;
    private ConnectException failure;

    synchronized void put(List<SourceRecord> more, int size) throws InterruptedException {
        if (more.isEmpty()) {
            return;
        }
        while (failure != null || records.size() >= RECORDS_MAX || chars >= CHARS_MAX) {
            wait();
        }
        records.addAll(more);
        chars += size;
        notifyAll();
    }

    /** Returns once Connect has reported each of the records as written, or as dropped by its own settings. */
    void putAndAwait(List<SourceRecord> more, int size) throws InterruptedException {
        CountDownLatch unacknowledged = new CountDownLatch(more.size());
        more.forEach(record -> awaited.put(record, unacknowledged));
        put(more, size);
        unacknowledged.await();
    }

    void acknowledge(SourceRecord record) {
        CountDownLatch unacknowledged = awaited.remove(record);
        if (unacknowledged != null) {
            unacknowledged.countDown();
        }
    }

    /** Ends the task once Connect has taken the records so far. No more are accepted. */
    synchronized void fail(ConnectException error) {
        failure = failure == null ? error : failure;
        notifyAll();
    }

    synchronized List<SourceRecord> take(long waitMs) throws InterruptedException {
        if (records.isEmpty() && failure == null) {
            wait(waitMs);
        }
        if (records.isEmpty() && failure != null) {
            throw failure;
        }
        List<SourceRecord> taken = records;
        records = new ArrayList<>();
        chars = 0;
        notifyAll();
        return taken;
    }
}
